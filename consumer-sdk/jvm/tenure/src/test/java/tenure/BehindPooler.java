package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.postgresql.PGStatement;
import org.postgresql.jdbc.AutoSave;

/**
 * A handler runs its own statements behind PgBouncer in transaction mode.
 *
 * <p>Only {@code tests/jvm/pooler.rs} starts one, so the name does not end in {@code Test}.
 */
@Execution(ExecutionMode.SAME_THREAD)
class BehindPooler extends Fixture {
  private static final String INSERT = "INSERT INTO bills VALUES (?)";
  private static final int SESSION_COUNT = 3;

  /** A retry would hide them. */
  private final List<String> errors = new CopyOnWriteArrayList<>();

  @Test
  void driversDefaultsAreExact() throws Exception {
    leaveForeignStatements();

    billsExactly(service(this::insert));
  }

  @Test
  void autosaveIsExact() throws Exception {
    leaveForeignStatements();
    database.setAutosave(AutoSave.ALWAYS);
    database.setCleanupSavepoints(true);

    billsExactly(service(this::insert));
  }

  @Test
  void namesFromBeforeTheServiceAreForgotten() throws Exception {
    useEveryConnection();
    leaveForeignStatements();

    billsExactly(service(this::insert));
  }

  /** A transaction manager may have begun already, and commits with the driver's statement. */
  @Test
  void transactionOfAManagerIsExact() throws Exception {
    useEveryConnection();
    leaveForeignStatements();

    billsExactly(service(this::insert).transactions(this::managed));
  }

  @Test
  void statementWithItsOwnThresholdIsExact() throws Exception {
    leaveForeignStatements();
    Handler<Long> handler =
        (cents, tx) -> {
          try (PreparedStatement insert = tx.prepareStatement(INSERT)) {
            insert.unwrap(PGStatement.class).setPrepareThreshold(1);
            run(insert, cents.value());
          }
        };

    billsExactly(service(handler));
  }

  @Test
  void thresholdThatNamesEveryStatementIsRefused() {
    database.setPrepareThreshold(-1);

    assertContains(refusal(), "replace prepareThreshold=-1");
  }

  @Test
  void systemPropertyThatNamesEveryStatementIsRefused() {
    System.setProperty("org.postgresql.forceBinary", "true");
    try {
      assertContains(refusal(), "remove the system property org.postgresql.forceBinary");
    } finally {
      System.clearProperty("org.postgresql.forceBinary");
    }
  }

  private String refusal() {
    return assertThrows(TenureException.class, () -> drill(1).run(service(this::insert)))
        .getMessage();
  }

  private void billsExactly(Service service) {
    drill(LongStream.rangeClosed(1, 12).toArray())
        .expect("SELECT count(*), min(cents), sum(cents) FROM bills", "12|1|78")
        .run(service);

    assertEquals(List.of(), errors);
  }

  private void insert(Message<Long> cents, Connection tx) throws SQLException {
    try (PreparedStatement insert = tx.prepareStatement(INSERT)) {
      run(insert, cents.value());
    }
  }

  private void run(PreparedStatement insert, long cents) throws SQLException {
    try {
      insert.setLong(1, cents);
      insert.execute();
    } catch (SQLException error) {
      errors.add(error.getMessage());
      throw error;
    }
  }

  /** Makes the driver name the insert S_1, ROLLBACK S_2 and COMMIT S_3 on each connection. */
  private void useEveryConnection() throws SQLException {
    pool.setMaximumPoolSize(4);
    List<Connection> connections = new ArrayList<>();
    while (connections.size() < pool.getMaximumPoolSize()) {
      Connection connection = pool.getConnection();
      connections.add(connection);
      sql("DEALLOCATE ALL");

      connection.setAutoCommit(false);
      try (PreparedStatement insert = connection.prepareStatement(INSERT)) {
        for (int count = 0; count < 5; count++) {
          run(insert, 0);
        }
      }
      connection.rollback();
      execute(connection, "SELECT 1");
      connection.commit();
    }

    for (Connection connection : connections) {
      connection.close();
    }
  }

  /** Opens several sessions, in which the driver's first names belong to other statements. */
  private void leaveForeignStatements() throws SQLException {
    List<Connection> others = new ArrayList<>();
    while (others.size() < SESSION_COUNT) {
      Connection other = database.getConnection();
      others.add(other);
      execute(
          other,
          """
          BEGIN; DEALLOCATE ALL;
          PREPARE "S_1" (bigint) AS INSERT INTO bills VALUES (-$1);
          PREPARE "S_2" AS DELETE FROM bills WHERE false;
          PREPARE "S_3" AS DELETE FROM bills WHERE false
          """);
    }

    for (Connection other : others) {
      execute(other, "COMMIT");
      other.close();
    }
  }

  private Transaction managed() throws SQLException {
    Transaction inner = JdbcTransaction.begin(pool);
    execute(inner.connection(), "SET LOCAL application_name = 'manager'");

    return new Transaction() {
      @Override
      public Connection connection() {
        return inner.connection();
      }

      @Override
      public void commit(Commit commit) throws Exception {
        assertEquals(List.of(List.of("manager")), Sql.query(connection(), "SHOW application_name"));
        inner.commit(commit);
      }

      @Override
      public void rollback() throws Exception {
        inner.rollback();
      }
    };
  }
}
