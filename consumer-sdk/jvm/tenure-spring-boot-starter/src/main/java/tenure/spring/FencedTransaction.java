package tenure.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.core.Ordered;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.Transaction;

/** A transaction of the application's manager, in which Tenure fences and stores the offset. */
final class FencedTransaction implements Transaction {
  private static final Logger LOG = LoggerFactory.getLogger(FencedTransaction.class);

  private static final ThreadLocal<FencedTransaction> CURRENT = new ThreadLocal<>();

  /** The propagations with which a method outside a transaction is given one. */
  private static final Set<Integer> BEGINNING =
      Set.of(
          TransactionDefinition.PROPAGATION_REQUIRED,
          TransactionDefinition.PROPAGATION_MANDATORY,
          TransactionDefinition.PROPAGATION_NESTED);

  private final Database database;
  private final TransactionStatus status;
  private final ConnectionHolder managed;
  private final Connection connection;
  private final PersistenceContexts contexts;
  private final DeferredCallbacks deferred;

  /** Replaces {@link #managed} while listeners run, so that Tenure sees their statements. */
  private @Nullable ConnectionHolder guarded;

  private @Nullable ApplicationTransaction application;
  private @Nullable RuntimeException refusal;
  private @Nullable Commit commit;
  private @Nullable SQLException prepareFailure;
  private boolean isCommitted;

  private FencedTransaction(Database database, TransactionStatus status) {
    if (!(TransactionSynchronizationManager.getResource(database.dataSource)
            instanceof ConnectionHolder holder)
        || !TransactionSynchronizationManager.isSynchronizationActive()) {
      throw new IllegalStateException(
          "the transaction manager does not expose its JDBC connection; use JpaTransactionManager"
              + " with Hibernate, or JdbcTransactionManager");
    }

    this.database = database;
    this.status = status;
    this.managed = holder;
    this.connection = holder.getConnection();
    this.contexts = database.persistenceContexts(this);
    this.deferred = new DeferredCallbacks(contexts);
  }

  static FencedTransaction begin(Database database, TransactionDefinition definition) {
    // An earlier call may have left its lookup key on this thread.
    database.routing.check();

    var status = database.manager.getTransaction(definition);
    try {
      var transaction = new FencedTransaction(database, status);
      TransactionSynchronizationManager.registerSynchronization(transaction.new SuspensionGuard());
      TransactionSynchronizationManager.registerSynchronization(transaction.new FirstCallback());
      TransactionSynchronizationManager.registerSynchronization(transaction.deferred);
      CURRENT.set(transaction);
      return transaction;
    } catch (RuntimeException error) {
      database.manager.rollback(status);
      throw error;
    }
  }

  /** Returns the transaction of this thread, until it has committed or rolled back. */
  static Optional<FencedTransaction> current() {
    return Optional.ofNullable(CURRENT.get());
  }

  static FencedTransaction required() {
    return Objects.requireNonNull(CURRENT.get(), "a listener runs in a fenced transaction");
  }

  static void rebind(Object key, Object resource) {
    TransactionSynchronizationManager.unbindResourceIfPossible(key);
    TransactionSynchronizationManager.bindResource(key, resource);
  }

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public void beforeHandler(Connection handlers) {
    if (guarded != null) {
      return;
    }

    guarded =
        new ConnectionHolder(handlers, true) {
          @Override
          public Connection getConnection() {
            checkRouting();
            return super.getConnection();
          }
        };
    guarded.setSynchronizedWithTransaction(true);
    if (managed.hasTimeout()) {
      guarded.setTimeoutInMillis(managed.getTimeToLiveInMillis());
    }
    rebind(database.dataSource, guarded);
    contexts.bind(handlers);
  }

  /** Begins a transaction of the application if it is an outermost one of this manager. */
  Optional<TransactionStatus> beginOutermost(Object manager, TransactionDefinition definition) {
    if (application != null
        || !database.target.equals(manager)
        || !BEGINNING.contains(definition.getPropagationBehavior())) {
      return Optional.empty();
    }

    checkRouting();
    application =
        new ApplicationTransaction(
            database.target, definition, contexts, deferred, new SuspensionGuard());
    return Optional.of(application.status);
  }

  /** Ends the outermost transaction of the application, or returns false for any other. */
  boolean endOutermost(Object ending, Consumer<ApplicationTransaction> end) {
    var outermost = application;
    if (outermost == null || !outermost.status.equals(ending)) {
      return false;
    }

    try {
      end.accept(outermost);
    } finally {
      application = null;
    }
    return true;
  }

