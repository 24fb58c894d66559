package tenure;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;

/**
 * Stands between handlers and their connection during one transaction, and sees the errors of their
 * statements.
 */
final class Guard {
  private static final String INVALID_TERMINATION = "2D000";
  private static final String NOT_SUPPORTED = "0A000";

  /** The types that can reach the database or the connection. */
  private static final Set<Class<?>> WRAPPED =
      Set.of(
          Statement.class,
          PreparedStatement.class,
          CallableStatement.class,
          ResultSet.class,
          DatabaseMetaData.class);

  /** The methods that work after the transaction. */
  private static final Set<String> HARMLESS =
      Set.of("close", "isClosed", "toString", "getAutoCommit", "getWarnings", "clearWarnings");

  /** The methods whose first argument can be a statement. */
  private static final Set<String> SENDING =
      Set.of(
          "prepareStatement",
          "prepareCall",
          "execute",
          "executeQuery",
          "executeUpdate",
          "executeLargeUpdate",
          "addBatch");

  private final BaseConnection physical;
  private final Connection pooled;
  private final Connection guarded;

  /** For each SQLSTATE, the first error. */
  private final Map<String, SQLException> errors = new ConcurrentHashMap<>();

  private volatile @Nullable SQLException lastError;
  private volatile @Nullable String refusedLock;
  private volatile boolean hasEnded;
  private volatile boolean hasRefusedEnd;
  private volatile boolean isUsed;
  private volatile boolean isExposed;
  private volatile boolean hasChangedConnection;

  Guard(Connection connection, BaseConnection physical) throws SQLException {
    this.physical = physical;
    if (connection.getAutoCommit()) {
      throw new TenureException("the transaction's connection is in autocommit mode");
    }

    pooled = connection;
    guarded = (Connection) wrap(Connection.class, connection, null);
  }

  Connection connection() {
    return guarded;
  }

  /** Returns the error of the last statement that failed for a reason of its own. */
  @Nullable SQLException lastError() {
    return lastError;
  }

  /** Whether a handler has set a property of the connection, such as its network timeout. */
  boolean hasChangedConnection() {
    return hasChangedConnection;
  }

  /** Whether a handler has called a method that could reach the database. */
  boolean isUsed() {
    return isUsed;
  }

  /** Whether a handler may have sent a statement after a rollback, unseen by this guard. */
  boolean isExposed() {
    return isExposed;
  }

  void end() {
    hasEnded = true;
  }

  /** Also fails after a {@code ROLLBACK}, where the next statement would run without the fence. */
  void checkOpen() throws SQLException {
    if (hasEnded) {
      throw new SQLException(
          "the handler's transaction has ended: wait for every thread that uses it, and do not keep"
              + " it",
          INVALID_TERMINATION);
    }
    if (refusedLock != null) {
      throw new SQLException(refusedLock, NOT_SUPPORTED);
    }
    if (hasRefusedEnd
        || (physical.getTransactionState() == TransactionState.IDLE && !physical.isClosed())) {
      throw endedByHandler();
    }
  }

  /** Throws an error that a handler must not swallow, such as a deadlock. */
  void throwImposed(Call call) throws SQLException {
    for (Map.Entry<String, SQLException> each : errors.entrySet()) {
      if (call.isImposed(each.getKey())) {
        throw each.getValue();
      }
    }

    // The pool has closed the connection because of this error. Later errors do not mention it.
    SQLException unsupported = errors.get(Failure.FEATURE_NOT_SUPPORTED);
    if (unsupported != null && pooled.isClosed()) {
      throw unsupported;
    }
  }

  /** {@code creator} is the proxy whose method has returned {@code target}. */
  private Object wrap(Class<?> type, Object target, @Nullable Object creator) {
    InvocationHandler handler =
        (proxy, method, arguments) -> {
          // Hibernate casts the statement of generated keys to the type that it has prepared.
          if (creator instanceof Statement && method.getName().equals("getStatement")) {
            return creator;
          }
          return invoke(proxy, target, method, arguments == null ? new Object[0] : arguments);
        };
    return Proxy.newProxyInstance(Guard.class.getClassLoader(), new Class<?>[] {type}, handler);
  }

  private @Nullable Object invoke(Object proxy, Object target, Method method, Object[] arguments)
      throws Throwable {
    String name = method.getName();
    if (name.equals("equals")) {
      return proxy == arguments[0];
    }
    if (name.equals("hashCode")) {
      return System.identityHashCode(proxy);
    }
    if (name.equals("getConnection")) {
      return guarded;
    }
    if (name.equals("unwrap") && ((Class<?>) arguments[0]).isInstance(proxy)) {
      return proxy;
    }

    if (proxy == guarded && name.equals("close")) {
      return null;
    }
    if (proxy == guarded && endsTransaction(name, arguments)) {
      // A handler that ignores this error must not commit what it meant to undo.
      if (name.equals("rollback")) {
        hasRefusedEnd = true;
      }
      throw endedByHandler();
    }
    if (!HARMLESS.contains(name)) {
      checkOpen();
      isUsed = true;
    }
    if (proxy == guarded && name.startsWith("set") && !name.equals("setSavepoint")) {
      hasChangedConnection = true;
    }
    if (SENDING.contains(name) && arguments.length > 0 && arguments[0] instanceof String sql) {
      checkScript(sql, name.equals("addBatch"));
    }
    if (name.equals("unwrap")) {
      isExposed = true;
    }

    Object result = watch(target, method, arguments);
    return result != null && WRAPPED.contains(method.getReturnType())
        ? wrap(method.getReturnType(), result, proxy)
        : result;
  }

  private @Nullable Object watch(Object target, Method method, Object[] arguments)
      throws Throwable {
    try {
      return method.invoke(target, arguments);
    } catch (InvocationTargetException failed) {
      if (failed.getCause() instanceof SQLException error && error.getSQLState() != null) {
        if (!error.getSQLState().equals(Failure.IN_FAILED_TRANSACTION)) {
          lastError = error;
        }
        errors.putIfAbsent(error.getSQLState(), error);
      }
      throw Objects.requireNonNull(failed.getCause());
    }
  }

  /** Refuses a script that commits, or after whose rollback a statement could run unchecked. */
  private void checkScript(String sql, boolean isInBatch) throws SQLException {
    WireReader ending = Native.call(Native.Operation.SCAN_SCRIPT, 0, new WireWriter().text(sql));

    // The attempt fails even if an error handler passes the record.
    String refusal = ending.optionalText();
    if (refusal != null) {
      refusedLock = refusal;
      throw new SQLException(refusal, NOT_SUPPORTED);
    }

    // Without this default, a backslash can hide the end of a string from the scanner.
    if (!physical.getStandardConformingStrings() && sql.contains("\\'")) {
      isExposed = true;
    }

    if (!ending.hasMore()) {
      return;
    }

    // After a plain rollback, checkOpen refuses the next statement, unless it is in the same batch.
    boolean isPlainRollback = ending.flag();
    if (!isPlainRollback || isInBatch) {
      hasRefusedEnd = true;
      throw endedByHandler();
    }
  }

  private static boolean endsTransaction(String name, Object[] arguments) {
    return name.equals("commit")
        || (name.equals("rollback") && arguments.length == 0)
        || (name.equals("setAutoCommit") && (Boolean) arguments[0]);
  }

  private static SQLException endedByHandler() {
    return new SQLException(
        "a handler must not end its transaction: remove its commit, rollback or autocommit",
        INVALID_TERMINATION);
  }
}
