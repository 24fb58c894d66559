package tenure;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ThreadFactory;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.slf4j.event.Level;

/**
 * A member of a group that runs handlers in fenced PostgreSQL transactions.
 *
 * <pre>{@code
 * new Service("billing", dataSource)
 *     .on("orders", Order.class, (order, tx) -> bill(order.value(), tx))
 *     .run();
 * }</pre>
 *
 * <p>Configure a service on one thread, and start it once. Afterwards all methods are thread-safe.
 */
public final class Service implements AutoCloseable {
  private final Plan plan;
  private final CompletableFuture<@Nullable Void> ended = new CompletableFuture<>();
  private volatile @Nullable Member member;
  private boolean isClosed;

  /**
   * Creates a member of {@code group}, with the settings of the environment.
   *
   * <p>The reserved connection is exchanged every 5 seconds, or at a third of the leak detection
   * threshold, so the pool's {@code maxLifetime} applies to it. A refused login is reported as soon
   * as the pool reports it, which takes HikariCP its {@code connectionTimeout}.
   *
   * <p>The service commits a {@code connectionInitSql} that a pool without autocommit has left
   * open. With your own transaction manager, set {@code isolateInternalQueries} instead.
   *
   * <p>Behind a pooler that does not rename statements, a connection that would name them gets
   * {@code prepareThreshold=0} and keeps it in your pool. Each handler's transaction then starts
   * with {@code DEALLOCATE ALL}.
   *
   * @param dataSource a pool of PostgreSQL connections, of which all its services together keep one
   * @throws TenureException if the native library cannot be loaded
   */
  public Service(String group, DataSource dataSource) {
    this(
        new Plan(
            Objects.requireNonNull(group, "group"),
            Objects.requireNonNull(dataSource, "dataSource")));
  }

  private Service(Plan plan) {
    NativeLibrary.load();
    this.plan = plan;
  }

  /**
   * Creates a member of {@code group} whose offsets the coordinator stores.
   *
   * <p>The effects of its handlers are at least once, and their {@code tx} refuses every use. A
   * rejected record goes to the setting {@code dead-letter-topic}, or else stops its partition.
   *
   * @throws TenureException if the native library cannot be loaded
   */
  public static Service withoutDatabase(String group) {
    return new Service(new Plan(Objects.requireNonNull(group, "group"), null));
  }

  /**
   * Overrides an environment variable: {@code lease-ttl} stands for {@code TENURE_LEASE_TTL}.
   *
   * @param value text, a number, a Boolean, a {@code Duration}, a path or a collection
   * @throws IllegalArgumentException if the name is not one of {@link #settingNames}
   */
  public Service set(String name, Object value) {
    Set<String> names = settingNames();
    if (!names.contains(name)) {
      throw new IllegalArgumentException(
          "unknown setting " + name + "; use one of: " + String.join(", ", names));
    }

    changeable().settings.put(name, Plan.text(name, value));
    return this;
  }

  /** Returns the names that {@link #set} accepts. */
  public static Set<String> settingNames() {
    NativeLibrary.load();
    return new TreeSet<>(
        Native.call(Native.Operation.SETTING_NAMES, 0, null).list(WireReader::text));
  }

  /**
   * Adds properties of Kafka's Java client or of librdkafka.
   *
   * <p>At startup, the service logs those that do not apply, and refuses those that it cannot
   * honor.
   */
  public Service kafka(Map<String, ?> properties) {
    properties.forEach(
        (name, value) -> {
          if (value != null) {
            changeable().kafka.put(name, Plan.text(name, value));
          }
        });
    return this;
  }

  /**
   * Adds SQL that runs at every start, as a convenience for first tables. It has about 10 seconds,
   * so later changes belong in a migration.
   */
  public Service schema(String script) {
    changeable().schema.add(script);
    return this;
  }

  /** Calls {@code handler} for each record of {@code topic}, decoded from JSON. */
  public <T> Service on(String topic, Class<T> type, Handler<T> handler) {
    return on(Topic.of(topic, type), handler);
  }

  /**
   * Calls {@code handler} for each message, each in its own transaction. The order is that of the
   * partition, or with {@link Topic#parallelKeys} that of the key.
   */
  public <T extends @Nullable Object> Service on(Topic<T> topic, Handler<T> handler) {
    Objects.requireNonNull(handler, "handler");
    changeable()
        .routes
        .add(Route.of(topic, false, (messages, tx) -> handler.handle(messages.get(0), tx)));
    return this;
  }

  /** Calls {@code handler} for each batch. A batch is one transaction, and may span partitions. */
  public <T extends @Nullable Object> Service onBatch(Topic<T> topic, BatchHandler<T> handler) {
    if (Boolean.FALSE.equals(topic.shares)) {
      throw new IllegalArgumentException(
          "a batch is one transaction: use on(), or remove shareTransactions(false)");
    }

    changeable().routes.add(Route.of(topic, true, Objects.requireNonNull(handler, "handler")));
    return this;
  }

