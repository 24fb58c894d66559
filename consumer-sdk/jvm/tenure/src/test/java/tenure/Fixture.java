package tenure;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.postgresql.ds.PGSimpleDataSource;

/**
 * Gives each test a group, and a database with the table {@code bills}.
 *
 * <p>{@code tests/run jvm} starts the servers, and names them in the environment.
 */
abstract class Fixture {
  static final Duration TIMEOUT = Duration.ofSeconds(Long.getLong("tenure.test.timeout", 120));
  static final String BILLS = "SELECT cents FROM bills ORDER BY 1";
  static final String LETTERS = "SELECT reason FROM tenure_dead_letter ORDER BY 1";

  /** The name of the group, the topic and the database. */
  final String name = "t_" + UUID.randomUUID().toString().replace("-", "");

  final PGSimpleDataSource database = connectTo(name);
  final HikariDataSource pool = new HikariDataSource();
  private final List<Service> services = new CopyOnWriteArrayList<>();

  @BeforeEach
  void createDatabase() throws SQLException {
    Output.capture();
    try (Connection server = connectTo("postgres").getConnection()) {
      execute(server, "CREATE DATABASE " + name);
    }
    sql("CREATE TABLE bills (cents bigint)");

    pool.setDataSource(database);
    pool.setMaximumPoolSize(10);
    pool.setMinimumIdle(0);
  }

  @AfterEach
  void close() {
    services.forEach(Service::close);
    pool.close();
  }

  /** Returns a service without handlers, whose transactions survive a busy machine. */
  Service service() {
    return serviceOn(pool);
  }

  Service serviceOn(DataSource source) {
    Service service =
        new Service(name, source).set("idle-in-transaction-timeout", "60s").set("lease-ttl", "2m");
    services.add(service);
    return service;
  }

  /** Returns a service that calls {@code handler} for each amount. */
  Service service(Handler<Long> handler) {
    return service().on(name, Long.class, handler);
  }

  /** Returns a drill of these amounts. */
  Drill drill(long... amounts) {
    Drill drill = new Drill();
    for (long cents : amounts) {
      drill.send(name, "key", cents);
    }
    return drill;
  }

  /** Returns the report of a drill that must fail. */
  String failureOf(Service service) {
    return assertThrows(AssertionError.class, () -> drill(1).run(service)).getMessage();
  }

  /** Returns the rows separated by spaces, and their columns by {@code |}. */
  String sql(String script) throws SQLException {
    try (Connection connection = database.getConnection()) {
      return Sql.query(connection, script).stream()
          .map(row -> String.join("|", row))
          .collect(Collectors.joining(" "));
    }
  }

  void reaches(String query, String rows) throws Exception {
    eventually(() -> sql(query), rows);
  }

  static void bill(Message<Long> cents, Connection tx) throws SQLException {
    execute(tx, "INSERT INTO bills VALUES (" + cents.value() + ")");
  }

  static void execute(Connection connection, String sql) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      statement.execute(sql);
    }
  }

  static <T> void eventually(Callable<T> read, T expected) throws Exception {
    long deadline = System.nanoTime() + TIMEOUT.toNanos();
    for (T found = read.call(); !expected.equals(found); found = read.call()) {
      if (System.nanoTime() - deadline > 0) {
        fail("expected " + expected + ", but the last value was " + found);
      }
      Thread.sleep(100);
    }
  }

  static void assertContains(String text, String... parts) {
    for (String part : parts) {
      assertTrue(text.contains(part), () -> "expected '" + part + "' in: " + text);
    }
  }

  static String variable(String name) {
    return Objects.requireNonNull(System.getenv(name), name + " is not set: use tests/run jvm");
  }

  private static PGSimpleDataSource connectTo(String name) {
    PGSimpleDataSource source = new PGSimpleDataSource();
    source.setUrl(variable("JDBC_URL"));
    source.setDatabaseName(name);
    return source;
  }
}
