package tenure;

import org.jspecify.annotations.Nullable;

/** Declares a record invalid: its writes are rolled back, and it becomes a dead letter. */
public class Reject extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Stores {@code reason} with the dead letter. */
  public Reject(String reason) {
    super(reason);
  }

  /**
   * If {@code cause} is an outage of the database or a missing table, the record is retried
   * instead.
   */
  public Reject(String reason, @Nullable Throwable cause) {
    super(reason, cause);
  }
}
