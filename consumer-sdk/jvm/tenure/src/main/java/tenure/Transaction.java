package tenure;

import java.sql.Connection;
import java.sql.SQLException;

/**
 * A transaction of {@link Transactions}. Tenure calls all its methods on the thread that opened it.
 */
public interface Transaction {
  /**
   * Returns the pool's connection, without autocommit. Tenure runs its SQL on it, and never closes
   * it.
   *
   * <p>Another thread may abort it until the transaction has ended.
   */
  Connection connection();

  /**
   * Returns whether the script that begins the transaction should also set {@link
   * Service#initialSavepoint}, which saves a round trip.
   */
  default boolean needsSavepoint() {
    return false;
  }

  /**
   * Runs before each call of a handler.
   *
   * @param guarded the handler's connection, which the application's other statements should use
   *     too. It refuses to end the transaction, and notices deadlocks and cancellations that the
   *     application catches.
   */
  default void beforeHandler(Connection guarded) throws Exception {}

  /** Runs after each call of a handler that returns. An exception counts as the handler's. */
  default void afterHandler() throws Exception {}

  /**
   * Returns how many callbacks the transaction manager would run after the commit. They are counted
   * as lost if its response does not arrive.
   */
  default int callbackCount() {
    return 0;
  }

  /**
   * Returns whether {@link #commit} would now do nothing but commit and release the connection.
   * Tenure may then commit and begin the next transaction in one round trip instead.
   */
  default boolean canChain() {
    return false;
  }

  /** Reports that Tenure has done so. This object stands for the next transaction from now on. */
  default void chained() {}

  /** Commits and releases the connection, calling both methods of {@code commit}. */
  void commit(Commit commit) throws Exception;

  /**
   * Rolls back and releases the connection. Also follows a {@link #commit} that failed before
   * {@link Commit#committed}.
   */
  void rollback() throws Exception;

  /** Tenure's part of a commit. */
  interface Commit {
    /**
     * Stores the offset. It must be the last statement before {@code COMMIT}, because pgJDBC's
     * {@code commit()} of a failed transaction rolls back and returns normally.
     */
    void prepare() throws SQLException;

    /** Reports that the database has committed. It must precede the application's callbacks. */
    void committed();
  }
}
