package tenure;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.postgresql.jdbc.PSQLSavepoint;

/** One transaction of handlers, from its start to its callbacks. */
final class Attempt extends Handling {
  private static final String SAVEPOINT = "tenure_start";

  /** Returns a row in a transaction that has not locked the fence. */
  private static final String SELECT_UNFENCED =
      "SELECT 1 WHERE coalesce(current_setting('tenure.resource', true), '') = ''";

  private final Transaction transaction;
  private final Connection connection;
  private final BaseConnection physical;
  private final Guard guard;

  /** Whether the pool or the manager has run statements in the transaction, such as a SET LOCAL. */
  private boolean hasPreamble;

  /** Whether Tenure's last statement has set the initial savepoint. */
  private boolean isAtSavepoint;

  private boolean isPrepared;
  private volatile boolean isCommitted;

  private Attempt(Transaction transaction, BaseConnection physical) throws SQLException {
    this.transaction = transaction;
    this.physical = physical;
    connection = transaction.connection();
    guard = new Guard(connection, physical);
  }

  static Attempt begin(Transactions transactions) throws Exception {
    Transaction transaction = transactions.begin();
    try {
      return new Attempt(transaction, Sql.physical(transaction.connection()));
    } catch (Throwable error) {
      transaction.rollback();
      throw error;
    }
  }

  /** As {@link Service#initialSavepoint}. */
  static Optional<Savepoint> initialSavepoint() {
    // After a statement, such as an interceptor's insert, a rollback to it would undo too much.
    return find() instanceof Attempt attempt && attempt.isAtSavepoint && !attempt.guard.isUsed()
        ? Optional.of(new PSQLSavepoint(SAVEPOINT))
        : Optional.empty();
  }

  Connection connection() {
    return connection;
  }

  boolean isCommitted() {
    return isCommitted;
  }

  @Override
  Optional<SQLException> outage(@Nullable Throwable failure) {
    if (Lane.isCancelled()) {
      return Lane.cancellation();
    }

    Optional<SQLException> found =
        Failure.outage(guard.lastError()).or(() -> Failure.outage(failure));
    if (found.isEmpty() && Sql.isClosed(connection)) {
      return Optional.of(new SQLException("the connection is closed", Failure.CONNECTION_FAILURE));
    }
    return found;
  }

  /** Runs the first script of the transaction. */
  void start(String sql) throws SQLException {
    hasPreamble = physical.getTransactionState() != TransactionState.IDLE;

    // A statement keeps its own threshold: in a pool's cache, in the driver's type lookups, or
    // because the handler sets one. Its name must not outlive the transaction.
    boolean sharesNames = Pooler.adapt(physical);
    isAtSavepoint = transaction.needsSavepoint();
    Sql.begin(
        connection,
        withSavepoint(sharesNames ? sql + "; " + Pooler.FORGET_NAMES : sql, isAtSavepoint));
  }

  void execute(String sql) throws SQLException {
    // A rollback must not restore the dead letter or deferred record that this may delete.
    isAtSavepoint = false;
    Sql.execute(connection, sql);
  }

  void handle(
      Call call, BatchHandler<@Nullable Object> handler, List<Message<@Nullable Object>> messages)
      throws Exception {
    enter(call);
    try {
      transaction.beforeHandler(guard.connection());
      handler.handle(messages, guard.connection());
      // A handler may restore an interrupt that it has caught, which would fail the commit.
      Thread.interrupted();

      guard.throwImposed(call);
      guard.checkOpen();
      transaction.afterHandler();

      int callbackCount = callbackCount() + transaction.callbackCount();
      if (callbackCount > 0) {
        call.notePendingCallbacks(callbackCount);
      }
    } catch (Exception error) {
      // It takes precedence over whatever the handler has made of it.
      guard.throwImposed(call);
      throw error;
    } finally {
      leave();
    }
  }

  /** Reports whether the failed call with these entries may have committed rows. */
  void reportUnfenced(Call call, int first, int count) {
    if (!guard.isExposed() || Sql.isClosed(physical)) {
      return;
    }

    TransactionState state = physical.getTransactionState();
    if (state == TransactionState.IDLE) {
      call.noteUnfenced(first, count);
    } else if (state == TransactionState.OPEN && isInOtherTransaction()) {
      // An earlier message of a shared transaction may have begun it.
      call.noteUnfenced(0, first + count);
    }
  }

  private boolean isInOtherTransaction() {
    try (Statement statement = physical.createStatement();
        ResultSet rows = statement.executeQuery(SELECT_UNFENCED)) {
      return rows.next();
    } catch (SQLException lost) {
      return false;
    }
  }

  /**
   * Runs the callbacks before Rust learns of the commit, which keeps a partition's effects in
   * order.
   */
  void commit(Call call, Runnable onCommitted) throws Exception {
    try {
      transaction.commit(
          new Transaction.Commit() {
            @Override
            public void prepare() throws SQLException {
              guard.end();
              guard.throwImposed(call);
              // Saves a round trip. A transaction manager must send its own COMMIT.
              execute(
                  transaction instanceof JdbcTransaction ? call.sql() + "; COMMIT" : call.sql());
              isPrepared = true;
            }

            @Override
            public void committed() {
              isCommitted = isPrepared;
              if (isCommitted) {
                onCommitted.run();
                call.noteCallback();
              }
            }
          });
    } catch (Exception error) {
      if (!isCommitted) {
        throw error;
      }
      Log.LOGGER.error("a transaction has committed, but its cleanup failed", error);
    }

    if (!isCommitted) {
      throw new TenureException("the transaction manager has not committed the offset");
    }
    runCallbacks(call);
  }

  /** Whether {@link #chain} can replace {@link #commit}. */
  boolean canChain() {
    // The next transaction would lack the preamble, and keep a change that the pool undoes.
    return !hasPreamble && !guard.hasChangedConnection() && transaction.canChain();
  }

  /** Commits, and returns the attempt that the same script has begun. */
  Attempt chain(Call call) throws SQLException {
    guard.end();
    guard.throwImposed(call);

    boolean needsSavepoint = transaction.needsSavepoint();
    String script = withSavepoint(call.sql(), needsSavepoint);
    Link link = call.link();
    if (link == null) {
      Sql.begin(connection, script);
    } else {
      link.send(connection, physical, script);
    }

    transaction.chained();
    Attempt next = new Attempt(transaction, physical);
    next.isAtSavepoint = needsSavepoint;
    return next;
  }

  void rollBack() throws Exception {
    guard.end();
    if (!isCommitted) {
      transaction.rollback();
    }
  }

  private static String withSavepoint(String script, boolean isNeeded) {
    return isNeeded ? script + "; SAVEPOINT " + SAVEPOINT : script;
  }
}
