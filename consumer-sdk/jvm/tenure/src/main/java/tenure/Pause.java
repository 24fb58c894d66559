package tenure;

import java.time.Duration;

/**
 * Makes a record wait, in order: the handler's writes are rolled back, and it comes again after a
 * delay.
 *
 * <p>With {@link Topic#parallelKeys}, and in a {@code before} step, only the later records of its
 * key wait for it. Otherwise its partition does. A pause never counts as an attempt or as a
 * failure.
 */
public class Pause extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** How long the record waits. */
  private final Duration delay;

  /** Operators see {@code reason} meanwhile. With a negative delay, the record comes at once. */
  public Pause(Duration delay, String reason) {
    super(reason);
    this.delay = delay.isNegative() ? Duration.ZERO : delay;
  }

  /** Returns how long the record waits. */
  public Duration delay() {
    return delay;
  }
}
