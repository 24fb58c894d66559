package tenure.spring;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.KafkaListeners;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.util.ReflectionUtils;
import tenure.spring.internal.container.ListenerContainer;
import tenure.spring.internal.container.ListenerRegistry;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Group;
import tenure.spring.internal.group.MethodChecks;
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
    for (var name : lazyListenerBeans()) {
      findings
          .about("bean " + name)
          .warn(
              "it is lazy, so its listeners are checked and started only once it is used;"
                  + " annotate it with @Lazy(false) to check them now");
    }

    checkNames(listeners.stream().map(Endpoint.Description::group).distinct().sorted().toList());

    if (!listeners.isEmpty()) {
      checkKafkaProperties(listeners);
    }
    if (!properties.listenerGroups().isEmpty()) {
      checkRemainingContainers();
    }
    checkGroups(groups);
  }

  /** Also runs for a listener that is registered after the start. */
  void checkGroups(List<Group> groups) {
    var listeners =
        groups.stream()
            .flatMap(group -> group.endpoints.stream())
            .map(Endpoint::description)
            .toList();
    findings.warnIf(
        listeners.stream().anyMatch(each -> each.kind() == Endpoint.Kind.KAFKA_LISTENER),
        "listeners on Tenure have no meters kafka.consumer.* or spring.kafka.listener, and publish"
            + " no consumer events; move alerts to tenure.consumer.* and tenure.listener");

    for (var group : groups) {
      var ofGroup = findings.about("group " + group.name);
      ofGroup.check(() -> new PublishingChecks(context, group, ofGroup).run());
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

  private List<String> lazyListenerBeans() {
    if (properties.listenerGroups().isEmpty()) {
      return List.of();
    }

    var beans = context.getBeanFactory();
    return Stream.of(beans.getBeanDefinitionNames())
        .filter(
            name ->
                beans.getBeanDefinition(name).isLazyInit()
                    && !beans.getBeanDefinition(name).isAbstract())
        .filter(
            name -> !beans.containsSingleton(name) && hasKafkaListener(beans.getType(name, false)))
        .toList();
  }

  private static boolean hasKafkaListener(@Nullable Class<?> type) {
    return type != null
        && Stream.of(ReflectionUtils.getAllDeclaredMethods(type))
            .anyMatch(
                method ->
                    MethodChecks.has(type, method, KafkaListener.class)
                        || MethodChecks.has(type, method, KafkaListeners.class));
  }

  private void checkRemainingContainers() {
    var stays = "it stays on Spring Kafka, without a fence; to move it, ";
    for (var subject :
        ListenerRegistry.of(context).map(ListenerRegistry::remaining).orElse(List.of())) {
      findings.about(subject).warn(stays + "add its group to tenure.listener-groups");
    }
    for (var name : context.getBeanNamesForType(MessageListenerContainer.class, true, false)) {
      findings.about("container bean " + name).warn(stays + "make it a @KafkaListener");
    }

    context
        .getBeansOfType(KafkaListenerEndpointRegistry.class)
        .forEach(
            (name, registry) ->
                findings
                    .about("registry " + name)
                    .warnIf(
                        !(registry instanceof ListenerRegistry),
                        stays + "use Spring Kafka's default registry"));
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
}
