package tenure;

import java.nio.file.Path;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/** The description of a service, as {@code plan.rs} reads it. */
final class Plan {
  final String group;
  private final @Nullable DataSource dataSource;
  final Map<String, String> settings = new LinkedHashMap<>();
  final Map<String, String> kafka = new LinkedHashMap<>();
  final List<String> schema = new ArrayList<>();
  final List<Route> routes = new ArrayList<>();
  final Set<String> outputs = new TreeSet<>();
  final List<Map.Entry<Integer, List<String>>> limits = new ArrayList<>();
  Transactions transactions;
  ThreadFactory threads = Plan::daemon;
  boolean waitsForServers;
  @Nullable List<String> awaitedTopics;

  Plan(String group, @Nullable DataSource dataSource) {
    this.group = group;
    this.dataSource = dataSource;
    transactions = () -> JdbcTransaction.begin(dataSource());
  }

  boolean hasDatabase() {
    return dataSource != null;
  }

  DataSource dataSource() {
    return Objects.requireNonNull(dataSource, "Rust runs no SQL without a database");
  }

  /**
   * Returns the request that starts {@code task}, to which the caller adds the task's arguments.
   */
  WireWriter request(String task) {
    if (routes.isEmpty()) {
      throw new TenureException("the service has no handler: add one with on()");
    }

    return new WireWriter()
        .integer(Log.level())
        .text(group)
        .pairs(settings.entrySet())
        .pairs(kafka.entrySet())
        .integer(hasDatabase() ? (int) poolSetting("getMaximumPoolSize") : -1)
        .list(schema, WireWriter::text)
        .list(routes, (out, route) -> route.write(out))
        .list(outputs, WireWriter::text)
        .list(
            limits,
            (out, limit) -> out.integer(limit.getKey()).list(limit.getValue(), WireWriter::text))
        .text(task);
  }

  WireWriter runRequest() {
    WireWriter request = request("run").flag(waitsForServers).flag(awaitedTopics != null);
    return awaitedTopics == null ? request : request.list(awaitedTopics, WireWriter::text);
  }

  Thread newThread(Runnable work) {
    return Objects.requireNonNull(
        threads.newThread(work), "the thread factory has refused a thread");
  }

  /** Returns the value of a setting or a Kafka property as Rust parses it. */
  static String text(String name, Object value) {
    if (value instanceof Duration duration) {
      return TimeUnit.MICROSECONDS.convert(duration) + "us";
    }
    if (value instanceof Class<?> type) {
      return type.getName();
    }
    if (value instanceof Collection<?> items) {
      return items.stream().map(item -> text(name, item)).collect(Collectors.joining(","));
    }
    if (value instanceof CharSequence
        || value instanceof Number
        || value instanceof Boolean
        || value instanceof Path
        || value instanceof Enum) {
      return value.toString();
    }
    throw new IllegalArgumentException(
        name
            + " must be text, a number, a Boolean, a duration, a path or a collection, not "
            + (value == null ? null : value.getClass().getName()));
  }

  static Thread daemon(Runnable work) {
    Thread thread = new Thread(work, "tenure-lane");
    thread.setDaemon(true);
    return thread;
  }

  /** Returns a setting of a HikariCP pool, or -1. JDBC has no methods for them. */
  long poolSetting(String getter) {
    try {
      return ((Number) askHikari(getter)).longValue();
    } catch (ReflectiveOperationException | SQLException | RuntimeException otherPool) {
      return -1;
    }
  }

  /** Makes a HikariCP pool close its idle connections now, and the others when they return. */
  void renewPool() {
    try {
      Object pool = askHikari("getHikariPoolMXBean");
      hikariClass("HikariPoolMXBean").getMethod("softEvictConnections").invoke(pool);
    } catch (ReflectiveOperationException | SQLException | RuntimeException otherPool) {
      Log.LOGGER.debug("cannot replace the connections of the pool", otherPool);
    }
  }

  private Object askHikari(String getter) throws ReflectiveOperationException, SQLException {
    Class<?> type = hikariClass("HikariDataSource");
    return type.getMethod(getter).invoke(dataSource().unwrap(type));
  }

  private Class<?> hikariClass(String name) throws ClassNotFoundException {
    ClassLoader loader = dataSource().getClass().getClassLoader();
    return Class.forName("com.zaxxer.hikari." + name, false, loader);
  }
}