  /**
   * Runs up to {@code count} calls of {@code topics} at once in this process, beside the one call
   * of the service's other topics. The others wait without a connection.
   *
   * @param topics names or patterns, as in {@link Topic#of}
   */
  public Service limitCalls(int count, List<String> topics) {
    if (count < 1) {
      throw new IllegalArgumentException("the count must be at least 1, not " + count);
    }

    changeable().limits.add(Map.entry(count, List.copyOf(topics)));
    return this;
  }

  /** Allows publishing to {@code topics}, and makes this service relay their records to Kafka. */
  public Service publishes(String... topics) {
    changeable().outputs.addAll(List.of(topics));
    return this;
  }

  /**
   * Runs the handlers' transactions through a transaction manager, which must use this service's
   * database.
   */
  public Service transactions(Transactions transactions) {
    if (!plan.hasDatabase()) {
      throw new IllegalStateException("the service has no database: create it with a DataSource");
    }

    changeable().transactions = Objects.requireNonNull(transactions, "transactions");
    return this;
  }

  /**
   * Sets the source of the threads that run decoders, steps and handlers. Default: daemon threads.
   */
  public Service threads(ThreadFactory threads) {
    changeable().threads = Objects.requireNonNull(threads, "threads");
    return this;
  }

  /**
   * Waits for servers and {@linkplain #waitForTopics topics} without the limit of {@code
   * startup-timeout}. Use it in a web application that must start during an outage.
   *
   * <p>{@link #start} then returns after at most 5 seconds; until then, a wrong setting fails it.
   * The service then keeps waiting for servers, logins, privileges and output topics, and is not
   * ready. {@link #ended} and {@link #failure} report an error that waiting cannot cure.
   */
  public Service waitForServers() {
    changeable().waitsForServers = true;
    return this;
  }

  /**
   * Starts without those of {@code topics} that do not exist, and later reads them from their first
   * record. Any other missing topic fails the start. Default: all topics with {@link
   * #waitForServers}, and otherwise none.
   */
  public Service waitForTopics(List<String> topics) {
    changeable().awaitedTopics = List.copyOf(topics);
    return this;
  }

  /**
   * Runs until SIGTERM, SIGINT or {@link #close}. Handler errors and later outages are retried.
   *
   * <p>After a signal, the JVM exits with status 143 or 130.
   *
   * @throws TenureException if a startup check or the service fails
   */
  public void run() {
    Thread hook = new Thread(this::close, "tenure-shutdown");
    Runtime.getRuntime().addShutdownHook(hook);

    try {
      Member running = launch();
      running.awaitEnd();
      running.throwFailure();
    } finally {
      try {
        Runtime.getRuntime().removeShutdownHook(hook);
      } catch (IllegalStateException shuttingDown) {
        // The hook has stopped the service.
      }
    }
  }

  /**
   * Starts the service in the background, and returns after its startup checks. It keeps the JVM
   * alive until {@link #close}.
   *
   * @throws TenureException if a startup check fails
   */
  public Service start() {
    Member running = launch();
    running.awaitStart();
    running.throwFailure();
    return this;
  }

  /**
   * Commits what is in progress, leaves the group, and returns when the service has ended.
   *
   * <p>Called from a handler, it only requests that.
   */
  @Override
  public void close() {
    Member running;
    synchronized (this) {
      isClosed = true;
      running = member;
    }
    if (running == null) {
      return;
    }

    running.stop();
    if (!Lane.isCurrentThread()) {
      running.awaitEnd();
    }
  }

  /**
   * Returns whether the service has joined its group and has a live lease, as {@code /ready}
   * reports.
   */
  public boolean isReady() {
    Member running = member;
    return running != null && running.isReady();
  }

  /** Returns why a rollout should halt at this process, as {@code /ready?work} reports. */
  public Optional<String> rolloutHalt() {
    return Optional.ofNullable(member).map(Member::rolloutHalt).filter(text -> !text.isEmpty());
  }

  /** Completes when a started service has ended; exceptionally if it has failed. */
  public CompletionStage<@Nullable Void> ended() {
    return ended.minimalCompletionStage();
  }

  /** Returns the error that has ended the service. A liveness check must then fail. */
  public Optional<Throwable> failure() {
    Member running = member;
    return Optional.ofNullable(running == null ? null : running.failure());
  }

  /** Returns the metrics of all services in this process, in Prometheus' text format. */
  public static String metrics() {
    NativeLibrary.load();
    return Native.call(Native.Operation.METRICS, 0, null).text();
  }

  /** Publishes {@code value} as JSON if {@code tx} commits, so a {@code String} is quoted. */
  public void publish(Connection tx, String topic, @Nullable String key, Object value)
      throws SQLException {
    publish(tx, OutputRecord.json(topic, key, value));
  }

