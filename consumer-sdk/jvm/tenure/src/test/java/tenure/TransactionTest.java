package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.postgresql.jdbc.AutoSave;
import org.postgresql.jdbc.PreferQueryMode;

/** A handler's writes commit with the offset, or not at all. */
class TransactionTest extends Fixture {
  private static final String INSERT = "INSERT INTO bills VALUES (1)";

  @Test
  void handlerCannotEndItsTransaction() throws Exception {
    List<Handler<Long>> endings =
        List.of(
            (cents, tx) -> tx.commit(),
            (cents, tx) -> tx.rollback(),
            (cents, tx) -> tx.setAutoCommit(true),
            (cents, tx) -> tx.createStatement().getConnection().commit(),
            (cents, tx) -> tx.unwrap(Connection.class).commit(),
            (cents, tx) -> execute(tx, "ROLLBACK"));

    for (Handler<Long> ending : endings) {
      Service service =
          service(
              (cents, tx) -> {
                bill(cents, tx);
                ending.handle(cents, tx);
                bill(cents, tx);
              });

      assertContains(failureOf(service), "a handler must not end its transaction");
      assertEquals("", sql(BILLS));
    }
  }

  @Test
  void commitInSqlStoresNothing() throws Exception {
    failureOf(service((cents, tx) -> execute(tx, "INSERT INTO bills VALUES (1); COMMIT")));

    assertEquals("", sql(BILLS));
  }

  @Test
  void scriptThatContinuesAfterARollbackIsRefused() throws Exception {
    assertStoresNothing((cents, tx) -> execute(tx, "ROLLBACK; " + INSERT));
    assertStoresNothing((cents, tx) -> tx.prepareStatement("-- a\rABORT; " + INSERT).execute());
  }

  @Test
  void chainedRollbackIsRefused() throws Exception {
    assertStoresNothing(
        (cents, tx) -> {
          execute(tx, "ROLLBACK AND CHAIN");
          execute(tx, INSERT + "; COMMIT");
        });
  }

  @Test
  void rollbackInABatchIsRefused() throws Exception {
    assertStoresNothing(
        (cents, tx) -> {
          Statement batch = tx.createStatement();
          batch.addBatch("ROLLBACK");
          batch.addBatch(INSERT);
          batch.executeBatch();
        });
  }

  @Test
  void commitIsRefusedWithoutTheServersGuard() throws Exception {
    assertStoresNothing(
        (cents, tx) -> {
          execute(tx, INSERT + "; SET CONSTRAINTS ALL IMMEDIATE; CLOSE ALL");
          execute(tx, "END");
        });
  }

  @Test
  void ignoredRefusalFailsTheAttempt() throws Exception {
    assertStoresNothing(
        (cents, tx) -> {
          bill(cents, tx);
          assertThrows(SQLException.class, () -> execute(tx, "ROLLBACK AND CHAIN"));
        });
  }

  @Test
  void rollbackBehindABackslashOfANonstandardStringIsReported() throws Exception {
    Service service =
        service(
            (cents, tx) -> {
              execute(tx, "SET standard_conforming_strings = off");
              execute(tx, "SELECT '\\''; ROLLBACK; " + INSERT);
            });

    failureOf(service);

    assertContains(Output.linesWith(name), "may have committed outside the fence");
  }

  @Test
  void wordsThatEndNoTransactionAreAccepted() {
    String script = "SAVEPOINT a; " + INSERT + "; ROLLBACK WORK TO a; SELECT '; abort'; " + INSERT;

    drill(1).expect(BILLS, "1").run(service((cents, tx) -> execute(tx, script)));
  }

  @Test
  void closeIsIgnoredAndSavepointsWork() {
    Service service =
        service(
            (cents, tx) -> {
              tx.close();
              Savepoint start = tx.setSavepoint();
              bill(cents, tx);
              tx.rollback(start);
              bill(cents, tx);
            });

    drill(1, 2).expect(BILLS, "1\n2").run(service);
  }

  @Test
  void connectionRefusesWritesAfterTheCommit() {
    List<String> errors = new CopyOnWriteArrayList<>();
    Service service =
        service(
            (cents, tx) -> {
              PreparedStatement kept = tx.prepareStatement("INSERT INTO bills VALUES (1)");
              kept.execute();
              Service.afterCommit(
                  () -> errors.add(assertThrows(SQLException.class, kept::execute).getMessage()));
            });

    drill(1).expect(BILLS, "1").run(service);

    assertEquals(1, errors.size());
    assertContains(errors.get(0), "the handler's transaction has ended");
  }

  @Test
  void anotherThreadMayUseTheHandlersConnection() {
    Service service = service((cents, tx) -> onAnotherThread(() -> bill(cents, tx)));

    drill(1).expect(BILLS, "1").run(service);
  }

