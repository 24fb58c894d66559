package tenure.spring;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Supplier;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.util.function.SingletonSupplier;
import tenure.Service;

/** The groups of all listeners, which are checked once all beans exist. */
final class Groups implements SmartInitializingSingleton {
  private static final Logger LOG = LoggerFactory.getLogger(Groups.class);

  /** The properties under {@code spring.kafka.listener} that apply, without their separators. */
  private static final Set<String> APPLIED =
      Set.of("type", "concurrency", "autostartup", "observationenabled");

  private final ConfigurableApplicationContext context;
  private final ListenerScanner scanner;
  private final TenureProperties properties;
  private final Supplier<List<Group>> groups = SingletonSupplier.of(this::create);

  Groups(
      ConfigurableApplicationContext context,
      ListenerScanner scanner,
      TenureProperties properties) {
    this.context = context;
    this.scanner = scanner;
    this.properties = properties;
  }

  List<Group> all() {
    return groups.get();
  }

  @Override
  public void afterSingletonsInstantiated() {
    if (!all().isEmpty()) {
      checkKafkaProperties();
    }
    all().stream().filter(group -> !group.publishes.isEmpty()).forEach(this::checkProducer);
  }

  private List<Group> create() {
    createLazyListeners();

    var listeners = new TreeMap<String, List<Listener>>();
    for (var found : scanner.found()) {
      var listener =
          explain(
              "@TenureListener " + Listener.describe(found), () -> new Listener(context, found));
      listeners.computeIfAbsent(listener.group, group -> new ArrayList<>()).add(listener);
    }

    for (var name : properties.groups().keySet()) {
      if (!listeners.containsKey(name)) {
        LOG.warn(
            "tenure.groups.{} is ignored, because the groups of the listeners are {}",
            name,
            listeners.keySet());
      }
    }

    var created = new ArrayList<Group>();
    listeners.forEach(
        (name, members) ->
            created.add(
                explain("group " + name, () -> new Group(context, name, members, settings(name)))));
    return created;
  }

  /** A lazy bean that nothing injects would otherwise never consume. */
  private void createLazyListeners() {
    var beans = context.getBeanFactory();
    for (var name : beans.getBeanDefinitionNames()) {
      var definition = beans.getBeanDefinition(name);
      var type =
          definition.isLazyInit() && !definition.isAbstract() ? beans.getType(name, false) : null;
      if (type != null && !ListenerScanner.listeners(type).isEmpty()) {
        beans.getBean(name);
      }
    }
  }

  private Map<String, String> settings(String group) {
    var settings = new HashMap<String, String>();
    for (var source :
        List.of(properties.service(), properties.groups().getOrDefault(group, Map.of()))) {
      source.forEach((name, value) -> settings.put(settingName(name), value));
    }
    return settings;
  }

  /** Accepts the relaxed forms of a name, such as the one from an environment variable. */
  private static String settingName(String name) {
    return Service.settingNames().stream()
        .filter(known -> plain(known).equals(plain(name)))
        .findFirst()
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "tenure.service and tenure.groups have no setting "
                        + name
                        + "; the settings are "
                        + Service.settingNames()));
  }

  private void checkKafkaProperties() {
    var binder = Binder.get(context.getEnvironment());
    if (binder.bind("spring.kafka.jaas.enabled", Boolean.class).orElse(false)) {
      throw new IllegalStateException(
          "Tenure cannot use spring.kafka.jaas; set spring.kafka.properties.sasl.jaas.config"
              + " instead");
    }

    var listener = binder.bind("spring.kafka.listener", Bindable.mapOf(String.class, String.class));
    for (var name : listener.orElse(Map.of()).keySet()) {
      if (!APPLIED.contains(plain(name))) {
        LOG.warn("spring.kafka.listener.{} does not apply to @TenureListener", name);
      }
    }

    if (binder.bind("spring.kafka.retry.topic.enabled", Boolean.class).orElse(false)) {
      LOG.warn(
          "spring.kafka.retry.topic does not apply to @TenureListener; throw RetryAfter instead");
    }
  }

  /** A service publishes with the client properties of its listeners. */
  private void checkProducer(Group group) {
    var producer = Serializers.factory(context).getConfigurationProperties();
    var brokers = ProducerConfig.BOOTSTRAP_SERVERS_CONFIG;
    if (!names(producer.get(brokers)).equals(names(group.clientProperties.get(brokers)))) {
      throw new IllegalStateException(
          "group "
              + group.name
              + " can publish only to the brokers that it reads from; give the producer and the"
              + " consumer the same bootstrap-servers");
    }

    producer.forEach(
        (name, value) -> {
          if (ProducerConfig.configNames().contains(name)
              && !name.equals(brokers)
              && !name.endsWith(".serializer")
              && !name.startsWith("ssl.")
              && !value.equals(group.clientProperties.get(name))) {
            LOG.warn("the producer property {} does not apply to TenureTemplate", name);
          }
        });
  }

  private static Set<String> names(@Nullable Object list) {
    return Set.copyOf(List.of(String.valueOf(list).replaceAll("^\\[|]$|\\s", "").split(",", -1)));
  }

  private static String plain(String name) {
    return name.replaceAll("[-_.]", "").toLowerCase(Locale.ROOT);
  }

  private static <T> T explain(String subject, Supplier<T> create) {
    try {
      return create.get();
    } catch (IllegalArgumentException error) {
      throw new IllegalStateException(subject + " is refused: " + error.getMessage(), error);
    }
  }
}
