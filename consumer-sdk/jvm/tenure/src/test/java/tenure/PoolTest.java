package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.postgresql.PGConnection;
import org.postgresql.ds.PGSimpleDataSource;
import org.postgresql.jdbc.AutoSave;

/** The settings and the errors of the application's pool and driver keep their meaning. */
class PoolTest extends Fixture {
  @Test
  void directConnectionKeepsItsPreparedStatements() {
    Service service =
        service(
            (cents, tx) -> {
              try (PreparedStatement insert =
                  tx.prepareStatement(
                      "INSERT INTO bills SELECT 1 FROM pg_prepared_statements"
                          + " WHERE statement = current_query()")) {
                for (int count = 0; count < 5; count++) {
                  insert.execute();
                }
              }
            });

    drill(1).expect("SELECT DISTINCT cents FROM bills", "1").run(service);
  }

  @Test
  void unsupportedFeatureIsReportedInsteadOfAnOutage() throws Exception {
    List<Handler<Long>> handlers =
        List.of(
            (cents, tx) -> execute(tx, "SELECT count(*) FROM bills FOR UPDATE"),
            (cents, tx) -> assertThrows(SQLException.class, tx::createClob),
            (cents, tx) -> {
              assertThrows(SQLException.class, tx::createClob);
              assertThrows(SQLException.class, () -> bill(cents, tx));
              throw new Reject("cannot bill");
            });

    for (Handler<Long> handler : handlers) {
      String report = failureOf(service(handler));

      assertContains(report, "(0A000)");
      assertFalse(report.contains("08006"), report);
    }
    assertEquals("", sql(LETTERS));
  }

  @Test
  void initSqlOfAPoolWithoutAutocommitSurvivesRollbacks() {
    pool.setAutoCommit(false);
    pool.setConnectionInitSql("SET TIME ZONE 'Asia/Tokyo'");
    Set<String> zones = ConcurrentHashMap.newKeySet();

    drill(1, 2).run(service((cents, tx) -> zones.add(Sql.query(tx, "SHOW TimeZone").toString())));

    assertEquals(Set.of("[[Asia/Tokyo]]"), zones);
  }

  /** Older drivers put a savepoint before any SET TRANSACTION, and newer ones after a comment. */
  @Test
  void autosaveAppliesOnlyToTheHandlersStatements() {
    database.setAutosave(AutoSave.ALWAYS);
    pool.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
    Handler<Long> handler =
        (cents, tx) -> {
          assertEquals(AutoSave.ALWAYS, tx.unwrap(PGConnection.class).getAutosave());
          bill(cents, tx);
        };

    drill(1)
        .expect(BILLS, "1")
        .run(serviceOn((DataSource) tracing(DataSource.class, pool)).on(name, Long.class, handler));
  }

  /** HikariCP marks a connection in the same way when it reaches its maxLifetime. */
  @Test
  void reservedConnectionIsRetiredLikeTheOthers() throws Exception {
    Broker.create(name, "1");
    service(Fixture::bill).start();
    reaches(BILLS, "1");
    String now = sql("SELECT now()");

    pool.getHikariPoolMXBean().softEvictConnections();

    reaches(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()"
            + " AND backend_start < '%s'".formatted(now),
        "0");
    Broker.send(name, "2");
    reaches(BILLS, "1 2");
  }

  @Test
  void twentyServicesShareHalfOfThePoolAndABlockedOneLeavesAConnection() throws Exception {
    Broker.create(name);
    List<Service> others = new ArrayList<>();
    Service blocked = service().set("one-at-a-time", "off");
    for (int number = 0; number < 4; number++) {
      Broker.create(name + "_" + number, "1");
      blocked.on(
          name + "_" + number,
          Long.class,
          (cents, tx) -> execute(tx, "SELECT pg_advisory_xact_lock_shared(1)"));
    }

    try (Connection gate = database.getConnection()) {
      execute(gate, "SELECT pg_advisory_lock(1)");
      for (int number = 1; number < 20; number++) {
        Service other = new Service(name + "_" + number, pool).set("lease-ttl", "2m");
        other.set("reset-policy", "earliest");
        others.add(other.on(name, Long.class, Fixture::bill).start());
      }
      blocked.start();
      reaches(
          "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()"
              + " AND wait_event = 'advisory'",
          "3");

      Broker.send(name, "1");
      reaches("SELECT count(*) FROM bills", "19");
      eventually(pool.getHikariPoolMXBean()::getActiveConnections, 4);
    } finally {
      others.parallelStream().forEach(Service::close);
    }

    blocked.close();
    eventually(pool.getHikariPoolMXBean()::getActiveConnections, 0);
  }

  /** A busy machine can delay the exchange beyond any threshold. */
  @Test
  @Tag("full")
  void reservedConnectionIsNotReportedAsALeak() throws Exception {
    pool.setLeakDetectionThreshold(2000);
    Broker.create(name, "1");
    service(Fixture::bill).start();
    reaches(BILLS, "1");

    Thread.sleep(6000);

    assertEquals("", Output.linesWith("leak detection triggered"));
  }

  @Test
  void refusedLoginIsReportedAlthoughThePoolWaitsLongerThanTheService() throws Exception {
    sql("CREATE ROLE " + name + " LOGIN SUPERUSER");
    PGSimpleDataSource asRole = new PGSimpleDataSource();
    asRole.setUrl(database.getUrl());
    asRole.setUser(name);
    pool.setDataSource(asRole);
    // The service waits for 16 s.
    pool.setConnectionTimeout(17_000);
    Broker.create(name, "1");
    service(Fixture::bill).start();
    reaches(BILLS, "1");

    sql("ALTER ROLE " + name + " NOLOGIN");
    sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + name + "'");
    Broker.send(name, "2");

    eventually(() -> Output.linesWith(name).contains("login failed"), true);
    assertContains(Output.linesWith(name), "is not permitted to log in (28000)");
    sql("ALTER ROLE " + name + " LOGIN");
    reaches(BILLS, "1 2");
  }

  /** Puts a comment before each plain statement, as tracing libraries do. */
  private static Object tracing(Class<?> type, Object target) {
    return Proxy.newProxyInstance(
        PoolTest.class.getClassLoader(),
        new Class<?>[] {type},
        (proxy, method, arguments) -> {
          if (method.getName().equals("execute")) {
            arguments[0] = "/* trace */ " + arguments[0];
          }

          try {
            Object result = method.invoke(target, arguments);
            Class<?> returned = method.getReturnType();
            return returned == Connection.class || returned == Statement.class
                ? tracing(returned, result)
                : result;
          } catch (InvocationTargetException failed) {
            throw failed.getCause();
          }
        });
  }
}
