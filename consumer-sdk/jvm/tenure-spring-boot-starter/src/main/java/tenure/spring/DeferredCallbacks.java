package tenure.spring;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/** Completes the application's transactions, in their order, when the fenced one has ended. */
final class DeferredCallbacks implements TransactionSynchronization {
  private static final Logger LOG = LoggerFactory.getLogger(DeferredCallbacks.class);

  /** What an application transaction has left, and whether it has requested its commit. */
  private record Ended(
      List<TransactionSynchronization> callbacks,
      Map<Object, Object> resources,
      boolean isCommitted) {}

  private final PersistenceContexts contexts;
  private final List<Ended> transactions = new ArrayList<>();

  DeferredCallbacks(PersistenceContexts contexts) {
    this.contexts = contexts;
  }

  void add(
      List<TransactionSynchronization> callbacks,
      Map<Object, Object> resources,
      boolean isCommitted) {
    transactions.add(new Ended(callbacks, resources, isCommitted));
  }

  @Override
  public void afterCompletion(int outcome) {
    logFailure(() -> contexts.complete(outcome == STATUS_COMMITTED));
    for (var ended : transactions) {
      logFailure(() -> complete(ended, ended.isCommitted() ? outcome : STATUS_ROLLED_BACK));
    }
    contexts.close();
  }

  private static void complete(Ended ended, int outcome) {
    var displaced = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
    displaced.keySet().retainAll(ended.resources().keySet());
    ended.resources().forEach(FencedTransaction::rebind);

    try {
      var callbacks = new ArrayList<>(ended.callbacks());
      if (outcome == STATUS_COMMITTED) {
        callbacks.addAll(afterCommit(ended.callbacks()));
      }
      TransactionSynchronizationUtils.invokeAfterCompletion(callbacks, outcome);
    } finally {
      ended
          .resources()
          .keySet()
          .forEach(TransactionSynchronizationManager::unbindResourceIfPossible);
      displaced.forEach(FencedTransaction::rebind);
    }
  }

  /** Returns the synchronizations that the callbacks register, as they may in this phase. */
  private static List<TransactionSynchronization> afterCommit(
      List<TransactionSynchronization> callbacks) {
    TransactionSynchronizationManager.initSynchronization();
    try {
      logFailure(() -> TransactionSynchronizationUtils.invokeAfterCommit(callbacks));
      return TransactionSynchronizationManager.getSynchronizations();
    } finally {
      TransactionSynchronizationManager.clearSynchronization();
    }
  }

  private static void logFailure(Runnable callback) {
    try {
      callback.run();
    } catch (RuntimeException error) {
      LOG.error("a callback failed after the commit or rollback, and is not repeated", error);
    }
  }
}
