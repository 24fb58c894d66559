package tenure.spring.internal.transaction;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;

/**
 * Commits the {@code connectionInitSql} of a pool without autocommit. HikariCP leaves it in an open
 * transaction, so the rollback of an attempt would undo it.
 *
 * <p>This must precede the transaction manager's own statements, such as a {@code SET LOCAL}.
 */
final class InitSql {
  private static final ThreadLocal<Boolean> IS_BEGINNING = ThreadLocal.withInitial(() -> false);

  private InitSql() {}

  /** Makes {@link #commit} apply to the connection that {@code begin} borrows. */
  static <T> T commitWhile(Supplier<T> begin) {
    IS_BEGINNING.set(true);
    try {
      return begin.get();
    } finally {
      IS_BEGINNING.remove();
    }
  }

  static void commit(@Nullable Connection borrowed) throws SQLException {
    if (borrowed == null || !IS_BEGINNING.get()) {
      return;
    }

    // A DataSource that wraps this one may run statements for the transaction too.
    IS_BEGINNING.set(false);
    try {
      if (!borrowed.getAutoCommit() && borrowed.isWrapperFor(BaseConnection.class)) {
        var physical = borrowed.unwrap(BaseConnection.class);
        if (physical.getTransactionState() != TransactionState.IDLE) {
          // The driver's commit() could use a named statement, which a pooler may not support.
          physical.execSQLUpdate("COMMIT");
        }
      }
    } catch (SQLException error) {
      borrowed.close();
      throw error;
    }
  }
}
