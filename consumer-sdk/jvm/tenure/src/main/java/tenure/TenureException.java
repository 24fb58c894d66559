package tenure;

/** A setting is invalid, or an operation of Tenure failed. */
public class TenureException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Creates an exception without a cause. */
  public TenureException(String message) {
    super(message);
  }

  /** Creates an exception with a cause. */
  public TenureException(String message, Throwable cause) {
    super(message, cause);
  }
}
