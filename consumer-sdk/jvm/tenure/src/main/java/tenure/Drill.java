package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Tests a service's handlers on its database, without Kafka or a coordinator.
 *
 * <p>Each record passes through a killed, a stale and a revoked owner, of which only the last
 * commits. A handler that keeps state or writes outside its transaction therefore produces a wrong
 * result. The rows remain in the database, so use one for tests.
 *
 * <pre>{@code
 * new Drill()
 *     .send("orders", "7", new Order(7, 250))
 *     .expect("SELECT order_id, cents FROM bills", "7|250")
 *     .run(service);
 * }</pre>
 */
public final class Drill {
  private final List<OutputRecord> inputs = new ArrayList<>();
  private final List<Map.Entry<String, String>> expectations = new ArrayList<>();
  private final List<Map.Entry<String, String>> published = new ArrayList<>();
  private int deferredCount = -1;
  private boolean retriesDeferred;

  /** Creates a drill without records. */
  public Drill() {}

  /**
   * Adds a record. A {@code byte[]} is sent unchanged, null as a tombstone, and the rest as JSON.
   */
  public Drill send(String topic, @Nullable String key, @Nullable Object value) {
    byte[] payload = value == null || value instanceof byte[] ? (byte[]) value : Json.encode(value);
    return send(
        new OutputRecord(topic, key == null ? null : key.getBytes(UTF_8), payload, List.of()));
  }

  /** Adds a record that may have headers. */
  public Drill send(OutputRecord record) {
    inputs.add(record);
    return this;
  }

  /**
   * Requires that {@code query} returns {@code rows} in the end: a line per row, with {@code |}
   * between columns.
   */
  public Drill expect(String query, String rows) {
    expectations.add(Map.entry(query, rows));
    return this;
  }

  /**
   * Requires that exactly these records are published to {@code topic}: lines of {@code key|value}.
   */
  public Drill expectPublished(String topic, String records) {
    published.add(Map.entry(topic, records));
    return this;
  }

  /** Requires that {@code count} records are deferred in the end. */
  public Drill expectDeferred(int count) {
    if (count < 0) {
      throw new IllegalArgumentException("the count must not be negative: " + count);
    }
    deferredCount = count;
    return this;
  }

  /** Retries each deferred record once after the last record, whatever its due time. */
  public Drill retryDeferred() {
    retriesDeferred = true;
    return this;
  }

  /**
   * Runs the drill. The service need not be started.
   *
   * @throws AssertionError if a handler fails or an expectation is not met
   * @throws TenureException if the drill cannot run
   */
  public Report run(Service service) {
    WireWriter request =
        service
            .plan()
            .request("drill")
            .list(inputs, Records::write)
            .pairs(expectations)
            .pairs(published)
            .integer(deferredCount)
            .flag(retriesDeferred);
    WireReader result = Task.perform(service.plan(), request);

    boolean hasPassed = result.flag();
    String summary = result.text();
    if (!hasPassed) {
      throw new AssertionError(summary);
    }
    return new Report(
        summary,
        result.integer(),
        result.list(Records::readLetter),
        result.list(in -> new Deferred(in.text(), Records.read(in))),
        result.list(Records::readOutput));
  }

  /**
   * The result of a drill that passed.
   *
   * @param summary what happened, for people
   * @param committed the number of records of any outcome
   * @param deadLetters the records that were rejected
   * @param deferred the records that wait for a retry
   * @param published the records that were published, in order
   */
  public record Report(
      String summary,
      int committed,
      List<DeadLetter> deadLetters,
      List<Deferred> deferred,
      List<OutputRecord> published) {}

  /**
   * A record that waits for a retry.
   *
   * @param reason the message of its {@link RetryAfter}
   * @param record the record
   */
  public record Deferred(String reason, RawRecord record) {}
}
