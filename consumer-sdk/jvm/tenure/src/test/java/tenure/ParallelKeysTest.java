package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** The keys of one partition run at once, and each of them in order. */
class ParallelKeysTest extends Fixture {
  private static final String OFFSET = "SELECT coalesce(sum(next_offset), 0) FROM tenure_fence";

  private final Topic<Long> topic = Topic.of(name, Long.class).parallelKeys(3);

  @Test
  void threeKeysRunAtOnceInTheirOwnTransactions() throws Exception {
    Broker.create(name);
    for (int key = 1; key <= 6; key++) {
      Broker.sendWithKey(name, "key" + key, String.valueOf(key));
    }
    var arrived = new CountDownLatch(3);
    var running = new AtomicInteger();
    var runningMax = new AtomicInteger();

    service()
        .set("connections-max", 8)
        .on(
            topic,
            (cents, tx) -> {
              runningMax.accumulateAndGet(running.incrementAndGet(), Math::max);
              bill(cents, tx);
              arrived.countDown();
              arrived.await(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
              Thread.sleep(100);
              running.decrementAndGet();
            })
        .start();

    reaches(OFFSET, "6");
    assertEquals("1 2 3 4 5 6", sql(BILLS));
    assertEquals("6", sql("SELECT count(DISTINCT xmin::text) FROM bills"));
    assertEquals(3, runningMax.get());
  }

  @Test
  void recordThatPausesOrFailsHoldsUpOnlyItsKey() throws Exception {
    Broker.create(name);
    Broker.sendWithKey(name, "pausing", "10", "11");
    Broker.sendWithKey(name, "failing", "20", "21");
    Broker.sendWithKey(name, "healthy", "30", "31");
    var isDown = new AtomicBoolean(true);

    service()
        .on(
            topic,
            (cents, tx) -> {
              bill(cents, tx);
              if (isDown.get() && cents.value() == 10) {
                throw new Pause(Duration.ofMillis(100), "the endpoint is down");
              }
              if (isDown.get() && cents.value() == 20) {
                throw new IllegalStateException("the endpoint is down");
              }
            })
        .start();

    reaches(BILLS, "30 31");
    assertEquals("0", sql(OFFSET));

    isDown.set(false);
    reaches(OFFSET, "6");
    assertEquals("10 11 20 21 30 31", sql(BILLS));
  }

  @Test
  void withoutADatabaseADeferredRecordKeepsItsPlaceInItsKey() throws Exception {
    Broker.create(name);
    Broker.sendWithKey(name, "deferring", "10", "11");
    Broker.sendWithKey(name, "healthy", "30");
    var calls = new CopyOnWriteArrayList<String>();
    var hasOtherKeyRun = new CountDownLatch(1);

    try (Service service = Service.withoutDatabase(name).set("lease-ttl", "2m")) {
      service.on(
          topic,
          (cents, tx) -> {
            if (cents.value() == 10) {
              hasOtherKeyRun.await(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
            }
            calls.add(cents.value() + " attempt " + cents.attempt());
            hasOtherKeyRun.countDown();

            if (cents.value() == 10 && cents.attempt() == 1) {
              throw new RetryAfter(Duration.ofMillis(100));
            }
          });
      service.start();

      eventually(
          () -> calls, List.of("30 attempt 1", "10 attempt 1", "10 attempt 2", "11 attempt 1"));
    }
  }

  @Test
  void countOutsideItsRangeIsRefused() {
    assertThrows(IllegalArgumentException.class, () -> topic.parallelKeys(0));
    assertThrows(IllegalArgumentException.class, () -> topic.parallelKeys(10_001));
  }

  @Test
  void batchesAndSharedTransactionsFailTheStart() throws Exception {
    Broker.create(name);
    Service batches = service().onBatch(topic, (batch, tx) -> {});
    Service sharing = service().on(topic.shareTransactions(true), Fixture::bill);

    assertContains(assertThrows(TenureException.class, batches::start).getMessage(), "batch");
    assertContains(assertThrows(TenureException.class, sharing::start).getMessage(), "shar");
  }
}
