package tenure.spring;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.RoutingKafkaTemplate;
import org.springframework.util.function.SingletonSupplier;
import tenure.Service;

/**
 * The groups of all listeners.
 *
 * <p>They are checked as the first step of the application's start, when Spring Kafka has
 * registered its containers.
 */
final class Groups implements SmartLifecycle {
  private static final Logger LOG = LoggerFactory.getLogger(Groups.class);

  /** The properties under {@code spring.kafka.listener} that apply, without their separators. */
  private static final Set<String> APPLIED =
      Set.of("type", "concurrency", "autostartup", "observationenabled");

  private final ConfigurableApplicationContext context;
  private final ListenerScanner scanner;
  private final TenureProperties properties;
  private final Supplier<List<Listener>> listeners = SingletonSupplier.of(this::createListeners);

  /** Guarded by this. */
  private final Map<String, Group> groups = new TreeMap<>();

  private volatile boolean isChecked;

  Groups(
      ConfigurableApplicationContext context,
      ListenerScanner scanner,
      TenureProperties properties) {
    this.context = context;
    this.scanner = scanner;
    this.properties = properties;
  }

  /** A container that is registered or unregistered later changes its group. */
  List<Group> all() {
    var endpoints = new ArrayList<Endpoint>(listeners.get());
    for (var registry : registries()) {
      if (registry instanceof ListenerRegistry own) {
        endpoints.addAll(own.containers());
      }
    }
    return update(
        endpoints.stream().collect(Collectors.groupingBy(each -> each.description().group())));
  }

  @Override
  public void start() {
    // A misspelled name would otherwise be reported as a listener without a transaction.
    checkTransactionalListeners();

    var all = all();
    checkNames(all.stream().map(group -> group.name).toList());
    if (!all.isEmpty()) {
      checkKafkaProperties();
    }
    all.forEach(this::checkProducers);
    isChecked = true;
  }

  @Override
  public void stop() {}

  @Override
  public boolean isRunning() {
    return isChecked;
  }

  @Override
  public int getPhase() {
    return Integer.MIN_VALUE;
  }

  /** A service would wait forever for a Kafka group that this application keeps using. */
  void checkWhole(String group) {
    for (var registry : context.getBeanProvider(KafkaListenerEndpointRegistry.class)) {
      var containers =
          registry instanceof ListenerRegistry
              ? registry.getAllListenerContainers()
              : registry.getListenerContainers();
      for (var container : containers) {
        if (!(container instanceof ListenerContainer) && group.equals(container.getGroupId())) {
          throw new IllegalStateException(
              "group "
                  + group
                  + " has listeners on Tenure, but Spring Kafka runs "
                  + container.getListenerId()
                  + "; move all listeners of a group in one release, with tenure.listener-groups");
        }
      }
    }
  }

  static <T> T explain(String subject, Supplier<T> create) {
    try {
      return create.get();
    } catch (IllegalArgumentException error) {
      throw new IllegalStateException(subject + " is refused: " + error.getMessage(), error);
    }
  }

  private synchronized List<Group> update(Map<String, List<Endpoint>> endpoints) {
    groups.keySet().retainAll(endpoints.keySet());
    endpoints.forEach(
        (name, members) -> {
          var known = groups.get(name);
          if (known == null || !known.endpoints.equals(members)) {
            groups.put(
                name,
                explain("group " + name, () -> new Group(context, name, members, settings(name))));
          }
        });
    return List.copyOf(groups.values());
  }

  private List<Listener> createListeners() {
    createLazyListeners();
    return scanner.found().stream()
        .map(
            found ->
                explain(
                    "@TenureListener " + Listener.describe(found),
                    () -> new Listener(context, found)))
        .toList();
  }

  /** Omits those of a parent context, whose own services run them. */
  private Collection<KafkaListenerEndpointRegistry> registries() {
    return context.getBeansOfType(KafkaListenerEndpointRegistry.class).values();
  }

  private void checkTransactionalListeners() {
    var known = new ArrayList<ListenerNames.Entry>();
    for (var registry : registries()) {
      if (registry instanceof ListenerRegistry own) {
        known.addAll(own.listeners());
      }
    }
    ListenerNames.check(properties, known);
  }

  private void checkNames(List<String> names) {
    for (var name : properties.groups().keySet()) {
      if (!names.contains(name)) {
        LOG.warn(
            "tenure.groups.{} is ignored, because the groups of the listeners are {}", name, names);
      }
    }

    // After a typing error, the listeners would run without a fence.
    for (var name : properties.listenerGroups()) {
      if (!name.equals(ListenerRegistry.ALL) && !names.contains(name)) {
        throw new IllegalStateException(
            "tenure.listener-groups names "
                + name
                + ", but no @KafkaListener has that group; the groups are "
                + registries().stream()
                    .flatMap(registry -> registry.getListenerContainers().stream())
                    .map(container -> String.valueOf(container.getGroupId()))
                    .distinct()
                    .sorted()
                    .toList());
      }
    }
    if (!properties.listenerGroups().isEmpty()) {
      names.forEach(this::checkWhole);
    } else if (!properties.publishes().isEmpty()) {
      LOG.warn("tenure.publishes is ignored, because tenure.listener-groups is empty");
    }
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

    if (listeners.get().isEmpty()) {
      return;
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

  private void checkProducers(Group group) {
    var declaring =
        group.endpoints.stream().filter(each -> !each.description().publishes().isEmpty()).toList();
    if (declaring.stream().anyMatch(Listener.class::isInstance)) {
      checkTenureTemplate(group);
    }
    if (declaring.stream().anyMatch(ListenerContainer.class::isInstance)) {
      checkKafkaTemplates(group);
    }
  }

  /** Only a send shows which of several templates a listener uses. */
  private void checkKafkaTemplates(Group group) {
    var brokers = KafkaClient.brokers(group.clientProperties);
    var refusals = new ArrayList<Optional<String>>();
    for (KafkaTemplate<?, ?> template : context.getBeanProvider(KafkaTemplate.class)) {
      refusals.add(
          !(template instanceof RoutingKafkaTemplate)
                  && template.getProducerFactory()
                      instanceof DefaultKafkaProducerFactory<?, ?> factory
              ? Sends.refusal(
                  factory.getConfigurationProperties(), factory.transactionCapable(), brokers)
              : Optional.empty());
    }

    if (!refusals.isEmpty() && refusals.stream().allMatch(Optional::isPresent)) {
      throw new IllegalStateException(
          "group " + group.name + " cannot use KafkaTemplate: " + refusals.get(0).orElseThrow());
    }
  }

  /** A service publishes with the client properties of its listeners. */
  private void checkTenureTemplate(Group group) {
    var producer = Serializers.factory(context).getConfigurationProperties();
    var brokers = ProducerConfig.BOOTSTRAP_SERVERS_CONFIG;
    if (!KafkaClient.brokers(producer).equals(KafkaClient.brokers(group.clientProperties))) {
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

  private static String plain(String name) {
    return name.replaceAll("[-_.]", "").toLowerCase(Locale.ROOT);
  }
}
