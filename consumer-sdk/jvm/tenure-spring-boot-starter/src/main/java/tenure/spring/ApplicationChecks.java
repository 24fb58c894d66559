package tenure.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.RoutingKafkaTemplate;
import tenure.spring.internal.container.ListenerContainer;
import tenure.spring.internal.container.ListenerNames;
import tenure.spring.internal.container.ListenerRegistry;
import tenure.spring.internal.container.Sends;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Group;
import tenure.spring.internal.kafka.KafkaClient;
import tenure.spring.internal.kafka.Serializers;
import tenure.spring.internal.support.Findings;

/** The checks that concern more than one listener or group. */
final class ApplicationChecks {
  /** The properties under {@code spring.kafka.listener} that apply, without their separators. */
  private static final Set<String> APPLIED =
      Set.of("type", "concurrency", "autostartup", "observationenabled");

  private final ConfigurableApplicationContext context;
  private final TenureProperties properties;
  private final Findings findings;

  ApplicationChecks(ConfigurableApplicationContext context, Findings findings) {
    this.context = context;
    this.properties = context.getBean(TenureProperties.class);
    this.findings = findings;
  }

  /** Takes all listeners on Tenure, and those of their groups that could be formed. */
  void run(List<Endpoint.Description> listeners, List<Group> groups) {
    ListenerNames.check(
        properties,
        ListenerRegistry.of(context).map(ListenerRegistry::listeners).orElse(List.of()),
        findings);
    checkNames(listeners.stream().map(Endpoint.Description::group).distinct().sorted().toList());

    if (!listeners.isEmpty()) {
      checkKafkaProperties(listeners);
    }
    for (var group : groups) {
      findings.about("group " + group.name).check(() -> checkProducers(group));
    }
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
          findings.refuse(
              "group "
                  + group
                  + " has listeners on Tenure, but Spring Kafka runs "
                  + container.getListenerId()
                  + "; move all listeners of a group in one release, with tenure.listener-groups");
        }
      }
    }
  }

  private void checkNames(List<String> names) {
    for (var name : properties.groups().keySet()) {
      if (!names.contains(name)) {
        findings.warn(
            "tenure.groups."
                + name
                + " is ignored, because the groups of the listeners are "
                + names);
      }
    }

    // After a typing error, the listeners would run without a fence.
    for (var name : properties.listenerGroups()) {
      if (!name.equals(ListenerRegistry.ALL) && !names.contains(name)) {
        findings.refuse(
            "tenure.listener-groups names "
                + name
                + ", but no @KafkaListener has that group; the groups are "
                + context.getBeansOfType(KafkaListenerEndpointRegistry.class).values().stream()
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
      findings.warn("tenure.publishes is ignored, because tenure.listener-groups is empty");
    }
  }

  private void checkKafkaProperties(List<Endpoint.Description> listeners) {
    var binder = Binder.get(context.getEnvironment());
    if (binder.bind("spring.kafka.jaas.enabled", Boolean.class).orElse(false)) {
      findings.refuse(
          "Tenure cannot use spring.kafka.jaas; set spring.kafka.properties.sasl.jaas.config"
              + " instead");
    }

    if (listeners.stream().noneMatch(each -> each.kind() == Endpoint.Kind.TENURE_LISTENER)) {
      return;
    }

    var listener = binder.bind("spring.kafka.listener", Bindable.mapOf(String.class, String.class));
    for (var name : listener.orElse(Map.of()).keySet()) {
      if (!APPLIED.contains(Groups.plain(name))) {
        findings.warn("spring.kafka.listener." + name + " does not apply to @TenureListener");
      }
    }

    if (binder.bind("spring.kafka.retry.topic.enabled", Boolean.class).orElse(false)) {
      findings.warn(
          "spring.kafka.retry.topic does not apply to @TenureListener; throw RetryAfter instead");
    }
  }

  private void checkProducers(Group group) {
    var declaring =
        group.endpoints.stream()
            .map(Endpoint::description)
            .filter(each -> !each.publishes().isEmpty())
            .map(Endpoint.Description::kind)
            .toList();
    if (declaring.contains(Endpoint.Kind.TENURE_LISTENER)) {
      checkTenureTemplate(group);
    }
    if (declaring.contains(Endpoint.Kind.KAFKA_LISTENER)) {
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
      findings.refuse(
          "group " + group.name + " cannot use KafkaTemplate: " + refusals.get(0).orElseThrow());
    }
  }

  /** A service publishes with the client properties of its listeners. */
  private void checkTenureTemplate(Group group) {
    var producer = Serializers.factory(context).getConfigurationProperties();
    var brokers = ProducerConfig.BOOTSTRAP_SERVERS_CONFIG;
    if (!KafkaClient.brokers(producer).equals(KafkaClient.brokers(group.clientProperties))) {
      findings.refuse(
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
            findings.warn("the producer property " + name + " does not apply to TenureTemplate");
          }
        });
  }
}
