package tenure;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * The records that a handler takes, and how they become messages. Each method returns a changed
 * copy.
 *
 * @param <T> the value of a message
 */
public final class Topic<T extends @Nullable Object> {
  private static final int CONCURRENCY_DEFAULT = 16;
  private static final int CONCURRENCY_MAX = 10_000;
  private static final Duration DEADLINE_MIN = Duration.ofMillis(100);
  private static final Duration DEADLINE_MAX = Duration.ofHours(24);

  final String name;
  final Decoder<?> decoder;
  final List<Map.Entry<String, String>> headers = new ArrayList<>();
  final List<Map.Entry<String, String>> fields = new ArrayList<>();
  @Nullable Boolean shares;
  @Nullable BeforeStep<?, ?> step;
  int concurrency = -1;
  int parallelKeys = -1;
  int deadlineMs = -1;

  private Topic(String name, Decoder<?> decoder) {
    this.name = Objects.requireNonNull(name, "name");
    this.decoder = Objects.requireNonNull(decoder, "decoder");
  }

  /** Decodes records from JSON. A name that begins with {@code ^} is a regular expression. */
  public static <T> Topic<T> of(String name, Class<T> type) {
    return of(name, Decoder.json(type));
  }

  /**
   * Decodes records with {@code decoder}. A name that begins with {@code ^} is a regular
   * expression.
   */
  public static <T extends @Nullable Object> Topic<T> of(String name, Decoder<T> decoder) {
    return new Topic<>(name, decoder);
  }

  /**
   * Takes only records whose header has one of {@code values}.
   *
   * <p>The first handler of a topic whose conditions hold gets a record. A record without a handler
   * is skipped.
   */
  public Topic<T> whenHeader(String header, String... values) {
    Topic<T> copy = copy();
    copy.headers.addAll(alternatives(header, values));
    return copy;
  }

  /**
   * Takes only records whose JSON field, such as {@code order.type}, has one of {@code values}.
   *
   * <p>A tombstone has no fields, so with {@link Decoder#optional} the topic also needs a handler
   * without such a condition.
   */
  public Topic<T> whenField(String path, String... values) {
    Topic<T> copy = copy();
    copy.fields.addAll(alternatives(path, values));
    return copy;
  }

  /**
   * Sets whether consecutive messages may share a transaction, which is faster. Default: they do
   * not.
   */
  public Topic<T> shareTransactions(boolean shares) {
    Topic<T> copy = copy();
    copy.shares = shares;
    return copy;
  }

  /**
   * Sets how long a call of this handler may take, from 100 ms to 24 hours. Default: the setting
   * {@code call-deadline}.
   */
  public Topic<T> deadline(Duration deadline) {
    if (deadline.compareTo(DEADLINE_MIN) < 0 || deadline.compareTo(DEADLINE_MAX) > 0) {
      throw new IllegalArgumentException(
          "the deadline must be from 100 ms to 24 hours, not " + deadline);
    }

    Topic<T> copy = copy();
    copy.deadlineMs = Math.toIntExact(deadline.toMillis());
    return copy;
  }

  /**
   * Lets up to {@code count} calls of this handler run at once in this process, each for another
   * key. Default: calls follow the order of their partition.
   *
   * <p>The records of a key stay in order, and records without a key are independent. A record that
   * fails, pauses or is slow holds up only its key. Each call has its own transaction, so keys that
   * share a row must lock it. The start fails for a batch handler, shared transactions, and an
   * isolation level above {@code READ COMMITTED}.
   *
   * @param count from 1 to 10,000, and the same for all handlers of the topic
   */
  public Topic<T> parallelKeys(int count) {
    if (count < 1 || count > CONCURRENCY_MAX) {
      throw new IllegalArgumentException(
          "parallelKeys must be from 1 to " + CONCURRENCY_MAX + ", not " + count);
    }

    Topic<T> copy = copy();
    copy.parallelKeys = count;
    return copy;
  }

  /** Runs {@code step} for up to 16 messages at once. */
  public <B extends @Nullable Object> Topic<Prepared<T, B>> before(BeforeStep<T, B> step) {
    return before(step, CONCURRENCY_DEFAULT);
  }

  /**
   * Runs {@code step} outside the transaction, for up to {@code concurrency} messages at once and
   * in order for each key.
   */
  public <B extends @Nullable Object> Topic<Prepared<T, B>> before(
      BeforeStep<T, B> step, int concurrency) {
    if (this.step != null) {
      throw new IllegalStateException(
          "topic " + name + " already has a before step: call both from one");
    }
    if (concurrency < 1 || concurrency > CONCURRENCY_MAX) {
      throw new IllegalArgumentException(
          "concurrency must be from 1 to " + CONCURRENCY_MAX + ", not " + concurrency);
    }

    Topic<Prepared<T, B>> copy = copy();
    copy.step = Objects.requireNonNull(step, "step");
    copy.concurrency = concurrency;
    return copy;
  }

  private <V extends @Nullable Object> Topic<V> copy() {
    Topic<V> copy = new Topic<>(name, decoder);
    copy.headers.addAll(headers);
    copy.fields.addAll(fields);
    copy.shares = shares;
    copy.step = step;
    copy.concurrency = concurrency;
    copy.parallelKeys = parallelKeys;
    copy.deadlineMs = deadlineMs;
    return copy;
  }

  private static List<Map.Entry<String, String>> alternatives(String name, String[] values) {
    if (values.length == 0) {
      throw new IllegalArgumentException("the condition on " + name + " needs a value");
    }
    return Arrays.stream(values).map(value -> Map.entry(name, value)).toList();
  }
}
