package tenure.spring.internal.transaction;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import tenure.Service;

/** Completes the application's transactions, in their order, when the fenced one has ended. */
final class DeferredCallbacks implements TransactionSynchronization {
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

  /** Reports that the transactions so far have been rolled back. */
  void undo() {
    transactions.replaceAll(ended -> new Ended(ended.callbacks(), ended.resources(), false));
  }

  boolean isEmpty() {
    return transactions.isEmpty();
  }

  /** Returns the number of callbacks that wait for a commit. */
  int count() {
    return transactions.stream()
        .filter(Ended::isCommitted)
        .mapToInt(ended -> ended.callbacks().size())
        .sum();
  }

  @Override
  public void afterCompletion(int outcome) {
    run(outcome, () -> contexts.complete(outcome == STATUS_COMMITTED));
    for (var ended : transactions) {
      var own = ended.isCommitted() ? outcome : STATUS_ROLLED_BACK;
      run(own, () -> complete(ended, own));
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
      callbacks.forEach(callback -> run(outcome, () -> callback.afterCompletion(outcome)));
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
      run(STATUS_COMMITTED, () -> TransactionSynchronizationUtils.invokeAfterCommit(callbacks));
      return TransactionSynchronizationManager.getSynchronizations();
    } finally {
      TransactionSynchronizationManager.clearSynchronization();
    }
  }

  private static void run(int outcome, Runnable callback) {
    try {
      callback.run();
    } catch (Throwable error) {
      if (outcome == STATUS_COMMITTED) {
        Service.noteLostCallback(error);
      } else {
        Service.logFailure("a callback failed after the rollback, and is not repeated", error);
      }
    }
  }
}
