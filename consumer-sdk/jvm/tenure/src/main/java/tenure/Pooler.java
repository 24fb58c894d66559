package tenure;

import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Collections;
import java.util.Map;
import java.util.WeakHashMap;
import org.postgresql.PGStatement;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.QueryExecutor;
import org.postgresql.core.TransactionState;
import org.postgresql.jdbc.PreferQueryMode;

/**
 * Keeps pgJDBC from running another client's statement behind a pooler such as PgBouncer.
 *
 * <p>The driver names its prepared statements {@code S_1}, {@code S_2} on every connection, and
 * that includes {@code COMMIT}. Clients that share a session therefore share these names.
 */
final class Pooler {
  /** Clears the session. When the driver sees the response, it also forgets its own names. */
  static final String FORGET_NAMES = "DEALLOCATE ALL";

  /** With this system property, the driver names every statement, whatever the threshold. */
  private static final String FORCE_BINARY = "org.postgresql.forceBinary";

  private static final String HAS_OTHER_NAME =
      "SELECT bool_and(name !~ '^S_') FROM pg_prepared_statements"
          + " WHERE statement = current_query()";

  private static final String DUPLICATE_STATEMENT = "42P05";
  private static final String NOT_IN_PREREQUISITE_STATE = "55000";

  /** Whether a connection shares its names. A pool's wrappers change, but the executor does not. */
  private static final Map<QueryExecutor, Boolean> SHARES_NAMES =
      Collections.synchronizedMap(new WeakHashMap<>());

  private Pooler() {}

  /**
   * Turns off named statements if the connection shares their names, and returns whether it does.
   *
   * <p>They remain off, because they are as unsafe for the pool's other users.
   */
  static boolean adapt(BaseConnection physical) throws SQLException {
    Boolean sharesNames = SHARES_NAMES.get(physical.getQueryExecutor());
    if (sharesNames == null) {
      sharesNames = usesNames(physical) && isPooled(physical) && !poolerRenames(physical);
      SHARES_NAMES.put(physical.getQueryExecutor(), sharesNames);
    }
    if (!sharesNames) {
      return false;
    }

    // Even the statements with which a pool sets up a connection have names then.
    if (physical.getPrepareThreshold() < 0) {
      throw refusal("replace prepareThreshold=-1 with prepareThreshold=0");
    }
    if (Boolean.getBoolean(FORCE_BINARY)) {
      throw refusal("remove the system property " + FORCE_BINARY);
    }

    // The threshold only prevents new names. The driver would still use those that it has.
    if (physical.getPrepareThreshold() != 0) {
      physical.setFlushCacheOnDeallocate(true);
      Sql.send(physical, FORGET_NAMES);
      physical.setPrepareThreshold(0);
    }
    return true;
  }

  private static SQLException refusal(String fix) {
    return new SQLException(
        "behind this pooler, a prepared statement can run in place of another one: " + fix,
        NOT_IN_PREREQUISITE_STATE);
  }

  private static boolean usesNames(BaseConnection physical) {
    return physical.getPreferQueryMode() != PreferQueryMode.SIMPLE
        && (physical.getPrepareThreshold() != 0 || Boolean.getBoolean(FORCE_BINARY));
  }

  /** A pooler invents the process ID that it reports at the login. */
  private static boolean isPooled(BaseConnection physical) throws SQLException {
    String reported = String.valueOf(physical.getBackendPID());
    return !reported.equals(Sql.send(physical, "SELECT pg_backend_pid()"));
  }

  /**
   * Whether the pooler keeps its clients' statements apart, as PgBouncer does with {@code
   * max_prepared_statements}. Clearing its sessions would only slow down its other clients.
   */
  private static boolean poolerRenames(BaseConnection physical) throws SQLException {
    boolean wasIdle = physical.getTransactionState() == TransactionState.IDLE;
    if (wasIdle) {
      Sql.send(physical, "BEGIN");
    }

    try {
      Sql.send(physical, "SAVEPOINT tenure_probe");
      boolean isRenamed = isProbeRenamed(physical);
      Sql.send(physical, "ROLLBACK TO SAVEPOINT tenure_probe");
      Sql.send(physical, "RELEASE tenure_probe");

      // Another client could run the probe in place of its own statement.
      if (!isRenamed) {
        Sql.send(physical, FORGET_NAMES);
      }
      return isRenamed;
    } finally {
      if (wasIdle && !physical.isClosed()) {
        Sql.send(physical, "ROLLBACK");
      }
    }
  }

  private static boolean isProbeRenamed(BaseConnection physical) throws SQLException {
    try (PreparedStatement probe = physical.prepareStatement(HAS_OTHER_NAME)) {
      probe.unwrap(PGStatement.class).setPrepareThreshold(1);
      try (ResultSet row = probe.executeQuery()) {
        return row.next() && row.getBoolean(1);
      }
    } catch (SQLException error) {
      // Another client has left a statement with the same name in this session.
      if (DUPLICATE_STATEMENT.equals(error.getSQLState())) {
        return false;
      }
      throw error;
    }
  }
}
