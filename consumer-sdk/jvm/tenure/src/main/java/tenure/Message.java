package tenure;

import org.jspecify.annotations.Nullable;

/**
 * A decoded record, and the grant under which it is handled.
 *
 * @param <T> the value
 * @param value what the decoder returned
 * @param record the record's position, key, payload and headers
 * @param attempt one more than the number of times that {@link RetryAfter} has deferred it
 * @param resource the partition's name in a fence
 * @param epoch the fencing token of the grant, for writes to other systems
 * @param token the signed grant, if the coordinator signs grants
 */
public record Message<T extends @Nullable Object>(
    T value, RawRecord record, int attempt, String resource, long epoch, @Nullable String token) {
  /** Omits the token, which is a credential. */
  @Override
  public String toString() {
    return "Message[" + value + " at " + record + "]";
  }
}