  /** Sends buffered writes, so that their failure is that of the record which caused them. */
  void flush() {
    checkRefusal();
    if (application != null) {
      refuse("the listener has begun a transaction without ending it; commit or roll it back");
    }
    if (status.isRollbackOnly() || (guarded != null && guarded.isRollbackOnly())) {
      throw new UnexpectedRollbackException(
          "the listener returned, but its transaction is marked as rollback-only; rethrow the"
              + " exception that it caught, or throw Reject or Skip");
    }
    status.flush();
  }

  /** Fails the attempt for a refused request, even if the application caught the exception. */
  void checkRefusal() {
    if (refusal != null) {
      throw refusal;
    }
  }

  /** Fails the attempt, even if the application catches the exception. */
  void refuse(String message) {
    refusal = new IllegalTransactionStateException(message);
    throw refusal;
  }

  void checkRouting() {
    database.routing.refusal().ifPresent(this::refuse);
  }

  /** Refuses to join with a stricter isolation level, which Spring would ignore. */
  void checkIsolation(TransactionDefinition joining) throws SQLException {
    int level = joining.getIsolationLevel();
    if (level == TransactionDefinition.ISOLATION_DEFAULT
        || level <= connection.getTransactionIsolation()) {
      return;
    }

    for (var isolation : Isolation.values()) {
      if (isolation.value() == level) {
        refuse(
            "a transaction with isolation "
                + isolation
                + " cannot join the listener's; annotate the listener with @Transactional(isolation"
                + " = Isolation."
                + isolation
                + ")");
      }
    }
  }

  @Override
  public void commit(Commit steps) throws SQLException {
    commit = steps;
    TransactionSynchronizationManager.registerSynchronization(new LastCallback(steps));
    try {
      database.manager.commit(status);
    } catch (RuntimeException error) {
      if (prepareFailure != null) {
        throw prepareFailure;
      }
      if (!isCommitted) {
        throw error;
      }
      LOG.error("a callback failed after the commit, and is not repeated", error);
    }

    if (!isCommitted) {
      throw new UnexpectedRollbackException(
          "the transaction manager rolled back instead of committing");
    }
  }

  @Override
  public void rollback() {
    try {
      if (application != null) {
        endOutermost(application.status, ApplicationTransaction::rollback);
      }
    } catch (RuntimeException error) {
      LOG.debug("cannot roll back a transaction that the listener has left open", error);
    }

    if (!status.isCompleted()) {
      restoreResources();
      database.manager.rollback(status);
    }
  }

  private void restoreResources() {
    rebind(database.dataSource, managed);
    contexts.unbind();
  }

  private static void leave() {
    CURRENT.remove();
    OtherConnections.leave();
  }

  /** Refuses a suspension before any other synchronization has acted on it. */
  private final class SuspensionGuard implements TransactionSynchronization {
    @Override
    public int getOrder() {
      return Ordered.HIGHEST_PRECEDENCE;
    }

    @Override
    public void suspend() {
      if (!isCommitted) {
        refuse(
            "REQUIRES_NEW, NOT_SUPPORTED or another transaction manager would write outside the"
                + " fence, and again with each retry; join the listener's transaction, or move the"
                + " work to a before step or after the commit");
      }
    }
  }

  /** Runs before the application's synchronizations. */
  private final class FirstCallback implements TransactionSynchronization {
    @Override
    public int getOrder() {
      return Ordered.HIGHEST_PRECEDENCE;
    }

    @Override
    public void beforeCompletion() {
      restoreResources();
    }

    @Override
    public void afterCommit() {
      isCommitted = true;
      leave();
      Objects.requireNonNull(commit).committed();
    }

    @Override
    public void afterCompletion(int outcome) {
      leave();
    }
  }

  /**
   * Runs Tenure's last statement after the application's synchronizations. If one of them has
   * swallowed an SQL error, pgJDBC's {@code commit} would roll back and return normally.
   */
  private final class LastCallback implements TransactionSynchronization {
    private final Commit steps;
    private boolean isPrepared;

    LastCallback(Commit steps) {
      this.steps = steps;
    }

    @Override
    public void beforeCommit(boolean isReadOnly) {
      FencedTransaction.this.flush();
      try {
        steps.prepare();
        isPrepared = true;
      } catch (SQLException error) {
        prepareFailure = error;
        throw new UncategorizedSQLException("storing the offset", null, error);
      }
    }

    /** Spring only logs an exception of this phase, so closing is the way to fail the commit. */
    @Override
    public void beforeCompletion() {
      try {
        var physical = connection.unwrap(BaseConnection.class);
        if (isPrepared && physical.getTransactionState() == TransactionState.FAILED) {
          physical.close();
        }
      } catch (SQLException error) {
        throw new UncategorizedSQLException("checking the transaction", null, error);
      }
    }
  }
}
