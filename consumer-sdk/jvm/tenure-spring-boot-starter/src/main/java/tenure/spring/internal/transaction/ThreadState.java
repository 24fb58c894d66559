package tenure.spring.internal.transaction;

import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * What {@link TransactionSynchronizationManager} reports to libraries, except for its resources.
 *
 * @param isSynchronized whether callbacks can be registered; MyBatis then caches its results
 * @param isActual whether there is a transaction, unlike in a method that only supports one
 */
record ThreadState(
    boolean isSynchronized,
    List<TransactionSynchronization> callbacks,
    boolean isActual,
    @Nullable String name,
    boolean isReadOnly,
    @Nullable Integer isolation) {

  /** Returns the state with which Spring begins an outermost method. */
  static ThreadState of(TransactionDefinition definition, boolean isActual) {
    var level = definition.getIsolationLevel();
    return new ThreadState(
        true,
        List.of(),
        isActual,
        definition.getName(),
        definition.isReadOnly(),
        level == TransactionDefinition.ISOLATION_DEFAULT ? null : level);
  }

  /** Returns this thread's state, and leaves it as it is outside any transaction. */
  static ThreadState take() {
    var isSynchronized = TransactionSynchronizationManager.isSynchronizationActive();
    var state =
        new ThreadState(
            isSynchronized,
            isSynchronized ? TransactionSynchronizationManager.getSynchronizations() : List.of(),
            TransactionSynchronizationManager.isActualTransactionActive(),
            TransactionSynchronizationManager.getCurrentTransactionName(),
            TransactionSynchronizationManager.isCurrentTransactionReadOnly(),
            TransactionSynchronizationManager.getCurrentTransactionIsolationLevel());

    TransactionSynchronizationManager.clear();
    return state;
  }

  /** Replaces this thread's state. */
  void install() {
    TransactionSynchronizationManager.clear();
    TransactionSynchronizationManager.setActualTransactionActive(isActual);
    TransactionSynchronizationManager.setCurrentTransactionName(name);
    TransactionSynchronizationManager.setCurrentTransactionReadOnly(isReadOnly);
    TransactionSynchronizationManager.setCurrentTransactionIsolationLevel(isolation);

    if (isSynchronized) {
      TransactionSynchronizationManager.initSynchronization();
      callbacks.forEach(TransactionSynchronizationManager::registerSynchronization);
    }
  }
}
