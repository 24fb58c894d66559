package tenure.contract;

import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.postgresql.ds.PGSimpleDataSource;
import tenure.Decoder;
import tenure.Handler;
import tenure.Message;
import tenure.Prepared;
import tenure.RawRecord;
import tenure.RetryReport;
import tenure.Service;
import tenure.Topic;

/** The service of {@code tests/service/workers/contract} in Java. */
public final class Worker {
  /** The service takes half. */
  private static final int POOL_SIZE = 32;

  private final Driver driver;
  private final DataSource database;
  private final DataSource pool;
  private final Interpreter interpreter;
  private final boolean hasDatabase;
  private volatile boolean hasRun;

  private Worker(Driver driver, DataSource database, boolean isRetry, boolean hasDatabase) {
    this.hasDatabase = hasDatabase;
    this.driver = driver;
    this.database = database;
    pool = pool(database);
    interpreter = new Interpreter(isRetry);
  }

  /** Runs the service. If the last argument is {@code retry}, retries its dead letters instead. */
  public static void run(Driver driver, String[] arguments) throws Exception {
    boolean isRetry = List.of(arguments).contains("retry");
    DataSource database = database(URI.create(variable("DATABASE_URL")));
    boolean hasDatabase = Stream.of(arguments).noneMatch(name -> name.endsWith("_no_database"));
    Worker worker = new Worker(driver, database, isRetry, hasDatabase);
    Service service = driver.service(worker, variable("GROUP"), worker.pool);

    if (isRetry) {
      RetryReport report = service.retryDeadLetters();
      System.out.println("retried " + report.handled() + ", failed " + report.failed().size());
    } else {
      // The tests expect the exit code 0 after SIGTERM, for which the JVM reports 143.
      Runtime.getRuntime()
          .addShutdownHook(
              new Thread(
                  () -> {
                    service.close();
                    Runtime.getRuntime()
                        .halt(service.failure().isPresent() || !worker.hasRun ? 1 : 0);
                  }));
      service.start();
      worker.hasRun = true;
    }
  }

  /** Whether the service fences the database. Otherwise that stands for any other system. */
  public boolean hasDatabase() {
    return hasDatabase;
  }

  /** Adds a plain handler for each topic. */
  public Service subscribe(Service service) {
    for (String topic : variable("TOPICS").split(",", -1)) {
      addHandler(service, topic);
    }
    return service;
  }

  static String variable(String name) {
    return Objects.requireNonNull(System.getenv(name), name);
  }

  private void addHandler(Service service, String name) {
    Decoder<Script> json = Decoder.json(Script.class);
    Topic<Script> topic = Topic.of(name, record -> outside(json.decode(record), "decoder"));

    String keyCount = System.getenv("CONTRACT_PARALLEL_KEYS");
    if (keyCount != null) {
      topic = topic.parallelKeys(Integer.parseInt(keyCount));
    }

    String concurrency = System.getenv("STEPS");
    if (concurrency == null) {
      register(service, topic, script -> script);
    } else {
      register(
          service,
          topic.before(
              message -> outside(message.value(), "before"), Integer.parseInt(concurrency)),
          Prepared::value);
    }
  }

  private <T> void register(Service service, Topic<T> topic, Function<T, Script> script) {
    Handler<T> handler =
        (message, tx) -> handle(script.apply(message.value()), message.record(), tx);
    if (System.getenv("BATCHES") == null) {
      service.on(topic, handler);
      return;
    }

    service.onBatch(
        topic,
        (batch, tx) -> {
          for (Message<T> message : batch) {
            handler.handle(message, tx);
          }
        });
  }

  /** Runs a stage whose statements each have a new connection. */
  public Script outside(Script script, String stage) throws Exception {
    interpreter.run(script, stage, this::executeOutside);
    return script;
  }

  /** Inserts the row of a record, and runs its script. A generated program replaces both. */
  public void handle(Script script, RawRecord record, @Nullable Connection tx) throws Exception {
    Program program = script.program();
    if (program != null) {
      driver.surround(() -> new ProgramCall(program, pool).run(driver.session(tx)));
      return;
    }

    if (hasDatabase) {
      driver.surround(() -> insertAndRun(script, record, tx));
      return;
    }

    // Nothing would roll back the row of a failed script.
    outside(script, "handler");
    executeOutside(insert(record));
  }

  private void insertAndRun(Script script, RawRecord record, @Nullable Connection tx)
      throws Exception {
    driver.execute(tx, insert(record));
    interpreter.run(script, "handler", sql -> driver.execute(tx, sql));
  }

  private void executeOutside(String sql) throws SQLException {
    try (Connection connection = database.getConnection()) {
      new JdbcWorker().execute(connection, sql);
    }
  }

  private static String insert(RawRecord record) {
    String values =
        "'"
            + record.topic()
            + "', "
            + record.partition()
            + ", "
            + record.offset()
            + ", "
            + record.timestampMs();
    return "INSERT INTO handled (topic, partition_index, record_offset, timestamp_ms) VALUES ("
        + values
        + ")";
  }

  private static DataSource database(URI url) {
    PGSimpleDataSource database = new PGSimpleDataSource();
    database.setUrl("jdbc:postgresql://" + url.toString().split("@", 2)[1]);

    String[] login = url.getUserInfo().split(":", 2);
    database.setUser(login[0]);
    if (login.length > 1) {
      database.setPassword(login[1]);
    }
    return database;
  }

  private static DataSource pool(DataSource database) {
    HikariDataSource pool = new HikariDataSource();
    pool.setDataSource(database);
    pool.setMaximumPoolSize(POOL_SIZE);
    pool.setMinimumIdle(0);
    return pool;
  }
}
