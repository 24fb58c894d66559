package tenure.spring.internal.transaction;

import org.jspecify.annotations.Nullable;
import org.springframework.transaction.support.SimpleTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationUtils;

/** Stands for a method outside the application's transactions whose propagation begins none. */
final class NoTransaction extends SimpleTransactionStatus {
  /** Null within another such method, whose scope it shares. */
  private final @Nullable MethodScope scope;

  private final boolean isReadOnly;

  NoTransaction(@Nullable MethodScope scope, boolean isReadOnly) {
    super(false);
    this.scope = scope;
    this.isReadOnly = isReadOnly;
  }

  void end(boolean isCommit) {
    if (scope == null || isCompleted()) {
      return;
    }
    setCompleted();

    var isCommitted = false;
    try {
      if (isCommit && !isRollbackOnly()) {
        TransactionSynchronizationUtils.triggerBeforeCommit(isReadOnly);
        isCommitted = true;
      }
    } finally {
      TransactionSynchronizationUtils.triggerBeforeCompletion();
      scope.end(isCommitted);
    }
  }
}
