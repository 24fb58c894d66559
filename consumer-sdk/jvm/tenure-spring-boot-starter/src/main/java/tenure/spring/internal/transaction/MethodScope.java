package tenure.spring.internal.transaction;

import java.util.HashMap;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Gives an outermost transactional method its own state, synchronizations and resources. */
final class MethodScope {
  private final DeferredCallbacks deferred;
  private final @Nullable TransactionSynchronization guard;
  private final ThreadState outer;
  private final Set<Object> outerResources;

  /** The callbacks of a surrounding method that has no transaction. */
  private final List<TransactionSynchronization> suspended;

  /**
   * Begins the scope.
   *
   * @param guard refuses a suspension of the method's transaction; null if it has none
   */
  MethodScope(
      TransactionDefinition definition,
      DeferredCallbacks deferred,
      @Nullable TransactionSynchronization guard) {
    this.deferred = deferred;
    this.guard = guard;

    outer = ThreadState.take();
    suspended = outer.isActual() ? List.of() : outer.callbacks();
    suspended.forEach(TransactionSynchronization::suspend);
    outerResources = Set.copyOf(TransactionSynchronizationManager.getResourceMap().keySet());

    ThreadState.of(definition, guard != null).install();
    if (guard != null) {
      TransactionSynchronizationManager.registerSynchronization(guard);
    }
  }

  /** Defers the method's callbacks, and returns whether it has any. */
  boolean end(boolean isCommitted) {
    var callbacks = ThreadState.take().callbacks().stream().filter(this::isOfMethod).toList();
    if (!callbacks.isEmpty()) {
      var resources = new HashMap<>(TransactionSynchronizationManager.getResourceMap());
      resources.keySet().removeAll(outerResources);
      resources.keySet().forEach(TransactionSynchronizationManager::unbindResourceIfPossible);
      deferred.add(callbacks, resources, isCommitted);
    }

    outer.install();
    suspended.forEach(TransactionSynchronization::resume);
    return !callbacks.isEmpty();
  }

  private boolean isOfMethod(TransactionSynchronization callback) {
    return !callback.equals(guard);
  }
}
