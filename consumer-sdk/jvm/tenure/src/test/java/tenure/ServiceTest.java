package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/** The features of a service. */
class ServiceTest extends Fixture {
  private record Event(String type, long cents) {}

  @Test
  void serviceReadsAPatternAndReportsReadinessAndMetrics() throws Exception {
    Broker.create(name + ".eu", "1");
    Broker.create(name + ".us", "2");
    Service service = service().on("^" + name + "\\.", Long.class, Fixture::bill);
    assertFalse(service.isReady());

    service.start();

    eventually(service::isReady, true);
    reaches(BILLS, "1 2");
    eventually(() -> Service.metrics().contains("group=\"" + name + "\""), true);

    service.close();
    assertFalse(service.isReady());
    assertFalse(service.failure().isPresent());
    eventually(() -> pool.getHikariPoolMXBean().getActiveConnections(), 0);
  }

  @Test
  void rejectedBatchIsSplitUntilItsRecordIsFound() throws Exception {
    Broker.create(name, "1", "2", "-3", "4");
    List<Integer> sizes = new CopyOnWriteArrayList<>();
    BatchHandler<Long> handler =
        (batch, tx) -> {
          sizes.add(batch.size());
          for (Message<Long> cents : batch) {
            bill(cents, tx);
            if (cents.value() < 0) {
              throw new Reject("negative");
            }
          }
        };

    service()
        .set("batch-records", 4)
        .set("batch-wait", Duration.ofSeconds(1))
        .onBatch(Topic.of(name, Long.class), handler)
        .start();

    reaches(BILLS, "1 2 4");
    assertEquals("negative", sql(LETTERS));
    assertTrue(sizes.stream().anyMatch(size -> size > 1), sizes::toString);
  }

  @Test
  void recordsArePublishedOnlyIfTheirTransactionCommits() throws Exception {
    String output = name + "_out";
    Broker.create(output);
    Broker.create(name, "-1", "2");
    Service service = publishing(output).start();
    reaches(BILLS, "2");

    try (Connection request = pool.getConnection()) {
      request.setAutoCommit(false);
      service.publish(request, output, "web", 3);
      request.rollback();
      service.publish(request, output, "web", 4);
      request.commit();
    }

    assertEquals(List.of("c1|{\"type\":\"billed\",\"cents\":2}", "web|4"), Broker.read(output, 2));
  }

  @Test
  void drillComparesThePublishedRecords() {
    String expected = "c1|{\"type\":\"billed\",\"cents\":2}";

    Drill.Report report = drill(-1, 2).expectPublished("out", expected).run(publishing("out"));

    assertEquals(2, report.committed());
    assertEquals("c1", new String(report.published().get(0).key(), UTF_8));
    assertEquals("OutputRecord[out: " + expected + "]", report.published().get(0).toString());
    assertThrows(
        AssertionError.class,
        () -> drill(3).expectPublished("out", expected).run(publishing("out")));
  }

  @Test
  void conditionsSelectTheHandler() {
    Topic<Event> events = Topic.of(name, Event.class);
    Service service =
        service()
            .on(events.whenHeader("kind", "refund"), (event, tx) -> add(-event.value().cents(), tx))
            .on(events.whenField("type", "sale"), (event, tx) -> add(event.value().cents(), tx));

    new Drill()
        .send(OutputRecord.json(name, "a", new Event("sale", 1)).withHeader("kind", "refund"))
        .send(name, "b", new Event("sale", 2))
        .send(name, "c", new Event("visit", 3))
        .expect(BILLS, "-1\n2")
        .run(service);
  }

  @Test
  void handlerGetsTheResultOfItsStep() {
    Service service =
        service()
            .on(
                Topic.of(name, Long.class).before(cents -> cents.value() * 10),
                (cents, tx) -> add(cents.value().value() + cents.value().result(), tx));

    drill(1, 2).expect(BILLS, "11\n22").run(service);
  }

  @Test
  void deferredAndSkippedRecordsKeepNoWrites() {
    Service service =
        service(
            (cents, tx) -> {
              bill(cents, tx);
              if (cents.value() == 0) {
                throw new Skip();
              }
              if (cents.attempt() < cents.value()) {
                throw new RetryAfter(Duration.ofHours(1), "too early");
              }
            });

    Drill.Report report =
        drill(0, 1, 2, 3).retryDeferred().expectDeferred(1).expect(BILLS, "1\n2").run(service);

    assertEquals("too early", report.deferred().get(0).reason());
    assertEquals(3, report.deferred().get(0).record().offset());
  }

  @Test
  void callbacksRunOnceAndOnlyAfterACommit() {
    List<Long> notified = new CopyOnWriteArrayList<>();
    Service service =
        service(
            (cents, tx) -> {
              Service.afterCommit(() -> Long.parseLong("a failing callback"));
              Service.afterCommit(() -> notified.add(cents.value()));
              if (cents.value() < 0) {
                throw new Reject("negative");
              }
            });

    drill(1, -2, 3).run(service);

    assertEquals(List.of(1L, 3L), notified);
    assertThrows(TenureException.class, () -> Service.afterCommit(() -> {}));
  }

  @Test
  void deadLetterIsListedAndRetried() throws Exception {
    Broker.create(name, "1");
    AtomicBoolean isFixed = new AtomicBoolean();
    Service service =
        service(
                (cents, tx) -> {
                  bill(cents, tx);
                  if (!isFixed.get()) {
                    throw new Reject("no tariff");
                  }
                })
            .start();
    reaches(LETTERS, "no tariff");

    DeadLetter letter = service.deadLetters(10).get(0);
    assertEquals("1", new String(letter.record().payload(), UTF_8));
    assertContains(service.retryDeadLetters().failed().get(letter.id()), "no tariff");

    isFixed.set(true);
    service.retryDeadLetter(letter.id());

    assertEquals("1", sql(BILLS));
    assertThrows(TenureException.class, () -> service.retryDeadLetter(letter.id()));
  }

  private Service publishing(String topic) {
    Service service = service().publishes(topic);
    return service.on(
        name,
        Long.class,
        (cents, tx) -> {
          bill(cents, tx);
          service.publish(tx, topic, "c1", new Event("billed", cents.value()));
          if (cents.value() < 0) {
            throw new Reject("negative");
          }
        });
  }

  private static void add(long cents, Connection tx) throws Exception {
    execute(tx, "INSERT INTO bills VALUES (" + cents + ")");
  }
}
