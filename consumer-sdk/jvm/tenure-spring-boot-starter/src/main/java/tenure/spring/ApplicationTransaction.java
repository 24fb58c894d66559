package tenure.spring;

import java.util.HashMap;
import java.util.List;
import java.util.Set;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/**
 * An outermost transaction of the application, which joins the fenced one.
 *
 * <p>Outside Tenure it would be a database transaction. It therefore has its own persistence
 * context, synchronizations and resources. Its commit does everything that precedes the database's
 * commit, while the thread still has the application's context. The rest is deferred.
 */
final class ApplicationTransaction {
  final TransactionStatus status;

  private final PlatformTransactionManager manager;
  private final PersistenceContexts contexts;
  private final DeferredCallbacks deferred;
  private final boolean isReadOnly;
  private final TransactionSynchronization guard;
  private final List<TransactionSynchronization> outerCallbacks;
  private final Set<Object> outerResources;

  private boolean isCompleting;

  /**
   * Begins the transaction.
   *
   * @param guard stays registered in place of the fenced transaction's synchronizations
   */
  ApplicationTransaction(
      PlatformTransactionManager manager,
      TransactionDefinition definition,
      PersistenceContexts contexts,
      DeferredCallbacks deferred,
      TransactionSynchronization guard) {
    this.manager = manager;
    this.contexts = contexts;
    this.deferred = deferred;
    this.guard = guard;
    isReadOnly = definition.isReadOnly();

    status = manager.getTransaction(definition);
    contexts.begin(isReadOnly);
    outerResources = Set.copyOf(TransactionSynchronizationManager.getResourceMap().keySet());
    outerCallbacks = replaceCallbacks(List.of(guard));
  }

  void commit() {
    // Hibernate can mark its session alone, and the fenced transaction must learn of that.
    if (status.isRollbackOnly() && !status.hasSavepoint()) {
      rollback();
      return;
    }

    var isCommitted = false;
    try {
      var mayCommit = !status.isRollbackOnly();
      if (mayCommit) {
        prepare();
      }
      beforeCompletion();
      manager.commit(status);
      isCommitted = mayCommit;
    } finally {
      end(isCommitted);
    }
  }

  /** Without a savepoint, this marks the fenced transaction as rollback-only. */
  void rollback() {
    end(false);
  }

  private void prepare() {
    TransactionSynchronizationUtils.triggerBeforeCommit(isReadOnly);
    beforeCompletion();
    contexts.flush();
  }

  private void beforeCompletion() {
    if (!isCompleting) {
      isCompleting = true;
      TransactionSynchronizationUtils.triggerBeforeCompletion();
    }
  }

  private void end(boolean isCommitted) {
    try {
      if (!status.isCompleted()) {
        beforeCompletion();
        manager.rollback(status);
      }
    } finally {
      var callbacks =
          replaceCallbacks(outerCallbacks).stream().filter(each -> !guard.equals(each)).toList();
      if (!callbacks.isEmpty()) {
        var resources = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
        resources.keySet().removeAll(outerResources);
        resources.keySet().forEach(TransactionSynchronizationManager::unbindResourceIfPossible);
        deferred.add(callbacks, resources, isCommitted);
      }
      contexts.end(!callbacks.isEmpty());
    }
  }

  private static List<TransactionSynchronization> replaceCallbacks(
      List<TransactionSynchronization> callbacks) {
    var previous = TransactionSynchronizationManager.getSynchronizations();
    TransactionSynchronizationManager.clearSynchronization();
    TransactionSynchronizationManager.initSynchronization();
    callbacks.forEach(TransactionSynchronizationManager::registerSynchronization);
    return previous;
  }
}
