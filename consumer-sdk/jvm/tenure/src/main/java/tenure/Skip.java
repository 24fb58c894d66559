package tenure;

/** Ignores a record on purpose: its writes are rolled back, and it is only counted. */
public class Skip extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, without a stack trace. */
  public Skip() {
    super("skipped", null, true, false);
  }
}
