package tenure.spring.internal.container;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.config.KafkaListenerConfigUtils;
import org.springframework.kafka.config.KafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.MessageListenerContainer;
import tenure.spring.internal.group.Services;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.PrivateField;

/**
 * Spring Kafka's registry, which replaces the containers of {@code tenure.listener-groups}.
 *
 * <p>The application's own factory builds each container first, so all its settings apply.
 */
public final class ListenerRegistry extends KafkaListenerEndpointRegistry {
  private static final String NAME =
      KafkaListenerConfigUtils.KAFKA_LISTENER_ENDPOINT_REGISTRY_BEAN_NAME;

  /** Selects every group. */
  public static final String ALL = "*";

  private final ConfigurableApplicationContext context;
  private final List<String> groups;

  /** The listeners that stay on Spring Kafka, as the report names them, by their IDs. */
  private final Map<String, String> remaining = new ConcurrentHashMap<>();

  /** In the order of their registration, which for retry topics is that of a record's way. */
  private final List<ListenerContainer> containers = new CopyOnWriteArrayList<>();

  private ListenerRegistry(ConfigurableApplicationContext context, List<String> groups) {
    this.context = context;
    this.groups = groups;
  }

  /** Returns the post-processor that installs the registry, if the property names a group. */
  public static BeanFactoryPostProcessor installer(ConfigurableApplicationContext context) {
    return beans -> {
      var groups = property(context, "tenure.listener-groups");
      if (!groups.isEmpty() && beans.containsBeanDefinition(NAME)) {
        install(context, beans, groups);
      }
    };
  }

  /** Ignores the registry of a parent context, whose own services run its listeners. */
  public static Optional<ListenerRegistry> of(ConfigurableApplicationContext context) {
    return context.containsLocalBean(NAME) && context.getBean(NAME) instanceof ListenerRegistry own
        ? Optional.of(own)
        : Optional.empty();
  }

  private static void install(
      ConfigurableApplicationContext context,
      ConfigurableListableBeanFactory beans,
      List<String> groups) {
    if (!(beans.getBeanDefinition(NAME) instanceof AbstractBeanDefinition definition)
        || !KafkaListenerEndpointRegistry.class.getName().equals(definition.getBeanClassName())) {
      throw new IllegalStateException(
          "tenure.listener-groups needs Spring Kafka's own KafkaListenerEndpointRegistry; remove"
              + " the bean "
              + NAME);
    }

    definition.setBeanClass(ListenerRegistry.class);
    definition.setInstanceSupplier(() -> new ListenerRegistry(context, groups));
    // That bean then starts first, with all listeners of a group at once.
    definition.setDependsOn("tenureServices");
    beans.addBeanPostProcessor(new Producers(property(context, "tenure.publishes")));
  }

  /** The bean of the properties does not exist yet. */
  private static List<String> property(ConfigurableApplicationContext context, String name) {
    return Binder.get(context.getEnvironment())
        .bind(name, Bindable.listOf(String.class))
        .orElse(List.of());
  }

  public List<ListenerContainer> containers() {
    return containers;
  }

  /** Names the listeners that stay on Spring Kafka. */
  public List<String> remaining() {
    return List.copyOf(remaining.values());
  }

  @Override
  public void start() {
    services().changeTogether(super::start);
  }

  @Override
  public void stop() {
    stopContainers();
    super.stop();
  }

  @Override
  public void stop(Runnable callback) {
    stopContainers();
    super.stop(callback);
  }

  @Override
  @SuppressWarnings("NullAway") // Spring Kafka returns null for an unknown ID.
  public MessageListenerContainer unregisterListenerContainer(String id) {
    containers.removeIf(each -> id.equals(each.getListenerId()));
    remaining.remove(id);
    return super.unregisterListenerContainer(id);
  }

  @Override
  protected MessageListenerContainer createListenerContainer(
      KafkaListenerEndpoint endpoint, KafkaListenerContainerFactory<?> factory) {
    // The group is known only once the factory has built the container.
    EndpointHooks.install(endpoint);
    var built = super.createListenerContainer(endpoint, factory);
    if (!isSelected(endpoint, built)) {
      // A listener is named once. Spring Kafka registers it before its retry topics.
      var id = Objects.requireNonNullElse(endpoint.getMainListenerId(), endpoint.getId());
      remaining.putIfAbsent(id, KafkaMethod.subjectOf(endpoint));
      return built;
    }

    var container = replace(endpoint, built);
    containers.add(container);
    return container;
  }

  /** Returns the containers of the retry topics and the dead-letter topic that follow one. */
  List<ListenerContainer> retriesOf(ListenerContainer container) {
    var main = Objects.requireNonNullElse(container.getMainListenerId(), container.getListenerId());
    return containers.stream()
        .dropWhile(each -> !each.equals(container))
        .filter(each -> main.equals(each.getMainListenerId()))
        .toList();
  }

  private Services services() {
    return context.getBean(Services.class);
  }

  /** Refuses at once, because the caller may start whichever container it gets. */
  private ListenerContainer replace(
      KafkaListenerEndpoint endpoint, MessageListenerContainer built) {
    var findings = new Findings().about(KafkaMethod.subjectOf(endpoint));
    findings.refuseIf(
        built.getClass() != ConcurrentMessageListenerContainer.class,
        "its container is a "
            + built.getClass().getName()
            + "; use a ConcurrentKafkaListenerContainerFactory");
    findings.refuseIf(
        !(endpoint instanceof MethodKafkaListenerEndpoint),
        "it is not a method; use a MethodKafkaListenerEndpoint");
    findings.check(PrivateField.CONSUMER_FACTORY::check);
    findings.throwIfRefused();

    var listener = new KafkaMethod(context, this, (MethodKafkaListenerEndpoint<?, ?>) endpoint);
    var factory = (ConsumerFactory<?, ?>) PrivateField.CONSUMER_FACTORY.require(built);
    return ListenerContainer.replace(context, listener, factory, built);
  }

  /** The groups of a listener's retry topics follow its own. */
  private boolean isSelected(KafkaListenerEndpoint endpoint, MessageListenerContainer built) {
    var main = endpoint.getMainListenerId();
    return groups.contains(ALL)
        || groups.stream().anyMatch(group -> group.equals(built.getGroupId()))
        || (main != null && getListenerContainer(main) instanceof ListenerContainer);
  }

  private void stopContainers() {
    services().changeTogether(() -> containers.forEach(ListenerContainer::stop));
  }
}
