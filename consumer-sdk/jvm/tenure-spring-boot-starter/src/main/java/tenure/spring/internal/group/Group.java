package tenure.spring.internal.group;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.core.task.VirtualThreadTaskExecutor;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.dao.TransientDataAccessException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.TransactionDefinition;
import tenure.Service;
import tenure.spring.TenureProperties;
import tenure.spring.internal.group.Endpoint.Description;
import tenure.spring.internal.kafka.ClientProperties;
import tenure.spring.internal.kafka.KafkaClient;
import tenure.spring.internal.kafka.KafkaGroups;
import tenure.spring.internal.kafka.ProducerSettings;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.transaction.Database;
import tenure.spring.internal.transaction.FenceChecks;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.ListenerTransaction;
import tenure.spring.internal.transaction.NoDatabase;
import tenure.spring.internal.transaction.TransactionEnds;

/** The listeners of one group, and the settings of their service. */
public final class Group {

  /** Kafka's default of {@code max.poll.interval.ms}, and Tenure's of a call's deadline. */
  private static final long POLL_INTERVAL_DEFAULT_MS = 300_000;

  /** What a service must know from its servers before it starts. */
  record Lookup(Optional<String> predecessor, Set<String> recoveryTopics) {}

  public final String name;
  public final List<Endpoint> endpoints;
  public final List<String> publishes;
  public final Optional<Database> database;
  public final Map<String, Object> clientProperties;

  private final Findings findings;
  private final ConfigurableApplicationContext context;
  private final Environment environment;
  private final List<Description> listeners;
  private final ListenerTransaction transaction;
  private final Map<String, String> settings = new HashMap<>();

  /** Throws {@link IllegalArgumentException} only for a refusal after which it cannot continue. */
  public Group(
      ConfigurableApplicationContext context,
      String name,
      List<Endpoint> endpoints,
      Map<String, String> configured,
      Findings findings) {
    this.findings = findings;
    this.name = name;
    this.endpoints = endpoints;
    this.context = context;
    this.environment = context.getEnvironment();
    listeners = endpoints.stream().map(Endpoint::description).toList();
    checkTopics();
    checkAutoStartup();

    // A group that does not start with the application is refused by its service, later.
    var properties = context.getBean(TenureProperties.class);
    var starts =
        properties.autoStartup() && endpoints.stream().anyMatch(Endpoint::startsAutomatically);
    var ofClient = starts ? findings : findings.tolerating();

    publishes = listeners.stream().flatMap(each -> each.publishes().stream()).distinct().toList();
    clientProperties =
        common(
            "Kafka client properties",
            each -> KafkaClient.properties(each.consumerProperties(), environment, ofClient));
    numbers(ConsumerConfig.MAX_POLL_INTERVAL_MS_CONFIG)
        .filter(interval -> interval > POLL_INTERVAL_DEFAULT_MS)
        .max()
        .ifPresent(
            interval -> clientProperties.put(ConsumerConfig.MAX_POLL_INTERVAL_MS_CONFIG, interval));

    settings.putAll(configured);
    checkSettings();
    if (setting("reset-policy").isEmpty()) {
      // As a setting, it would keep a renamed group from waiting for its offsets.
      var property = ConsumerConfig.AUTO_OFFSET_RESET_CONFIG;
      commonProperty(property).ifPresent(policy -> clientProperties.put(property, policy));
    }
    if (!context.getBean(TenureProperties.class).succession() && setting("succeeds").isEmpty()) {
      settings.put("succeeds", "none");
    }
    if (setting("batch-records").isEmpty()) {
      numbers(ConsumerConfig.MAX_POLL_RECORDS_CONFIG)
          .min()
          .ifPresent(count -> settings.put("batch-records", Long.toString(count)));
    }

    transaction =
        listeners.stream()
            .map(Description::transaction)
            .reduce(ListenerTransaction::merge)
            .orElseThrow();
    checkIsolation();
    if (NoDatabase.isRequested(context, name)) {
      database = Optional.empty();
      prepareWithoutDatabase();
    } else {
      database = Optional.of(findDatabase(properties));
    }
  }

  private Database findDatabase(TenureProperties properties) {
    var found = new Database(Database.manager(context, transaction.manager()));
    if (!properties.uniformConnections()) {
      found.refuseConnectionHooks(findings);
    }

    // The declared type of a bean may have hidden its listeners while the manager was created.
    TransactionEnds.watch(found.manager);
    findings.warnIf(
        properties.checks() && !FenceChecks.intercepts(found.manager),
        "its transaction manager has no proxy, as with tenure.checks=false; set tenure.checks=true,"
            + " and inject the manager into no BeanPostProcessor");
    return found;
  }