  /**
   * Publishes a record if {@code tx} commits: a handler's transaction, or any other connection.
   *
   * @throws SQLException if the topic cannot take the record, which aborts the transaction
   * @throws TenureException unless {@link #publishes} has declared the topic
   */
  public void publish(Connection tx, OutputRecord record) throws SQLException {
    if (!plan.outputs.contains(record.topic())) {
      throw new TenureException(
          "the service does not publish to topic "
              + record.topic()
              + ": declare it with publishes()");
    }

    WireWriter request = new WireWriter().text(plan.group);
    Records.write(request, record);
    Sql.execute(tx, Native.call(Native.Operation.PUBLISH_SQL, 0, request).text());
  }

  /**
   * Runs {@code callback} once the running handler's transaction has committed, and never after a
   * rollback.
   *
   * <p>It runs at most once: a crash or a lost response to the commit loses it, and its exception
   * is only logged and counted.
   *
   * @throws TenureException unless a handler runs on this thread
   */
  public static void afterCommit(Runnable callback) {
    Handling.current().afterCommit(Objects.requireNonNull(callback, "callback"));
  }

  /**
   * Returns the error that shows that a failure of the running handler is not its record's fault. A
   * framework calls this before it lets an error handler or a savepoint absorb the failure.
   *
   * <p>That is a cancellation, a lost connection, a conflict, a timeout, or a missing table or
   * privilege. The handler's last failed statement counts even if its exception was caught.
   *
   * @param failure the exception of the handler's code, if it is known
   * @throws TenureException unless a handler runs on this thread
   */
  public static Optional<SQLException> outage(@Nullable Throwable failure) {
    return Handling.current().outage(failure);
  }

  /**
   * Returns whether the running handler gives a second opinion on a record that fails on another
   * member. A framework must then pass every failure to Tenure, and throw {@link Skip} for a record
   * that it would drop.
   *
   * @throws TenureException unless a handler runs on this thread
   */
  public static boolean isTrial() {
    return Handling.current().isTrial();
  }

  /**
   * Returns whether a failure of the running handler is to be tried on another member. A framework
   * must then pass it to Tenure.
   *
   * @throws TenureException unless a handler runs on this thread
   */
  public static boolean isSampled() {
    return Handling.current().isSampled();
  }

  /**
   * Describes an exception for a framework that passes it on as text, as in a reason or to {@link
   * #noteAbsorbed}. The coordinator gets its type, its place and its SQLSTATE, and {@code details}
   * only with {@code TENURE_REPORT_RECORDS=on}.
   */
  public static String describe(Throwable error, String details) {
    NativeLibrary.load();
    return Failure.of(error, false).typeAndPlace(error) + Failure.DETAILS + details;
  }

  /**
   * Reports that a framework's error handler has absorbed the failure of a record. In a rollout, it
   * counts as rejected if the running call commits, and as deferred otherwise.
   *
   * @throws TenureException unless a handler runs on this thread
   */
  public static void noteAbsorbed(RawRecord record, String error) {
    Handling.current().noteAbsorbed(record, error);
  }

  /**
   * Returns the savepoint that {@link Transaction#needsSavepoint} has requested, if a handler runs
   * on this thread and its connection has not been used since. A framework can take it in place of
   * a new one, and must not release it.
   */
  public static Optional<Savepoint> initialSavepoint() {
    return Attempt.initialSavepoint();
  }

  /**
   * Logs and counts a commit callback of a {@link Transaction} that has failed. Call it on the
   * thread that commits.
   */
  public static void noteLostCallback(Throwable error) {
    Lane.noteFailedCallback(error);
  }

  /**
   * Logs a warning about a failure that a framework has caught. On the thread of a handler, its
   * repetitions are logged as a count each minute.
   *
   * @param message names what has failed, and is the same for every record
   */
  public static void logFailure(String message, Throwable error) {
    Lane.logFailure(Level.WARN, message, error);
  }

  /**
   * Returns up to {@code limit} dead letters by topic, partition and offset. Needs only the
   * database.
   */
  public List<DeadLetter> deadLetters(int limit) {
    if (limit < 0) {
      throw new IllegalArgumentException("the limit must not be negative: " + limit);
    }
    return Task.perform(plan, plan.request("list letters").integer(limit))
        .list(Records::readLetter);
  }

  /**
   * Handles a dead letter and deletes it in the same transaction.
   *
   * @throws TenureException if the letter does not exist or fails again
   */
  public void retryDeadLetter(String id) {
    Task.perform(plan, plan.request("retry letter").text(id));
  }

  /** Retries every dead letter once. */
  public RetryReport retryDeadLetters() {
    WireReader result = Task.perform(plan, plan.request("retry letters"));
    int handled = result.integer();

    Map<String, String> failed = new LinkedHashMap<>();
    result
        .list(in -> Map.entry(in.text(), in.text()))
        .forEach(each -> failed.put(each.getKey(), each.getValue()));
    return new RetryReport(handled, Collections.unmodifiableMap(failed));
  }

  Plan plan() {
    return plan;
  }

  private synchronized Plan changeable() {
    if (member != null || isClosed) {
      throw new IllegalStateException("the service has been started or closed: create another one");
    }
    return plan;
  }

  private synchronized Member launch() {
    Member started = Member.start(changeable(), ended);
    member = started;
    return started;
  }
}
