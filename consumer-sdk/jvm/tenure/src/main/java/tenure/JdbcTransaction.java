package tenure;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;

/** A transaction on a connection that is borrowed from a {@code DataSource}. */
final class JdbcTransaction implements Transaction {
  private final Connection connection;
  private final boolean hadAutoCommit;

  private JdbcTransaction(Connection connection) throws SQLException {
    this.connection = connection;
    hadAutoCommit = connection.getAutoCommit();
    connection.setAutoCommit(false);

    // Without autocommit, HikariCP leaves its connectionInitSql open, and a rollback would undo it.
    // The driver's commit() could use a named statement, before Pooler has seen the connection.
    BaseConnection physical = Sql.physical(connection);
    if (!hadAutoCommit && physical.getTransactionState() != TransactionState.IDLE) {
      Sql.send(physical, "COMMIT");
    }
  }

  static JdbcTransaction begin(DataSource dataSource) throws SQLException {
    Connection connection = dataSource.getConnection();
    try {
      return new JdbcTransaction(connection);
    } catch (Throwable error) {
      connection.close();
      throw error;
    }
  }

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public boolean canChain() {
    return true;
  }

  @Override
  public void commit(Commit commit) throws SQLException {
    commit.prepare();
    connection.commit();
    commit.committed();

    try (connection) {
      connection.setAutoCommit(hadAutoCommit);
    }
  }

  @Override
  public void rollback() throws SQLException {
    // Enabling autocommit commits, so it must not follow a failed rollback.
    try (connection) {
      connection.rollback();
      connection.setAutoCommit(hadAutoCommit);
    }
  }
}
