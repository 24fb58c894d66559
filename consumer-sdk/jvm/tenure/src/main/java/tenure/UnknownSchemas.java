package tenure;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;

/** Remembers since when Confluent's schema registry has denied knowing each schema ID. */
final class UnknownSchemas {
  /** A node of the registry can learn a schema later than its producer does. */
  private static final long WAIT_NANOS = Duration.ofMinutes(1).toNanos();

  /** Records choose the IDs, so their number needs a limit. */
  private static final int COUNT_MAX = 10_000;

  /** By the topic and the client's messages, which name the ID of the key or the value. */
  private final Map<String, Denial> denials = new HashMap<>();

  private record Denial(long sinceNanos, String lastRecord) {}

  /** Throws {@link Reject} if a decoder's {@code error} is about an ID that stays unknown. */
  synchronized void rejectIfExpired(Exception error, RawRecord record, long nowNanos) {
    for (Throwable wrapper : Failure.causes(error)) {
      Throwable cause = wrapper.getCause();
      if (cause != null && isUnknownId(cause)) {
        String reason = wrapper.getMessage() + ": " + cause.getMessage();
        if (nowNanos - note(reason, record, nowNanos) >= WAIT_NANOS) {
          throw new Reject("cannot deserialize: " + reason, error);
        }
        return;
      }
    }

    // The time of an outage does not show that an ID stays unknown.
    String key = record.idempotencyKey();
    denials.values().removeIf(denial -> denial.lastRecord().equals(key));
  }

  /** Returns the time of the first denial. */
  private long note(String reason, RawRecord record, long nowNanos) {
    if (denials.size() > COUNT_MAX) {
      denials.clear();
    }

    String id = record.topic() + " " + reason;
    long sinceNanos = denials.getOrDefault(id, new Denial(nowNanos, "")).sinceNanos();
    denials.put(id, new Denial(sinceNanos, record.idempotencyKey()));
    return sinceNanos;
  }

  /** The same code from another query, as for a subject, is not about the record's ID. */
  private static boolean isUnknownId(Throwable error) {
    return String.valueOf(error.getMessage()).endsWith("; error code: 40403")
        && Stream.of(error.getStackTrace())
            .anyMatch(frame -> frame.getMethodName().matches("getSchemaBy(Id|Guid)FromRegistry"));
  }
}