  @Test
  void writeOnAnotherConnectionRepeatsUntilTheTableHasTheGuard() throws Exception {
    Handler<Long> unfenced =
        (cents, tx) ->
            onAnotherThread(
                () -> {
                  try (Connection other = pool.getConnection()) {
                    bill(cents, other);
                  }
                });

    assertThrows(AssertionError.class, () -> drill(1).expect(BILLS, "1").run(service(unfenced)));
    assertEquals("1 1", sql(BILLS));

    sql("DELETE FROM bills; " + variable("GUARD_SQL"));
    assertContains(failureOf(service(unfenced)), "TN001");
    drill(2).expect(BILLS, "2").run(service(Fixture::bill));
  }

  /** pgJDBC's {@code commit()} of a failed transaction rolls back, and may return normally. */
  @Test
  void errorThatATransactionManagerSwallowsFailsTheCommit() throws Exception {
    AtomicInteger callbacks = new AtomicInteger();
    Service service =
        service(
                (cents, tx) -> {
                  bill(cents, tx);
                  Service.afterCommit(callbacks::incrementAndGet);
                })
            .transactions(() -> swallowingAnError(JdbcTransaction.begin(pool)));

    assertContains(failureOf(service), "25P02");
    assertEquals("", sql(BILLS));
    assertEquals(0, callbacks.get());
  }

  @Test
  void rejectionWithoutACauseIsRetriedAfterALostConnection() throws Exception {
    Broker.create(name, "1");
    AtomicInteger calls = new AtomicInteger();

    service(
            (cents, tx) -> {
              try {
                if (calls.incrementAndGet() <= 2) {
                  execute(tx, "SELECT pg_terminate_backend(pg_backend_pid())");
                }
                bill(cents, tx);
              } catch (SQLException hidden) {
                throw new Reject("cannot bill");
              }
            })
        .start();

    reaches("SELECT cents::text FROM bills UNION ALL " + LETTERS, "1");
  }

  @Test
  void wrappedErrorOfABatchIsReportedWithoutItsValues() throws Exception {
    sql("CREATE TABLE cards (number text CHECK (length(number) = 16))");
    Service service =
        service(
            (cents, tx) -> {
              try (PreparedStatement insert = tx.prepareStatement("INSERT INTO cards VALUES (?)")) {
                insert.setString(1, "4111-secret");
                insert.addBatch();
                insert.executeBatch();
              } catch (SQLException error) {
                assertContains(error.getMessage(), "4111-secret");
                throw new IllegalStateException(error);
              }
            });

    String report = failureOf(service);

    assertContains(report, "violates check constraint", "(23514)");
    assertFalse(report.contains("4111-secret"), report);
  }

  @Test
  void outageInASuppressedExceptionMakesNoDeadLetter() throws Exception {
    Service service =
        service(
            (cents, tx) -> {
              Reject rejection = new Reject("cannot bill");
              rejection.addSuppressed(
                  assertThrows(SQLException.class, () -> execute(tx, "DELETE FROM missing")));
              throw rejection;
            });

    assertContains(failureOf(service), "42P01");
    assertEquals("", sql(LETTERS));
  }

  @Test
  void optionsOfTheDriverAndThePoolKeepTheFence() throws Exception {
    database.setAutosave(AutoSave.ALWAYS);
    database.setPreferQueryMode(PreferQueryMode.SIMPLE);
    pool.setAutoCommit(false);
    pool.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
    Service service =
        service(
            (cents, tx) -> {
              assertEquals(Connection.TRANSACTION_REPEATABLE_READ, tx.getTransactionIsolation());
              bill(cents, tx);
              if (cents.value() < 0) {
                throw new Reject("what? {fn now()}");
              }
            });

    drill(1, -2).expect(BILLS, "1").expect(LETTERS, "what? {fn now()}").run(service);
  }

  private void assertStoresNothing(Handler<Long> handler) throws SQLException {
    String report = failureOf(service(handler));

    assertEquals("", sql(BILLS));
    assertContains(report, "a handler must not end its transaction");
  }

  private interface Work {
    void run() throws Exception;
  }

  private static void onAnotherThread(Work work) throws Exception {
    FutureTask<Void> task =
        new FutureTask<>(
            () -> {
              work.run();
              return null;
            });
    new Thread(task).start();
    task.get();
  }

  private static Transaction swallowingAnError(Transaction inner) {
    return new Transaction() {
      @Override
      public Connection connection() {
        return inner.connection();
      }

      @Override
      public void commit(Commit commit) throws Exception {
        assertThrows(SQLException.class, () -> execute(connection(), "SELECT 1 / 0"));
        inner.commit(commit);
      }

      @Override
      public void rollback() throws Exception {
        inner.rollback();
      }
    };
  }
}
