package tenure.spring.internal.transaction;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.core.Ordered;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.support.SQLExceptionSubclassTranslator;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.Service;
import tenure.TenureException;
import tenure.Transaction;

/** A transaction of the application's manager, in which Tenure fences and stores the offset. */
public final class FencedTransaction implements Transaction, CallTransaction {
  private static final Logger LOG = LoggerFactory.getLogger(FencedTransaction.class);

  private static final ThreadLocal<FencedTransaction> CURRENT = new ThreadLocal<>();

  /** The propagations with which a method outside a transaction is given one. */
  private static final Set<Integer> BEGINNING =
      Set.of(
          TransactionDefinition.PROPAGATION_REQUIRED,
          TransactionDefinition.PROPAGATION_MANDATORY,
          TransactionDefinition.PROPAGATION_NESTED);

  /** The propagations that equal {@code REQUIRED} outside a transaction. */
  private static final Set<Integer> NEW =
      Set.of(
          TransactionDefinition.PROPAGATION_REQUIRES_NEW, TransactionDefinition.PROPAGATION_NESTED);

  /** Whether Tenure has used this thread for a listener, and so will only use it for those. */
  private static final ThreadLocal<Boolean> IS_LISTENER_THREAD =
      ThreadLocal.withInitial(() -> false);

  /** Which outermost transactions of the application can roll back without failing the attempt. */
  public enum Separation {
    NONE,
    /** Those that would join a transaction. */
    JOINING,
    /** Those of any propagation, and each statement between them, as under Spring Kafka. */
    ALL,
    /** As {@link #ALL}, for a listener without a transaction. Its failure undoes none of them. */
    INDEPENDENT
  }

  /** The SQLSTATEs of a statement timeout, and of a lock timeout or {@code NOWAIT}. */
  private static final Set<String> TIMEOUTS = Set.of("57014", "55P03");

  /** A point to which the transaction can return. */
  public record Mark(Savepoint savepoint, boolean isFirst) {}

  public final CaughtFailure caught;

  private final Database database;
  private final TransactionStatus status;
  private final ConnectionHolder managed;
  private final Connection connection;
  private final PersistenceContexts contexts;
  private final DeferredCallbacks deferred;

  private @Nullable GuardedHolder guarded;

  /** The connection of {@link #guarded}, without the savepoints of {@link Autocommit}. */
  private @Nullable Connection watched;

  /** This transaction's own state, while a call must not see it. */
  private @Nullable ThreadState hidden;

  /** The last outermost method that has run without a transaction. */
  private @Nullable NoTransaction supporting;

  private @Nullable ApplicationTransaction application;
  private @Nullable RuntimeException failure;
  private @Nullable RuntimeException ownFailure;
  private Separation separation = Separation.NONE;
  private int markCount;
  private boolean needsSavepoint;
  private boolean hasLentConnection;

  /** The thread of the running call, if its statements can fail alone. */
  private @Nullable Thread autocommitThread;

  /** How many synchronizations were registered before the listener ran. */
  private int initialSynchronizationCount;

