package tenure.spring;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.core.task.VirtualThreadTaskExecutor;
import tenure.Service;

/** The listeners of one group, and the settings of their service. */
final class Group {
  private static final Logger LOG = LoggerFactory.getLogger(Group.class);

  final String name;
  final boolean isAutoStartup;
  final List<String> publishes;
  final Database database;
  final Map<String, Object> clientProperties;

  private final Environment environment;
  private final List<Listener> listeners;
  private final ListenerTransaction transaction;
  private final Map<String, String> settings = new HashMap<>();

  /** Throws {@link IllegalArgumentException} if the listeners cannot form one service. */
  Group(
      ConfigurableApplicationContext context,
      String name,
      List<Listener> listeners,
      Map<String, String> configured) {
    this.name = name;
    this.listeners = listeners;
    this.environment = context.getEnvironment();
    checkTopics();

    isAutoStartup = common("autoStartup", each -> each.isAutoStartup);
    publishes = listeners.stream().flatMap(each -> each.publishes.stream()).distinct().toList();
    clientProperties =
        common(
            "Kafka client properties",
            each -> KafkaClient.properties(each.consumerProperties, environment));

    transaction = common("transaction manager, isolation and timeout", each -> each.transaction);
    database = Database.of(context, transaction.manager());

    settings.putAll(configured);
    checkSettings();
    derive("reset-policy", ConsumerConfig.AUTO_OFFSET_RESET_CONFIG);
    derive("batch-records", ConsumerConfig.MAX_POLL_RECORDS_CONFIG);
    deriveConcurrency();
  }

  /** Returns a service that has not started, without contacting a server. */
  Service service() {
    var definition = transaction.definition(name);
    var service =
        publisher()
            .kafka(clientProperties)
            .transactions(() -> FencedTransaction.begin(database, definition));
    settings.forEach(service::set);
    listeners.forEach(listener -> listener.addTo(service));

    if (environment.getProperty("spring.threads.virtual.enabled", Boolean.class, false)
        && Runtime.version().feature() >= 21) {
      service.threads(new VirtualThreadTaskExecutor().getVirtualThreadFactory());
    }
    return service;
  }

  /** Returns a service that only publishes, and need not start. */
  Service publisher() {
    return new Service(name, database.dataSource).publishes(publishes.toArray(String[]::new));
  }

  /** Returns the Kafka group to succeed, if one exists and the settings name no other. */
  Optional<String> predecessor() {
    if (setting("succeeds").isPresent()) {
      return Optional.empty();
    }

    var properties = listeners.get(0).consumerProperties;
    var timeout =
        setting("startup-timeout")
            .map(DurationStyle::detectAndParse)
            .orElse(Duration.ofSeconds(30));
    return Optional.of(name).filter(group -> KafkaGroups.exists(group, properties, timeout));
  }

  /** Returns a setting that a property or one of Tenure's variables has set. */
  private Optional<String> setting(String setting) {
    var variable = "TENURE_" + setting.toUpperCase(Locale.ROOT).replace('-', '_');
    return Optional.ofNullable(settings.getOrDefault(setting, System.getenv(variable)))
        .filter(value -> !value.isEmpty());
  }

  private void derive(String setting, String property) {
    if (setting(setting).isEmpty()) {
      common(
              property,
              each ->
                  Optional.ofNullable(each.consumerProperties.get(property)).map(Object::toString))
          .ifPresent(value -> settings.put(setting, value));
    }
  }

  /** Code that was written for one consumer thread may lose updates in several. */
  private void deriveConcurrency() {
    if (setting("one-at-a-time").isPresent()) {
      return;
    }

    var serial =
        listeners.stream().filter(each -> each.concurrency == 1).map(each -> each.name).toList();
    if (serial.size() == listeners.size()) {
      settings.put("one-at-a-time", "on");
    } else if (!serial.isEmpty()) {
      LOG.warn(
          "the concurrency of 1 is ignored for {}, because another listener of group {} has a"
              + " higher one",
          serial,
          name);
    }
  }

  private void checkSettings() {
    for (var setting : settings.keySet()) {
      if (setting.startsWith("kafka-")) {
        throw new IllegalArgumentException(
            "it has the setting " + setting + "; configure Kafka with spring.kafka instead");
      }
    }

    if (setting("transaction-per-message").isPresent()) {
      LOG.warn(
          "transaction-per-message does not apply to group {}; use a batch listener to share"
              + " transactions",
          name);
    }
  }

  private void checkTopics() {
    var seen = new HashSet<String>();
    for (var listener : listeners) {
      for (var topic : listener.topics) {
        if (!seen.add(topic)) {
          throw new IllegalArgumentException(
              "two of its listeners read "
                  + topic
                  + "; give "
                  + listener.name
                  + " another groupId");
        }
      }
    }
  }

  private <T> T common(String what, Function<Listener, T> read) {
    var first = listeners.get(0);
    var value = read.apply(first);
    for (var other : listeners.subList(1, listeners.size())) {
      if (!value.equals(read.apply(other))) {
        throw new IllegalArgumentException(
            first.name
                + " and "
                + other.name
                + " must agree on "
                + what
                + ", or have different groups");
      }
    }
    return value;
  }
}
