package tenure;

import java.time.Duration;

/**
 * Makes a partition wait: the handler's writes are rolled back, and its record comes again after a
 * delay.
 *
 * <p>Unlike with {@link RetryAfter}, no later record overtakes it. It does not count as a failure.
 */
public class Pause extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** How long the partition waits. */
  private final Duration delay;

  /** Operators see {@code reason} meanwhile. With a negative delay, the record comes at once. */
  public Pause(Duration delay, String reason) {
    super(reason);
    this.delay = delay.isNegative() ? Duration.ZERO : delay;
  }

  /** Returns how long the partition waits. */
  public Duration delay() {
    return delay;
  }
}
