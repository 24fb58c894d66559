package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Calls that wait, and callbacks that are lost. */
class WaitingTest extends Fixture {
  @Test
  void deadlineOfATopicCancelsItsStatement() throws Exception {
    Broker.create(name, "1");
    AtomicInteger calls = new AtomicInteger();
    Handler<Long> handler =
        (cents, tx) -> {
          bill(cents, tx);
          if (calls.incrementAndGet() == 1) {
            execute(tx, "SELECT pg_sleep(3600)");
          }
        };

    service().on(Topic.of(name, Long.class).deadline(Duration.ofSeconds(2)), handler).start();

    reaches(BILLS, "1");
    reaches(
        "SELECT count(*) FROM pg_stat_activity"
            + " WHERE wait_event = 'PgSleep' AND datname = current_database()",
        "0");
  }

  @Test
  void deadlineOutsideItsRangeIsRefused() {
    Topic<Long> topic = Topic.of(name, Long.class);

    assertThrows(IllegalArgumentException.class, () -> topic.deadline(Duration.ZERO));
    assertThrows(IllegalArgumentException.class, () -> topic.deadline(Duration.ofDays(2)));
  }

  @Test
  void pausedRecordComesAgainBeforeAnyLaterOne() throws Exception {
    Broker.create(name, "1", "2");
    Duration delay = Duration.ofSeconds(1);
    List<Long> amounts = new CopyOnWriteArrayList<>();
    List<Long> times = new CopyOnWriteArrayList<>();
    Handler<Long> handler =
        (cents, tx) -> {
          amounts.add(cents.value());
          times.add(System.nanoTime());
          bill(cents, tx);
          if (amounts.size() == 1) {
            throw new Pause(delay, "the provider is busy");
          }
        };

    service(handler).start();

    reaches(BILLS, "1 2");
    assertEquals(List.of(1L, 1L, 2L), amounts);
    assertTrue(times.get(1) - times.get(0) >= delay.toNanos());
  }

  @Test
  void failedCallbackIsCounted() throws Exception {
    Broker.create(name, "1", "2");

    service((cents, tx) -> Service.afterCommit(() -> Long.parseLong("a failing callback"))).start();

    eventually(this::lostCallbacks, List.of("2"));
  }

  private List<String> lostCallbacks() {
    return Service.metrics()
        .lines()
        .filter(line -> line.startsWith("tenure_consumer_lost_callbacks_total{"))
        .filter(line -> line.contains(name))
        .map(line -> line.substring(line.lastIndexOf(' ') + 1))
        .toList();
  }
}
