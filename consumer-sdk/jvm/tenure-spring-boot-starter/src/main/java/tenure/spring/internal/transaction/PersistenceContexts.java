package tenure.spring.internal.transaction;

import java.sql.Connection;
import org.springframework.transaction.TransactionDefinition;

/** The JPA persistence contexts of one fenced transaction. */
interface PersistenceContexts {
  /** For a transaction manager that has no persistence context, or is not intercepted. */
  PersistenceContexts UNCHANGED = new PersistenceContexts() {};

  interface Factory {
    PersistenceContexts create(FencedTransaction transaction);
  }

  /**
   * Takes the place of the manager's persistence context on this thread.
   *
   * @param guarded the connection through which Tenure sees the listener's statements
   */
  default void bind(Connection guarded) {}

  /** Restores the manager's persistence context. */
  default void unbind() {}

  /** Opens the context of an application transaction. */
  default void begin(TransactionDefinition definition) {}

  /** Writes everything that the commit of the open context would write. */
  default void flush() {}

  /**
   * Ends the open context, whose later changes are not written.
   *
   * @param hasCallbacks whether callbacks may still load the associations of its entities
   */
  default void end(boolean hasCallbacks) {}

  /** Reports that the writes of all contexts so far have been rolled back. */
  default void undo() {}

  /** Reports the outcome of the fenced transaction, before the application's callbacks. */
  default void complete(boolean isCommitted) {}

  /** Releases all contexts, after the application's callbacks. */
  default void close() {}
}
