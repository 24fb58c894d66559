package tenure.spring.internal.transaction;

import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.AbstractTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import tenure.Service;

/**
 * An outermost transaction of the application, which joins the fenced one.
 *
 * <p>Outside Tenure it would be a database transaction. It therefore has its own persistence
 * context, synchronizations and resources. Its commit does everything that precedes the database's
 * commit, while the thread still has the application's context. The rest is deferred. If it starts
 * at a savepoint, its rollback does not concern the fenced transaction.
 */
final class ApplicationTransaction {
  private static final String CAUGHT_FAILURE =
      "the transaction has rolled back, because a statement or a method in it has failed; catch"
          + " that exception outside the outermost @Transactional method; if that is the listener,"
          + " use its errorHandler, or avoid the failure, as with ON CONFLICT DO NOTHING";

  /** PostgreSQL makes a transaction writable again only when a savepoint ends. */
  private static final String BEGIN_READING =
      "SAVEPOINT tenure_read_only; SET LOCAL transaction_read_only = on";

  private static final String END_READING = "RELEASE tenure_read_only";

  final TransactionStatus status;

  /** Writes that follow both a commit and a rollback. */
  final List<Runnable> afterEnd = new ArrayList<>();

  /** Writes that only follow a commit. */
  final List<Runnable> afterCommit = new ArrayList<>();

  final boolean isReadOnly;

  private final FencedTransaction fenced;
  private final FencedTransaction.@Nullable Mark start;
  private final PlatformTransactionManager manager;
  private final PersistenceContexts contexts;
  private final MethodScope scope;

  private boolean isReading;
  private boolean isCompleting;

  /** Begins the transaction in a {@code scope} that has just begun. */
  ApplicationTransaction(
      FencedTransaction fenced,
      FencedTransaction.@Nullable Mark start,
      PlatformTransactionManager manager,
      TransactionDefinition definition,
      PersistenceContexts contexts,
      MethodScope scope) {
    this.fenced = fenced;
    this.start = start;
    this.manager = manager;
    this.contexts = contexts;
    this.scope = scope;
    isReadOnly = definition.isReadOnly();

    status = manager.getTransaction(definition);
    contexts.begin(definition);

    // After a failed statement, nothing can write, and the method's first statement reports that.
    if (isReadOnly && !fenced.isAborted()) {
      fenced.execute(BEGIN_READING);
      isReading = true;
    }
  }

  void commit() {
    // Hibernate can mark its session alone, and the fenced transaction must learn of that.
    if (status.isRollbackOnly() && !status.hasSavepoint()) {
      var isRequested = ((AbstractTransactionStatus) status).isLocalRollbackOnly();
      rollback();
      if (start != null && !isRequested) {
        throw unexpectedRollback();
      }
      return;
    }

    var isCommitted = false;
    try {
      var mayCommit = !status.isRollbackOnly();
      if (mayCommit) {
        prepare();
      }
      beforeCompletion();
      endReading();

      if (start != null) {
        checkCommit();
      }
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

  /** Does what the database would do at the commit. */
  private void checkCommit() {
    if (status.isRollbackOnly()) {
      throw unexpectedRollback();
    }
    if (!fenced.isAborted()) {
      if (fenced.separatesAll()) {
        fenced.checkCommit();
      }
      return;
    }

    // The application has caught a statement's failure. Outside Tenure, PostgreSQL would now roll
    // back, and pgJDBC would report a commit.
    var error = unexpectedRollback();
    if (fenced.isIndependent()) {
      Service.logFailure("the listener continues without the writes of a transaction", error);
      return;
    }
    if (fenced.separatesAll()) {
      fenced.noteOwnFailure(CAUGHT_FAILURE, error);
    }
    throw error;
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

  /** After a failed statement, the rollback to an earlier savepoint does this. */
  private void endReading() {
    if (isReading && !fenced.isAborted()) {
      isReading = false;
      fenced.execute(END_READING);
    }
  }

  private void end(boolean isCommitted) {
    if (isCommitted) {
      afterEnd.addAll(afterCommit);
    }

    try {
      if (!status.isCompleted()) {
        beforeCompletion();
        endReading();
        manager.rollback(status);
      }
    } finally {
      var hasCallbacks = scope.end(isCommitted);
      contexts.end(hasCallbacks);

      if (start != null && isCommitted && !fenced.isAborted()) {
        fenced.release(start);
      } else if (start != null) {
        fenced.rollBackTo(start);
      }
    }
  }

  private static UnexpectedRollbackException unexpectedRollback() {
    return new UnexpectedRollbackException(CAUGHT_FAILURE);
  }
}