  private void prepareWithoutDatabase() {
    findings.refuseIf(
        !publishes.isEmpty(),
        "publishing exactly once needs a database; declare no topics to publish to, and wait for"
            + " the result of each send of a KafkaTemplate");

    if (setting("call-deadline").isEmpty()) {
      numbers(ConsumerConfig.MAX_POLL_INTERVAL_MS_CONFIG)
          .map(interval -> Math.min(interval, Duration.ofDays(1).toMillis()))
          .max()
          .ifPresent(interval -> settings.put("call-deadline", interval + "ms"));
    }
  }

  /**
   * Returns a service that has not started, without contacting a server.
   *
   * @param recoveryTopics the topics to which error handlers may send
   * @param isManaged as in {@link Outputs}
   */
  public Service service(List<Endpoint> included, Set<String> recoveryTopics, boolean isManaged) {
    var definition = transaction.definition(name);
    var needsSavepoint =
        listeners.stream().allMatch(each -> each.kind() == Endpoint.Kind.KAFKA_LISTENER);
    var service =
        publisher()
            .publishes(recoveryTopics.toArray(String[]::new))
            .kafka(clientProperties)
            .waitForTopics(awaitedTopics());
    database.ifPresent(
        used ->
            service.transactions(
                () -> FencedTransaction.begin(used, definition).withSavepoint(needsSavepoint)));
    settings.forEach(service::set);

    var all = new HashSet<>(publishes);
    all.addAll(recoveryTopics);
    var brokers = KafkaClient.brokers(clientProperties);
    if (!all.isEmpty()) {
      ProducerSettings.codecs(context, brokers).stream()
          .findFirst()
          .ifPresent(codec -> service.kafka(Map.of(ProducerConfig.COMPRESSION_TYPE_CONFIG, codec)));
    }

    var outputs = new Outputs(service, brokers, Set.copyOf(publishes), all, isManaged);
    included.forEach(endpoint -> endpoint.addTo(outputs));
    limitCalls(service, included);

    if (environment.getProperty("spring.threads.virtual.enabled", Boolean.class, false)
        && Runtime.version().feature() >= 21) {
      service.threads(new VirtualThreadTaskExecutor().getVirtualThreadFactory());
    }
    return service;
  }

  /** Returns the topics to which the error handlers are known to send through the outbox. */
  public Set<String> recoveryTopics() {
    var topics = new TreeSet<String>();
    if (database.isPresent()) {
      endpoints.forEach(endpoint -> topics.addAll(endpoint.recoveryTopics()));
    }
    return topics;
  }

  /** Returns no result during an outage, if the group waits for its servers. */
  Optional<Lookup> lookUp(Duration timeout) {
    var properties = listeners.get(0).consumerProperties();
    try {
      var predecessor =
          possiblePredecessor().filter(group -> KafkaGroups.exists(group, properties, timeout));
      return Optional.of(new Lookup(predecessor, existingRecoveryTopics(timeout)));
    } catch (RuntimeException error) {
      var isOutage =
          KafkaGroups.isOutage(error)
              || error instanceof DataAccessResourceFailureException
              || error instanceof TransientDataAccessException;
      if (isOutage && waitsForServers()) {
        return Optional.empty();
      }
      throw error;
    }
  }

  /**
   * Returns a result that is safe whatever {@link #lookUp} finds. A service only waits for a Kafka
   * group that does not exist, and an error handler's topic is declared at the first send.
   */
  Lookup assumption() {
    return new Lookup(possiblePredecessor(), discoveredTopics());
  }

  /**
   * Returns the topics that a service must declare for the error handlers. One that does not exist
   * yet would fail its start, so it is declared at the first send.
   */
  Set<String> existingRecoveryTopics(Duration timeout) {
    var topics = recoveryTopics();
    if (database.isPresent() && endpoints.stream().anyMatch(Endpoint::hasErrorHandler)) {
      topics.addAll(unsentTopics());
    }

    if (!topics.isEmpty()) {
      var properties = listeners.get(0).consumerProperties();
      topics.removeAll(KafkaGroups.missingTopics(topics, properties, timeout, waitsForServers()));
    }

    // A send has shown that these exist, which another broker may not know yet.
    topics.addAll(discoveredTopics());
    return topics;
  }

  /** Returns a service that only publishes, and need not start. */
  public Service publisher() {
    return database
        .map(used -> new Service(name, used.dataSource))
        .orElseGet(() -> Service.withoutDatabase(name))
        .publishes(publishes.toArray(String[]::new));
  }

  /**
   * Whether the service runs without a coordinator. The service itself refuses an invalid value.
   */
  public boolean isLocal() {
    return setting("local").filter(value -> value.strip().matches("(?i)on|true|yes|1")).isPresent();
  }

  boolean waitsForServers() {
    return context.getBean(TenureProperties.class).waitForServers() && !isLocal();
  }

  /** Returns an empty text without a database. */
  String databaseUrl() {
    ConnectionCallback<String> url = connection -> connection.getMetaData().getURL();
    return database.map(used -> new JdbcTemplate(used.dataSource).execute(url)).orElse("");
  }

