package tenure;

/**
 * Opens the transactions of handlers. A framework implements it to use its own transaction manager.
 */
@FunctionalInterface
public interface Transactions {
  /**
   * Opens a transaction on the thread that will run its handlers. If this throws, nothing may
   * remain open.
   */
  Transaction begin() throws Exception;
}
