package tenure.spring.internal.container;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import tenure.Pause;
import tenure.Reject;

/**
 * The records of a container that are being retried. As under Spring Kafka, a new owner counts
 * their attempts from the start.
 */
final class Retries {
  private final @Nullable ErrorHandler handler;
  private final RetryStates<ErrorHandler.Counts> counts;
  private final RetryStates<Hold> holds;
  private final RetryStates<Unhandled> unhandled;

  /** How often a record has failed in the same way, in a container without an error handler. */
  private record Unhandled(long offset, Class<?> type, int count) {}

  /** A record that must not be delivered before {@code dueNanos}. */
  private record Hold(long offset, long dueNanos, String reason) {}

  Retries(@Nullable ErrorHandler handler, boolean hasParallelKeys) {
    this.handler = handler;
    counts = new RetryStates<>(hasParallelKeys);
    holds = new RetryStates<>(hasParallelKeys);
    unhandled = new RetryStates<>(hasParallelKeys);
  }

  /** Tenure halves a rejected batch, and stores no dead letter for more than one record. */
  static Reject split() {
    return new Reject("a record of the batch must be handled alone");
  }

  boolean hasErrorHandler() {
    return handler != null;
  }

  Set<String> destinationsOf(String topic) {
    return handler == null ? Set.of() : handler.destinationsOf(topic);
  }

  /** Throws unless the listener may take these records now, and together. */
  void checkDue(List<ConsumerRecord<Object, Object>> records) {
    for (var record : records) {
      var hold = holds.get(record);
      if (hold == null || hold.offset() != record.offset()) {
        continue;
      }

      var remaining = Duration.ofNanos(hold.dueNanos() - System.nanoTime());
      if (!remaining.isNegative()) {
        throw postpone(records, record, remaining, hold.reason());
      }
      // The error handler counts only the failures of single records.
      if (records.size() > 1 && counts.get(record) != null) {
        throw split();
      }
    }
  }

  /** Returns the exception that makes {@code record} wait, after those before it have committed. */
  RuntimeException hold(
      List<ConsumerRecord<Object, Object>> records,
      ConsumerRecord<?, ?> record,
      Duration delay,
      String reason) {
    var hold = new Hold(record.offset(), System.nanoTime() + delay.toNanos(), reason);
    holds.put(record, hold);
    return postpone(records, record, delay, reason);
  }

  HandlerCall.Outcome handle(
      ListenerContainer container, ConsumerRecord<?, ?> record, Exception error) {
    var known = Objects.requireNonNullElseGet(counts.get(record), ErrorHandler.Counts::new);
    counts.put(record, known);
    return Objects.requireNonNull(handler).handle(container, record, error, known);
  }

  /** Counts as Spring Kafka's implicit handler does, which starts again for another exception. */
  void countUnhandled(ConsumerRecord<?, ?> record, Exception error) {
    var last = unhandled.get(record);
    var count = last != null && last.type() == error.getClass() ? attempt(record) : 1;
    unhandled.put(record, new Unhandled(record.offset(), error.getClass(), count));
  }

  /** Returns the number of a record's next delivery, from 1. */
  int attempt(ConsumerRecord<?, ?> record) {
    if (handler == null) {
      var last = unhandled.get(record);
      return last != null && last.offset() == record.offset() ? last.count() + 1 : 1;
    }

    var known = counts.get(record);
    return known == null ? 1 : handler.attempt(record, known);
  }

  void forget(List<ConsumerRecord<Object, Object>> records) {
    for (var record : records) {
      counts.remove(record);
      unhandled.remove(record);

      // The records before a held one commit first.
      var hold = holds.get(record);
      if (hold != null && hold.offset() <= record.offset()) {
        holds.remove(record);
      }
    }
  }

  private static RuntimeException postpone(
      List<ConsumerRecord<Object, Object>> records,
      ConsumerRecord<?, ?> record,
      Duration delay,
      String reason) {
    var isFirst = records.size() == 1 || records.get(0).equals(record);
    return isFirst ? new Pause(delay, reason) : split();
  }
}
