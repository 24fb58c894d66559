package tenure;

import java.time.Duration;

/**
 * Defers a record: its writes are rolled back, and it is handled again after a delay.
 *
 * <p>The partition continues, so later records of the key overtake this one. At the attempt {@code
 * attempts-max} it becomes a dead letter instead.
 *
 * <p>Without a database, the record waits in order, as with {@link Pause}, and a new owner counts
 * its attempts from the start. Without a dead-letter topic, it keeps waiting after the last one.
 */
public class RetryAfter extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** How long the record waits. */
  private final Duration delay;

  /** With a negative delay, the record is due at once. */
  public RetryAfter(Duration delay) {
    this(delay, "retry after " + delay);
  }

  /** Stores {@code reason} with the deferred record. */
  public RetryAfter(Duration delay, String reason) {
    super(reason);
    this.delay = delay.isNegative() ? Duration.ZERO : delay;
  }

  /** Returns how long the record waits. */
  public Duration delay() {
    return delay;
  }
}