  private @Nullable Commit commit;
  private @Nullable TransactionException flushFailure;
  private @Nullable SQLException prepareFailure;
  private boolean isCommitted;
  private Runnable beforeCallbacks = () -> {};
  private Runnable afterCallbacks = () -> {};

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
    this.caught = new CaughtFailure(connection);
    this.contexts = database.persistenceContexts(this);
    this.deferred = new DeferredCallbacks(contexts);
  }

  public static FencedTransaction begin(Database database, TransactionDefinition definition) {
    // An earlier call may have left its lookup key on this thread.
    database.routing.check();

    noteListenerThread();
    var status = open(database, definition);
    try {
      var transaction = new FencedTransaction(database, status);
      TransactionSynchronizationManager.registerSynchronization(transaction.new SuspensionGuard());
      TransactionSynchronizationManager.registerSynchronization(transaction.new FirstCallback());
      TransactionSynchronizationManager.registerSynchronization(transaction.deferred);
      transaction.initialSynchronizationCount = synchronizationCount();
      CURRENT.set(transaction);
      return transaction;
    } catch (RuntimeException error) {
      database.manager.rollback(status);
      throw error;
    }
  }

  private static TransactionStatus open(Database database, TransactionDefinition definition) {
    try {
      return InitSql.commitWhile(() -> database.manager.getTransaction(definition));
    } catch (CannotCreateTransactionException error) {
      // Spring's message omits the cause, and the service adds only that of a database error.
      if (!error.contains(SQLException.class)) {
        Service.logFailure("a transaction cannot begin", error.getMostSpecificCause());
      }
      throw error;
    }
  }

  /** Returns the transaction of this thread, until it has committed or rolled back. */
  public static Optional<FencedTransaction> current() {
    return Optional.ofNullable(CURRENT.get());
  }

  public static FencedTransaction required() {
    return Objects.requireNonNull(CURRENT.get(), "a listener runs in a fenced transaction");
  }

  /** Whether a service may be waiting for this thread, which therefore cannot wait for it. */
  public static boolean isListenerThread() {
    return IS_LISTENER_THREAD.get();
  }

  static void noteListenerThread() {
    IS_LISTENER_THREAD.set(true);
  }

  static void rebind(Object key, Object resource) {
    TransactionSynchronizationManager.unbindResourceIfPossible(key);
    TransactionSynchronizationManager.bindResource(key, resource);
  }

  @Override
  public Connection connection() {
    return connection;
  }

  /** Requests the first savepoint in advance, for a service whose calls all need one. */
  public FencedTransaction withSavepoint(boolean isNeeded) {
    needsSavepoint = isNeeded;
    return this;
  }

  @Override
  public boolean needsSavepoint() {
    return needsSavepoint;
  }

  /** Notes that the application can write where Tenure does not see it, as in {@code doWork}. */
  void noteLentConnection() {
    hasLentConnection = true;
  }

  @Override
  public void beforeHandler(Connection handlers) {
    if (guarded != null) {
      return;
    }

    watched = handlers;
    var isolating = new Autocommit(this, handlers).connection;
    guarded = new GuardedHolder(this, isolating);
    rebind(database.dataSource, guarded);
    contexts.bind(isolating);
  }

  @Override
  public void afterHandler() {
    autocommitThread = null;
    reveal();
  }

  @Override
  public int callbackCount() {
    return deferred.count() + synchronizationCount() - initialSynchronizationCount;
  }

  @Override
  public boolean canChain() {
    return database.hasPlainCommit()
        && deferred.isEmpty()
        && synchronizationCount() == initialSynchronizationCount
        && failure == null
        && application == null
        && !isRollbackOnly()
        && database.routing.refusal().isEmpty();
  }

  @Override
  public void chained() {
    restoreResources();
    OtherConnections.leave();

    guarded = null;
    separation = Separation.NONE;
    markCount = 0;
    caught.clear();
    surroundCallbacks(() -> {}, () -> {});
  }

  public void separate(Separation separation) {
    this.separation = separation;

    // Under Spring Kafka, nothing is synchronized outside the application's transactions. Otherwise
    // MyBatis would repeat a cached result, and an event with fallbackExecution would be delayed.
    if (separatesAll()) {
      autocommitThread = Thread.currentThread();
      hidden = ThreadState.take();
    }
  }

  @Override
  public boolean isIndependent() {
    return separation == Separation.INDEPENDENT;
  }

  boolean separatesAll() {
    return separation == Separation.ALL || isIndependent();
  }

  /** Whether a statement of this thread would run in autocommit mode under Spring Kafka. */
  boolean isBetweenTransactions() {
    return Thread.currentThread().equals(autocommitThread) && application == null;
  }

  /** Runs the statement that stores a template's send, now or after the running transaction. */
  public void storeSend(Runnable write) {
    if (application != null && isIndependent()) {
      // Under Spring Kafka, a send outlasts the rollback of the service that made it.
      application.afterEnd.add(write);
    } else if (application != null && application.isReadOnly) {
      application.afterCommit.add(write);
    } else {
      write.run();
    }
  }

  /** Whether a read-only transaction of the application runs. */
  boolean isReading() {
    return application != null && application.isReadOnly;
  }

  /** Sets what runs between the commit and its callbacks, and what runs after any try to commit. */
  public void surroundCallbacks(Runnable before, Runnable after) {
    beforeCallbacks = before;
    afterCallbacks = after;
  }

  /** Begins a transaction of the application if it is an outermost one. */
  Optional<TransactionStatus> beginOutermost(
      PlatformTransactionManager manager, TransactionDefinition definition) {
    // While this transaction is hidden, another manager needs a scope too. It then joins this
    // transaction, or the scope's guard refuses it.
    if (application != null || !(database.target.equals(manager) || separatesAll())) {
      return Optional.empty();
    }

    // Under Spring Kafka, this listener has no transaction that the method could join.
    if (isIndependent()
        && definition.getPropagationBehavior() == TransactionDefinition.PROPAGATION_MANDATORY) {
      throw new IllegalTransactionStateException(
          "a method with propagation MANDATORY needs a transaction; annotate its caller with"
              + " @Transactional");
    }

    var joining = new DefaultTransactionDefinition(definition);
    joining.setTimeout(database.timeoutOf(definition));
    if (separatesAll() && NEW.contains(definition.getPropagationBehavior())) {
      joining.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRED);
    }
    if (!BEGINNING.contains(joining.getPropagationBehavior())) {
      return separatesAll() ? Optional.of(beginWithoutTransaction(definition)) : Optional.empty();
    }

    checkRouting();

    // A nested transaction has a savepoint already, and no rollback may clear an earlier failure.
    var isSeparate =
        separation != Separation.NONE
            && joining.getPropagationBehavior() != TransactionDefinition.PROPAGATION_NESTED
            && !isRollbackOnly();
    var start = isSeparate ? mark() : null;
    var scope = new MethodScope(joining, deferred, new SuspensionGuard());
    try {
      application = new ApplicationTransaction(this, start, manager, joining, contexts, scope);
    } catch (RuntimeException error) {
      scope.end(false);
      throw error;
    }

    // JdbcTemplate, MyBatis and TransactionAwareDataSourceProxy limit their statements by it.
    if (guarded != null && joining.getTimeout() != TransactionDefinition.TIMEOUT_DEFAULT) {
      guarded.setTimeoutInSeconds(joining.getTimeout());
    }
    return Optional.of(application.status);
  }

  private NoTransaction beginWithoutTransaction(TransactionDefinition definition) {
    if (TransactionSynchronizationManager.isSynchronizationActive()) {
      return new NoTransaction(null, definition.isReadOnly());
    }

    var scope = new MethodScope(definition, deferred, null);
    supporting = new NoTransaction(scope, definition.isReadOnly());
    return supporting;
  }

  /** Refuses a manager without a proxy, which would run its callbacks before the commit. */
  void checkManagerIsKnown() {
    if (isBetweenTransactions() && !TransactionSynchronizationManager.isActualTransactionActive()) {
      refuse(
          "a transaction manager that is no bean cannot take part in the listener's transaction;"
              + " use the application's manager, or move the work to a before step or after the"
              + " commit");
    }
  }

  /** Runs one of Tenure's statements during a call, and fails the attempt if that fails. */
  void execute(String sql) {
    try (var statement = Objects.requireNonNull(watched).createStatement()) {
      statement.execute(sql);
    } catch (SQLException error) {
      throw fail(new UncategorizedSQLException("a transaction of the listener", sql, error));
    }
  }

  public Mark mark() {
    checkFailure();
    checkNotAborted();
    markCount++;

    var initial = Service.initialSavepoint();
    if (initial.isPresent() && !hasLentConnection) {
      return new Mark(initial.get(), true);
    }

    try {
      // After a listener's ROLLBACK, the unguarded connection would begin another transaction.
      var savepoint = Objects.requireNonNull(watched).setSavepoint();

      // One of these is the start of a call, and the other that of its listener.
      return new Mark(savepoint, markCount <= 2);
    } catch (SQLException error) {
      throw new UncategorizedSQLException("setting a savepoint", null, error);
    }
  }

  /** Keeps what has been written since {@code mark}. The commit releases the first savepoints. */
  void release(Mark mark) {
    try {
      if (!mark.isFirst()) {
        connection.releaseSavepoint(mark.savepoint());
      }
    } catch (SQLException error) {
      throw fail(new UncategorizedSQLException("releasing a savepoint", null, error));
    }
  }

  /** Discards what has been written since {@code mark}, or fails the attempt after an outage. */
  void rollBackTo(Mark mark) {
    try {
      var outage = Service.outage(null);
      if (outage.isPresent()) {
        throw outage.get();
      }

      connection.rollback(mark.savepoint());
      Objects.requireNonNull(guarded).resetRollbackOnly();
    } catch (SQLException error) {
      fail(new UncategorizedSQLException("a transaction of the listener", null, error));
      return;
    }
    release(mark);
  }

  /** Returns to the start of the call, as if all its transactions had rolled back. */
  public void undo(Mark start) {
    rollBackTo(start);
    checkFailure();
    contexts.undo();
    deferred.undo();
  }

  /** Whether the only outage is a timeout, which a savepoint of the listener's own has undone. */
  public boolean hasUndoneTimeout() {
    return Service.outage(null)
            .filter(outage -> TIMEOUTS.contains(String.valueOf(outage.getSQLState())))
            .filter(outage -> failure == null || outage.equals(failure.getCause()))
            .isPresent()
        && !isAborted();
  }

  /** Whether a statement has failed, after which PostgreSQL can only roll back. */
  boolean isAborted() {
    try {
      return connection.unwrap(BaseConnection.class).getTransactionState()
          == TransactionState.FAILED;
    } catch (SQLException error) {
      throw new UncategorizedSQLException("checking the transaction", null, error);
    }
  }

  /** Fails the attempt after an error that had no savepoint, as on an unwrapped connection. */
  public void checkNotAborted() {
    if (isBetweenTransactions() && isAborted()) {
      refuse(
          "a statement on the driver's own connection, or a fetch from a cursor, has failed outside"
              + " a transaction; run it in a @Transactional method");
    }
  }

  /** Checks the deferred constraints, whose violation at the commit the listener would not see. */
  void checkConstraints() throws SQLException {
    database.constraints.check(Objects.requireNonNull(watched));
  }

  /** As {@link #checkConstraints}, with Spring's exceptions. */
  void checkCommit() {
    try {
      checkConstraints();
    } catch (SQLException error) {
      var translated = new SQLExceptionSubclassTranslator().translate("commit", null, error);
      throw translated == null ? new UncategorizedSQLException("commit", null, error) : translated;
    }
  }

  /** Ends the outermost transaction of the application, or returns false for any other. */
  boolean endOutermost(Object ending, boolean isCommit) {
    if (ending instanceof NoTransaction none) {
      none.end(isCommit);
      return true;
    }

    var outermost = application;
    if (outermost == null || !outermost.status.equals(ending)) {
      return false;
    }

    try {
      if (isCommit) {
        outermost.commit();
      } else {
        outermost.rollback();
      }
    } finally {
      application = null;
      if (guarded != null) {
        guarded.clearTimeout();
      }
      outermost.afterEnd.forEach(Runnable::run);
    }
    return true;
  }

  /** Sends buffered writes, so that their failure is that of the record which caused them. */
  @Override
  public void flush() {
    checkFailure();
    if (ownFailure != null) {
      throw ownFailure;
    }
    checkNotAborted();
    if (application != null) {
      refuse("the listener has begun a transaction without ending it; commit or roll it back");
    }
    if (isRollbackOnly()) {
      throw new UnexpectedRollbackException(
          "the listener returned, but its transaction is marked as rollback-only; rethrow the"
              + " exception that it caught, or throw Reject or Skip");
    }
    status.flush();
  }

  @Override
  public Optional<RuntimeException> failure() {
    return Optional.ofNullable(failure);
  }

  @Override
  public Optional<RuntimeException> ownFailure() {
    return Optional.ofNullable(ownFailure);
  }

  /** Fails the attempt. Unlike a refusal, it yields to a decision or a {@code nack}. */
  public void noteOwnFailure(String remedy, Throwable cause) {
    ownFailure = new TenureException(remedy, cause);
  }

  void checkFailure() {
    if (failure != null) {
      throw failure;
    }
  }

  @Override
  public RuntimeException refusal(String message) {
    return fail(new IllegalTransactionStateException(message));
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
                + " cannot join the listener's; set the level for all transactions with"
                + " spring.datasource.hikari.transaction-isolation=TRANSACTION_"
                + isolation
                + ", or, unless the listener takes batches, annotate it with"
                + " @Transactional(isolation = Isolation."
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
      if (flushFailure != null) {
        throw flushFailure;
      }
      if (prepareFailure != null) {
        throw prepareFailure;
      }
      if (!isCommitted) {
        throw error;
      }
      Service.noteLostCallback(error);
    } finally {
      afterCallbacks.run();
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
        endOutermost(application.status, false);
      }
    } catch (RuntimeException error) {
      LOG.debug("cannot roll back a transaction that the listener has left open", error);
    }

    reveal();
    if (!status.isCompleted()) {
      restoreResources();
      database.manager.rollback(status);
    }
  }

  /** Gives the thread this transaction's state again, which its manager needs to end it. */
  private void reveal() {
    // The listener may have left the scope open, with resources that are bound to this thread.
    if (supporting != null) {
      supporting.end(false);
      supporting = null;
    }

    if (hidden != null) {
      hidden.install();
      hidden = null;
    }
  }

  private RuntimeException fail(RuntimeException error) {
    if (failure == null) {
      failure = error;
    }
    return error;
  }

  private boolean isRollbackOnly() {
    return status.isRollbackOnly() || (guarded != null && guarded.isRollbackOnly());
  }

  private void restoreResources() {
    rebind(database.dataSource, managed);
    contexts.unbind();
  }

  private static int synchronizationCount() {
    return TransactionSynchronizationManager.getSynchronizations().size();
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
      beforeCallbacks.run();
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
      try {
        FencedTransaction.this.flush();
      } catch (TransactionException error) {
        // Spring would not roll back after this class, and Hibernate would keep the connection.
        flushFailure = error;
        throw new TenureException("the transaction cannot commit", error);
      }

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
      if (!isPrepared) {
        return;
      }

      try {
        var physical = connection.unwrap(BaseConnection.class);
        if (physical.getTransactionState() == TransactionState.FAILED) {
          physical.close();
        }
      } catch (SQLException error) {
        throw new UncategorizedSQLException("checking the transaction", null, error);
      }
    }
  }
}