  /** Returns the Kafka group to succeed if it exists, unless the settings name another. */
  private Optional<String> possiblePredecessor() {
    var succeeds =
        context.getBean(TenureProperties.class).succession() && setting("succeeds").isEmpty();
    return succeeds ? Optional.of(name) : Optional.empty();
  }

  private List<String> awaitedTopics() {
    return listeners.stream()
        .filter(each -> !each.requiresTopics())
        .flatMap(each -> each.topics().stream())
        .toList();
  }

  private Set<String> discoveredTopics() {
    var topics = new TreeSet<String>();
    endpoints.forEach(endpoint -> topics.addAll(endpoint.discoveredTopics()));
    return topics;
  }

  /** An earlier process may have declared a topic at a send, and ended before its relay sent. */
  private List<String> unsentTopics() {
    var jdbc = new JdbcTemplate(database.orElseThrow().dataSource);
    if (jdbc.queryForList(
            "SELECT 1 WHERE has_table_privilege(to_regclass('tenure_outbox'), 'SELECT')")
        .isEmpty()) {
      return List.of();
    }
    return jdbc.queryForList(
        "SELECT DISTINCT topic FROM tenure_outbox WHERE group_name = ?", String.class, name);
  }

  public Duration startupTimeout() {
    return setting("startup-timeout")
        .map(DurationStyle::detectAndParse)
        .orElse(Duration.ofSeconds(30));
  }

  /** Returns the values that the listeners have for a consumer property. */
  private LongStream numbers(String property) {
    return listeners.stream()
        .map(each -> each.consumerProperties().get(property))
        .filter(Objects::nonNull)
        .mapToLong(value -> Long.parseLong(value.toString().strip()));
  }

  /** Returns a setting that a property or one of Tenure's variables has set. */
  private Optional<String> setting(String setting) {
    var variable = "TENURE_" + setting.toUpperCase(Locale.ROOT).replace('-', '_');
    return Optional.ofNullable(settings.getOrDefault(setting, System.getenv(variable)))
        .filter(value -> !value.isEmpty());
  }

  private Optional<String> commonProperty(String property) {
    return common(
        property,
        each -> Optional.ofNullable(each.consumerProperties().get(property)).map(Object::toString));
  }

  /** The other listeners of the group share the service's one call at a time. */
  private static void limitCalls(Service service, List<Endpoint> included) {
    for (var endpoint : included) {
      var listener = endpoint.description();
      var parallelKeys = endpoint.parallelKeys();
      if (parallelKeys.isPresent()) {
        service.limitCalls(parallelKeys.get(), listener.topics());
      } else if (listener.kind() == Endpoint.Kind.KAFKA_LISTENER) {
        service.limitCalls(listener.concurrency(), listener.topics());
      } else if (listener.concurrency() > 1) {
        service.limitCalls(Integer.MAX_VALUE, listener.topics());
      }
    }
  }

  /** Only a container in Spring Kafka's registry can start without the others. */
  private void checkAutoStartup() {
    var own =
        endpoints.stream()
            .filter(each -> each.description().kind() == Endpoint.Kind.TENURE_LISTENER);
    if (own.map(Endpoint::startsAutomatically).distinct().count() > 1) {
      findings.refuse("its listeners must agree on autoStartup, or have different groups");
    }
  }

  /** The service's own check at the start sees only the level of the pool. */
  private void checkIsolation() {
    findings.refuseIf(
        transaction.isolation() > TransactionDefinition.ISOLATION_READ_COMMITTED
            && endpoints.stream().anyMatch(each -> each.parallelKeys().isPresent()),
        ClientProperties.PARALLEL_KEYS
            + " needs READ_COMMITTED, because a replaced owner could commit from an older snapshot;"
            + " remove the isolation of @Transactional, and lock the rows that keys share");
  }

  private void checkSettings() {
    for (var setting : settings.keySet()) {
      if (setting.startsWith("kafka-")) {
        findings.refuse(
            "it has the setting " + setting + "; configure Kafka with spring.kafka instead");
      }
    }

    if (setting("transaction-per-message").isPresent()) {
      findings.warn(
          "transaction-per-message does not apply; use a batch listener to share transactions");
    }
  }

  private void checkTopics() {
    var seen = new HashSet<String>();
    for (var listener : listeners) {
      for (var topic : listener.topics()) {
        if (!seen.add(topic)) {
          findings.refuse(
              "two of its listeners read "
                  + topic
                  + "; give "
                  + listener.name()
                  + " another groupId");
        }
      }
    }
  }

  private <T> T common(String what, Function<Description, T> read) {
    var first = listeners.get(0);
    var value = read.apply(first);
    for (var other : listeners.subList(1, listeners.size())) {
      if (!value.equals(read.apply(other))) {
        findings.refuse(
            first.name()
                + " and "
                + other.name()
                + " must agree on "
                + what
                + ", or have different groups");
      }
    }
    return value;
  }
}
