package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.core.type.TypeReference;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.serialization.Deserializer;
import org.junit.jupiter.api.Test;

/** How records become values. */
class DecoderTest extends Fixture {
  @Test
  void outageOfARegistryMakesNoDeadLetter() throws Exception {
    Broker.create(name, "1", "2");
    AtomicInteger calls = new AtomicInteger();
    Deserializer<Long> deserializer =
        (topic, payload) -> {
          if (calls.incrementAndGet() <= 2) {
            throw new SerializationException("Error retrieving Avro schema for id 7");
          }
          return parse(payload);
        };

    service().on(Topic.of(name, KafkaDecoder.of(() -> deserializer)), Fixture::bill).start();

    reaches("SELECT cents::text FROM bills UNION ALL " + LETTERS, "1 2");
  }

  /** The lost connection replaces a lane, which must not cost the deserializer's cache. */
  @Test
  void registryMayBeSlowerThanTheIdleTimeout() throws Exception {
    Broker.create(name, "1", "2");
    AtomicInteger lookups = new AtomicInteger();
    AtomicInteger calls = new AtomicInteger();
    Handler<Long> handler =
        (cents, tx) -> {
          if (calls.incrementAndGet() == 1) {
            execute(tx, "SELECT pg_terminate_backend(pg_backend_pid())");
          }
          bill(cents, tx);
        };

    service()
        .set("idle-in-transaction-timeout", "2s")
        .on(Topic.of(name, KafkaDecoder.of(() -> slowAtFirst(lookups))), handler)
        .start();

    reaches(BILLS, "1 2");
    assertEquals(1, lookups.get());
  }

  @Test
  void repeatedBatchGetsUnchangedValues() throws Exception {
    Broker.create(name, "[1, 2]", "[-3, -4]", "[5, 6]");
    Decoder<List<Long>> decoder = Decoder.json(new TypeReference<List<Long>>() {});
    BatchHandler<List<Long>> handler =
        (batch, tx) -> {
          for (Message<List<Long>> amounts : batch) {
            long cents = amounts.value().remove(0);
            if (cents < 0) {
              throw new Reject("negative: " + cents);
            }
            execute(tx, "INSERT INTO bills VALUES (" + cents + ")");
          }
        };

    service().set("batch-wait", "1s").onBatch(Topic.of(name, decoder), handler).start();

    reaches(BILLS, "1 5");
    assertEquals("negative: -3", sql(LETTERS));
  }

  @Test
  void tombstoneIsRejectedUnlessTheDecoderIsOptional() {
    Drill.Report strict = new Drill().send(name, "key", null).run(service(Fixture::bill));
    assertContains(strict.deadLetters().get(0).reason(), "Decoder.optional()");

    Handler<Optional<Long>> handler =
        (cents, tx) -> execute(tx, "INSERT INTO bills VALUES (" + cents.value().orElse(0L) + ")");
    Service service = service().on(Topic.of(name, Decoder.json(Long.class).optional()), handler);
    drill(5).send(name, "key", null).expect(BILLS, "0\n5").run(service);
  }

  @Test
  void handlerWhoseTombstonesWouldBeSkippedIsRefused() {
    Topic<Optional<Object>> all = Topic.of(name, Decoder.json(Object.class).optional());
    Topic<Optional<Object>> sales = all.whenField("type", "sale");
    Handler<Optional<Object>> handler = (event, tx) -> execute(tx, "INSERT INTO bills VALUES (1)");
    Drill drill = new Drill().send(name, "key", null).expect(BILLS, "1");

    Exception refusal =
        assertThrows(TenureException.class, () -> drill.run(service().on(sales, handler)));
    assertContains(refusal.getMessage(), "add a last handler for this topic");
    drill.run(service().on(sales, handler).on(all, handler));
  }

  @Test
  void typeThatJacksonCannotCreateMakesNoDeadLetter() throws Exception {
    Service service = service().on(name, Runnable.class, (message, tx) -> {});

    assertContains(failureOf(service), "InvalidDefinitionException");
    assertEquals("", sql(LETTERS));
  }

  private static Deserializer<Long> slowAtFirst(AtomicInteger lookups) {
    return new Deserializer<>() {
      private boolean hasSchema;

      @Override
      public Long deserialize(String topic, byte[] payload) {
        if (!hasSchema) {
          lookups.incrementAndGet();
          try {
            Thread.sleep(3000);
          } catch (InterruptedException interrupt) {
            throw new SerializationException(interrupt);
          }
          hasSchema = true;
        }
        return parse(payload);
      }
    };
  }

  private static long parse(byte[] payload) {
    return Long.parseLong(new String(payload, UTF_8));
  }
}
