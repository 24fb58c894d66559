package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.sql.SQLException;
import java.time.Instant;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Neither a repeated attempt nor publishing changes a value. */
class ValuesTest extends Fixture {
  private record Receipt(long cents, String number, Instant paidAt) {}

  private record Lines(Iterator<Long> amounts) {}

  @Test
  void resultThatTheHandlerConsumesIsUnusedInEachAttempt() throws Exception {
    Broker.create(name, "1");
    AtomicInteger calls = new AtomicInteger();
    Handler<Prepared<Long, Lines>> handler =
        (message, tx) -> {
          Iterator<Long> amounts = message.value().result().amounts();
          while (amounts.hasNext()) {
            execute(tx, "INSERT INTO bills VALUES (" + amounts.next() + ")");
          }
          failOnce(calls);
        };
    BeforeStep<Long, Lines> step = cents -> new Lines(List.of(10L, 20L).iterator());

    service().on(Topic.of(name, Long.class).before(step), handler).start();

    reaches("SELECT count(*) FROM pg_tables WHERE tablename = 'tenure_fence'", "1");
    reaches("SELECT max(next_offset) FROM tenure_fence", "1");
    assertEquals("10 20", sql(BILLS));
  }

  @Test
  void stepWithAnImmutableResultIsNotRepeatedWithItsTransaction() throws Exception {
    Broker.create(name, "1");
    AtomicInteger steps = new AtomicInteger();
    AtomicInteger calls = new AtomicInteger();
    Handler<Prepared<Long, Receipt>> handler =
        (message, tx) -> {
          execute(tx, "INSERT INTO bills VALUES (" + message.value().result().cents() + ")");
          failOnce(calls);
        };
    BeforeStep<Long, Receipt> step =
        cents -> new Receipt(steps.incrementAndGet(), "r1", Instant.EPOCH);

    service().on(Topic.of(name, Long.class).before(step), handler).start();

    reaches(BILLS, "1");
    assertEquals(2, calls.get());
  }

  @Test
  void publishedValueArrivesUnchangedOrIsRefused() {
    byte[] floats = Json.encode(List.of(Double.NaN, Float.NEGATIVE_INFINITY, 0.1));

    assertEquals("[\"NaN\",\"-Infinity\",0.1]", new String(floats, UTF_8));
    assertThrows(
        IllegalArgumentException.class, () -> OutputRecord.json(name, "key", Map.of(1, 1, "1", 2)));
  }

  /** A deadlock repeats the transaction, but neither the decoder nor the step. */
  private static void failOnce(AtomicInteger calls) throws SQLException {
    if (calls.incrementAndGet() == 1) {
      throw new SQLException("deadlock detected", "40P01");
    }
  }
}
