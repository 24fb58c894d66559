package tenure.spring;

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.config.AbstractKafkaListenerEndpoint;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.RecordInterceptor;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.function.SingletonSupplier;
import tenure.BatchHandler;
import tenure.Message;
import tenure.Pause;
import tenure.Topic;

/**
 * The container of a {@code @KafkaListener}, with its group's service in place of consumers.
 *
 * <p>The handlers of a service are fixed, so starting or stopping a container replaces the service.
 * Pausing does not, and keeps the partitions.
 */
abstract class ListenerContainer extends ConcurrentMessageListenerContainer<Object, Object>
    implements Endpoint {
  private static final Logger LOG = LoggerFactory.getLogger(ListenerContainer.class);

  /** Bounds the remembered topics, whose names may come from records. */
  private static final int WARNINGS_MAX = 100;

  /** How often a partition checks whether its container has resumed. */
  private static final Duration PAUSE_CHECK = Duration.ofSeconds(1);

  private final ConfigurableApplicationContext context;
  private final ListenerRegistry registry;
  private final MethodKafkaListenerEndpoint<?, ?> endpoint;
  private final ListenerNames.Entry listener;

  /** The application may still change a container that it has taken from the registry. */
  private final Supplier<Setup> setup = SingletonSupplier.of(this::setUp);

  /** The dead-letter topics that the recoverer names at startup. */
  private final Supplier<List<String>> destinations = SingletonSupplier.of(this::findDestinations);

  /** The topics that only a recoverer's send has revealed. */
  private final Set<String> discovered = ConcurrentHashMap.newKeySet();

  /** The topics that a warning has named. */
  private final Set<String> undeclared = ConcurrentHashMap.newKeySet();

  // The inherited state needs a lock, which a thread holds while it waits for the listeners to
  // stop.
  private final Set<TopicPartition> pausedPartitions = ConcurrentHashMap.newKeySet();
  private volatile boolean isPaused;

  private record Setup(
      Description description, Deserializers deserializers, Retries retries, Tracing tracing) {}

  /**
   * Spring's {@code ContainerTestUtils.waitForAssignment} queries a container only if its class has
   * such a name. Otherwise it waits for child containers, and there are none.
   */
  private static final class TenureKafkaMessageListenerContainer extends ListenerContainer {
    TenureKafkaMessageListenerContainer(
        ConfigurableApplicationContext context,
        ListenerRegistry registry,
        MethodKafkaListenerEndpoint<?, ?> endpoint,
        ListenerNames.Entry listener,
        MessageListenerContainer built) {
      super(context, registry, endpoint, listener, built);
    }
  }

  private ListenerContainer(
      ConfigurableApplicationContext context,
      ListenerRegistry registry,
      MethodKafkaListenerEndpoint<?, ?> endpoint,
      ListenerNames.Entry listener,
      MessageListenerContainer built) {
    super(consumerFactory(built), built.getContainerProperties());
    this.context = context;
    this.registry = registry;
    this.endpoint = endpoint;
    this.listener = listener;
  }

  /** Returns a container with the state of one that has never started. */
  static ListenerContainer replace(
      ConfigurableApplicationContext context,
      ListenerRegistry registry,
      KafkaListenerEndpoint endpoint,
      ListenerNames.Entry listener,
      MessageListenerContainer built) {
    if (built.getClass() != ConcurrentMessageListenerContainer.class) {
      throw new IllegalArgumentException(
          "its container is a "
              + built.getClass().getName()
              + "; use a ConcurrentKafkaListenerContainerFactory");
    }
    if (!(endpoint instanceof MethodKafkaListenerEndpoint<?, ?> method)) {
      throw new IllegalArgumentException("it is not a method; use a MethodKafkaListenerEndpoint");
    }

    var replies =
        PrivateField.of(AbstractKafkaListenerEndpoint.class, "replyTemplate", KafkaTemplate.class);
    Producers.install(replies.get(method));

    var container =
        new TenureKafkaMessageListenerContainer(context, registry, method, listener, built);
    ReflectionUtils.shallowCopyFieldState(built, container);
    return container;
  }

  /** Returns a name that the application's developer knows, which a generated ID is not. */
  static String describe(KafkaListenerEndpoint endpoint) {
    var id = String.valueOf(endpoint.getId());
    if (!id.startsWith("org.springframework.kafka.")
        || !(endpoint instanceof MethodKafkaListenerEndpoint<?, ?> method)) {
      return id;
    }

    var type = AopProxyUtils.ultimateTargetClass(method.getBean()).getSimpleName();
    return method.getMethod() == null ? type : type + "." + method.getMethod().getName();
  }

  @Override
  public Description description() {
    return setup.get().description();
  }

  @Override
  public boolean startsAutomatically() {
    return super.isAutoStartup();
  }

  @Override
  public boolean isAutoStartup() {
    return super.isAutoStartup() && context.getBean(TenureProperties.class).autoStartup();
  }

  @Override
  public boolean isEnabled() {
    return isRunning();
  }

  @Override
  public void setEnabled(boolean isEnabled) {
    setRunning(isEnabled);
  }

  @Override
  public boolean hasErrorHandler() {
    return retries().hasErrorHandler();
  }

  @Override
  public Set<String> recoveryTopics() {
    var topics = new HashSet<>(discovered);
    var retries = registry.retriesOf(this);
    retries.forEach(each -> topics.addAll(each.description().topics()));

    // The resolver of retry topics would log a failure.
    if (retries.isEmpty()) {
      topics.addAll(destinations.get());
    }
    return topics;
  }

  @Override
  public Set<String> discoveredTopics() {
    return Set.copyOf(discovered);
  }

  @Override
  public void addTo(Outputs outputs) {
    BatchHandler<ConsumerRecord<Object, Object>> handler =
        (messages, tx) -> {
          var records = messages.stream().map(Message::value).toList();
          if (outputs.isManaged()) {
            checkActive(records);
          }
          new ContainerCall(this, records, new Sends(this, outputs, tx)).run();
        };

    var service = outputs.service();
    for (var name : description().topics()) {
      var topic = description().transaction().limit(Topic.of(name, setup.get().deserializers()));
      if (takesBatches()) {
        service.onBatch(topic, handler);
      } else {
        service.on(
            topic.shareTransactions(false), (message, tx) -> handler.handle(List.of(message), tx));
      }
    }
    service.limitCalls(getConcurrency(), description().topics());
  }

  boolean takesBatches() {
    return getContainerProperties().getMessageListener() instanceof BatchMessageListener;
  }

  Retries retries() {
    return setup.get().retries();
  }

  Tracing tracing() {
    return setup.get().tracing();
  }

  Optional<RecordInterceptor<Object, Object>> recordInterceptor() {
    return Optional.ofNullable(getRecordInterceptor());
  }

  Optional<BatchInterceptor<Object, Object>> batchInterceptor() {
    return Optional.ofNullable(getBatchInterceptor());
  }

  void warnOfUndeclared(String topic) {
    if (undeclared.size() < WARNINGS_MAX && undeclared.add(topic)) {
      LOG.warn(
          "{} sends to {}, which is not in tenure.publishes; such a record is sent at once, and"
              + " again with each retry",
          description().name(),
          topic);
    }
  }

  /** Replaces the service with one that also publishes to {@code topic}. */
  void declare(String topic) {
    discovered.add(topic);
    registry.services().refresh();
  }

  @Override
  protected void doStart() {
    setRunning(true);
    try {
      registry.services().refresh();
    } catch (RuntimeException error) {
      // The other listeners of the group have stopped for this one.
      setRunning(false);
      registry.services().refresh();
      throw error;
    }
  }

  @Override
  protected void doStop(Runnable callback, boolean isNormal) {
    setRunning(false);
    setStoppedNormally(isNormal);
    try {
      registry.services().refresh();
    } finally {
      callback.run();
    }
  }

  @Override
  public boolean isChildRunning() {
    return isRunning();
  }

  @Override
  public void pause() {
    isPaused = true;
  }

  @Override
  public void resume() {
    isPaused = false;
  }

  @Override
  public boolean isPauseRequested() {
    return isPaused;
  }

  @Override
  public boolean isContainerPaused() {
    return isPaused;
  }

  @Override
  public void pausePartition(TopicPartition partition) {
    pausedPartitions.add(partition);
  }

  @Override
  public void resumePartition(TopicPartition partition) {
    pausedPartitions.remove(partition);
  }

  @Override
  public boolean isPartitionPauseRequested(TopicPartition partition) {
    return pausedPartitions.contains(partition);
  }

  @Override
  public boolean isPartitionPaused(TopicPartition partition) {
    return pausedPartitions.contains(partition);
  }

  @Override
  public Collection<TopicPartition> getAssignedPartitions() {
    var services = registry.services();
    var group = services.find(description().group());

    // A service does not report its partitions, but a local one owns them all once it is ready.
    if (!group.isLocal()) {
      throw new UnsupportedOperationException(
          "the partitions of this container are known only in the local mode; set"
              + " tenure.service.local=true in a test, or call TenureServices.states to learn"
              + " whether it is ready");
    }
    if (!isRunning() || services.state(group) != TenureServices.State.READY) {
      return List.of();
    }
    return KafkaGroups.partitions(
        this::reads, description().consumerProperties(), group.startupTimeout());
  }

  @Override
  public Map<String, Collection<TopicPartition>> getAssignmentsByClientId() {
    throw assignedByTenure();
  }

  @Override
  public void enforceRebalance() {
    throw assignedByTenure();
  }

  private void checkActive(List<ConsumerRecord<Object, Object>> records) {
    if (!isRunning()
        || isPaused
        || records.stream().map(Retries::partitionOf).anyMatch(pausedPartitions::contains)) {
      throw new Pause(PAUSE_CHECK, "the application has paused " + description().name());
    }
  }

  private Setup setUp() {
    var name = describe(endpoint);
    return Groups.explain(
        "@KafkaListener " + name,
        () -> {
          ContainerChecks.check(context, name, this);
          var transaction =
              ContainerChecks.transaction(context, name, endpoint, listener, takesBatches());

          Tracing.detach(getContainerProperties().getMessageListener());

          var properties = consumerProperties();
          var description =
              new Description(
                  name,
                  Objects.requireNonNull(getGroupId()),
                  topics(),
                  context.getBean(TenureProperties.class).publishes(),
                  properties,
                  getConcurrency(),
                  transaction);

          // Spring Kafka passes a deserializer's failure to the error handler or the batch
          // listener.
          var handler = getCommonErrorHandler();
          var passesFailures = handler != null || takesBatches();
          return new Setup(
              description,
              new Deserializers(consumerFactory, properties, passesFailures),
              new Retries(handler == null ? null : new ErrorHandler(handler)),
              Tracing.of(context));
        });
  }

  private List<String> findDestinations() {
    var names = getContainerProperties().getTopics();
    return names == null
        ? List.of()
        : Stream.of(names).flatMap(topic -> retries().destinationsOf(topic).stream()).toList();
  }

  private Map<String, Object> consumerProperties() {
    var properties = new HashMap<>(consumerFactory.getConfigurationProperties());
    propertiesFromConsumerPropertyOverrides()
        .forEach((name, value) -> properties.put(name.toString(), value));

    // With Tenure's default, a new group would handle records that it skips under Spring Kafka.
    properties.putIfAbsent(ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "latest");
    return properties;
  }

  private List<String> topics() {
    var names = getContainerProperties().getTopics();
    return names != null
        ? List.of(names)
        : List.of(
            Endpoint.topicsOf(
                Objects.requireNonNull(getContainerProperties().getTopicPattern()).pattern()));
  }

  private boolean reads(String topic) {
    var pattern = getContainerProperties().getTopicPattern();
    return pattern == null ? topics().contains(topic) : pattern.matcher(topic).matches();
  }

  private static UnsupportedOperationException assignedByTenure() {
    return new UnsupportedOperationException(
        "Tenure assigns the partitions of this container; call TenureServices.states to learn"
            + " whether it is ready");
  }

  @SuppressWarnings("unchecked") // A container passes on whatever its deserializers return.
  private static ConsumerFactory<Object, Object> consumerFactory(MessageListenerContainer built) {
    return (ConsumerFactory<Object, Object>)
        PrivateField.of(
                AbstractMessageListenerContainer.class, "consumerFactory", ConsumerFactory.class)
            .require(built);
  }
}
