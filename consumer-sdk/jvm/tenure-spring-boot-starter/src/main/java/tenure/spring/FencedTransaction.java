package tenure.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import java.util.Optional;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.core.Ordered;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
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

  private final PlatformTransactionManager manager;
  private final DataSource dataSource;
  private final TransactionStatus status;
  private final ConnectionHolder managed;
  private final Connection connection;

  /** Replaces {@link #managed} while listeners run, so that Tenure sees their statements. */
  private @Nullable ConnectionHolder guarded;

  private @Nullable RuntimeException refusal;
  private @Nullable Commit commit;
  private @Nullable SQLException prepareFailure;
  private boolean isCommitted;

  private FencedTransaction(
      PlatformTransactionManager manager, DataSource dataSource, TransactionStatus status) {
    if (!(TransactionSynchronizationManager.getResource(dataSource)
            instanceof ConnectionHolder holder)
        || !TransactionSynchronizationManager.isSynchronizationActive()) {
      throw new IllegalStateException(
          "the transaction manager does not expose its JDBC connection; use JpaTransactionManager"
              + " with Hibernate, or JdbcTransactionManager");
    }

    this.manager = manager;
    this.dataSource = dataSource;
    this.status = status;
    this.managed = holder;
    this.connection = holder.getConnection();
  }

  static FencedTransaction begin(
      PlatformTransactionManager manager, DataSource dataSource, TransactionDefinition definition) {
    var status = manager.getTransaction(definition);
    try {
      var transaction = new FencedTransaction(manager, dataSource, status);
      TransactionSynchronizationManager.registerSynchronization(transaction.new FirstCallback());
      CURRENT.set(transaction);
      return transaction;
    } catch (RuntimeException error) {
      manager.rollback(status);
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

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public void beforeHandler(Connection handlers) {
    if (guarded != null) {
      return;
    }

    guarded = new ConnectionHolder(handlers, true);
    guarded.setSynchronizedWithTransaction(true);
    if (managed.hasTimeout()) {
      guarded.setTimeoutInMillis(managed.getTimeToLiveInMillis());
    }
    bind(guarded);
  }

  /** Sends buffered writes, so that their failure is that of the record which caused them. */
  void flush() {
    checkRefusal();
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

  /** Refuses to join with a stricter isolation level, which Spring would ignore. */
  void checkIsolation(TransactionDefinition joining) throws SQLException {
    int level = joining.getIsolationLevel();
    if (level == TransactionDefinition.ISOLATION_DEFAULT
        || level <= connection.getTransactionIsolation()) {
      return;
    }

    for (var isolation : Isolation.values()) {
      if (isolation.value() == level) {
        throw refuse(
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
      manager.commit(status);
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
    if (!status.isCompleted()) {
      bind(managed);
      manager.rollback(status);
    }
  }

  private RuntimeException refuse(String message) {
    refusal = new IllegalTransactionStateException(message);
    return refusal;
  }

  private void bind(ConnectionHolder holder) {
    TransactionSynchronizationManager.unbindResourceIfPossible(dataSource);
    TransactionSynchronizationManager.bindResource(dataSource, holder);
  }

  private static void leave() {
    CURRENT.remove();
    OtherConnections.leave();
  }

  /** Runs before the application's synchronizations. */
  private final class FirstCallback implements TransactionSynchronization {
    @Override
    public int getOrder() {
      return Ordered.HIGHEST_PRECEDENCE;
    }

    @Override
    public void suspend() {
      if (!isCommitted) {
        throw refuse(
            "REQUIRES_NEW, NOT_SUPPORTED or another transaction manager would write outside the"
                + " fence, and again with each retry; join the listener's transaction, or move the"
                + " work to a before step or after the commit");
      }
    }

    @Override
    public void beforeCompletion() {
      bind(managed);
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
