package tenure.spring.internal.container;

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.RecordInterceptor;
import org.springframework.util.function.SingletonSupplier;
import tenure.BatchHandler;
import tenure.Message;
import tenure.Pause;
import tenure.RawRecord;
import tenure.Service;
import tenure.Topic;
import tenure.spring.TenureProperties;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Outputs;
import tenure.spring.internal.group.Services;
import tenure.spring.internal.kafka.ConsumerInterceptors;
import tenure.spring.internal.kafka.Deserializers;
import tenure.spring.internal.kafka.KafkaGroups;
import tenure.spring.internal.kafka.Records;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Tracing;
import tenure.spring.internal.transaction.NoDatabase;

/**
 * The container of a listener of either annotation, with its group's service in place of consumers.
 *
 * <p>The handlers of a service are fixed, so starting or stopping a container replaces the service.
 * Pausing does not, and keeps the partitions.
 */
public abstract class ListenerContainer extends ConcurrentMessageListenerContainer<Object, Object>
    implements Endpoint {
  private static final Logger LOG = LoggerFactory.getLogger(ListenerContainer.class);

  /** Bounds the remembered topics, whose names may come from records. */
  private static final int WARNINGS_MAX = 100;

  /** How often a partition checks whether its container has resumed. */
  private static final Duration PAUSE_CHECK = Duration.ofSeconds(1);

  private final ConfigurableApplicationContext context;
  private final Listener listener;

  /** The application may still change a container that it has taken from the registry. */
  private final Supplier<Setup> setup = SingletonSupplier.of(this::setUp);

  /** The dead-letter topics that the recoverer names at startup. */
  private final Supplier<List<String>> destinations = SingletonSupplier.of(this::findDestinations);

  /** The topics that only a recoverer's send has revealed. */
  private final Set<String> discovered = ConcurrentHashMap.newKeySet();

  /** The topics that a warning has named. */
  private final Set<String> warnedTopics = ConcurrentHashMap.newKeySet();

  // The inherited state needs a lock, which a thread holds while it waits for the listeners to
  // stop.
  private final Set<TopicPartition> pausedPartitions = ConcurrentHashMap.newKeySet();
  private volatile boolean isPaused;

  private final AtomicLong stopCount = new AtomicLong();

  /** A refused container may lack its deserializers, and never runs. */
  private record Setup(
      Description description,
      boolean hasDatabase,
      Optional<Integer> parallelKeys,
      Findings findings,
      Optional<Deserializers> deserializers,
      ConsumerInterceptors interceptors,
      Retries retries,
      Tracing tracing) {}

  /**
   * Spring's {@code ContainerTestUtils.waitForAssignment} queries a container only if its class has
   * such a name. Otherwise it waits for child containers, and there are none.
   */
  private static final class TenureKafkaMessageListenerContainer extends ListenerContainer {
    TenureKafkaMessageListenerContainer(
        ConfigurableApplicationContext context,
        Listener listener,
        ConsumerFactory<Object, Object> factory,
        ContainerProperties properties) {
      super(context, listener, factory, properties);
    }
  }

  private ListenerContainer(
      ConfigurableApplicationContext context,
      Listener listener,
      ConsumerFactory<Object, Object> factory,
      ContainerProperties properties) {
    super(factory, properties);
    this.context = context;
    this.listener = listener;
  }

  /** Returns a container with the state of one that has never started. */
  @SuppressWarnings("unchecked") // A container passes on whatever its deserializers return.
  public static ListenerContainer replace(
      ConfigurableApplicationContext context,
      Listener listener,
      ConsumerFactory<?, ?> factory,
      MessageListenerContainer built) {
    var container =
        new TenureKafkaMessageListenerContainer(
            context,
            listener,
            (ConsumerFactory<Object, Object>) factory,
            built.getContainerProperties());
    PrivateField.copyAll(built, container);
    return container;
  }

  /** Returns what is refused or different in this container and its listener. */
  public Findings findings() {
    return setup.get().findings();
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
  public Optional<Integer> parallelKeys() {
    return setup.get().parallelKeys();
  }

  @Override
  public boolean hasErrorHandler() {
    return retries().hasErrorHandler();
  }

  @Override
  public Set<String> recoveryTopics() {
    var topics = new HashSet<>(discovered);
    var retries = listener.retryTopics(this);
    topics.addAll(retries);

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
    var step = listener.step();
    for (var name : description().topics()) {
      var limited = description().transaction().limit(Topic.of(name, this::decode));
      var topic = parallelKeys().map(limited::parallelKeys).orElse(limited);
      if (step.isEmpty()) {
        subscribe(outputs, topic, message -> new Input(message, message.value(), null));
      } else {
        subscribe(
            outputs,
            topic.before(message -> prepare(step.get(), message)),
            message ->
                new Input(message, message.value().value(), message.value().result().prepared()));
      }
    }
  }

  /** Reveals a stop even if the container has started again. */
  long stopCount() {
    return stopCount.get();
  }

  boolean hasDatabase() {
    return setup.get().hasDatabase();
  }

  Listener listener() {
    return listener;
  }

  /** Returns a copy of the properties that Spring Kafka would give its consumers. */
  Map<String, Object> consumerProperties() {
    var properties = new HashMap<>(consumerFactory.getConfigurationProperties());
    propertiesFromConsumerPropertyOverrides()
        .forEach((name, value) -> properties.put(name.toString(), value));
    return properties;
  }

  boolean takesBatches() {
    return getContainerProperties().getMessageListener() instanceof BatchMessageListener;
  }

  Retries retries() {
    return setup.get().retries();
  }

  ConsumerInterceptors consumerInterceptors() {
    return setup.get().interceptors();
  }

  /** Releases the interceptors, once the container will not run again. */
  public void release() {
    consumerInterceptors().close();
  }

  Tracing tracing() {
    return setup.get().tracing();
  }

  public Optional<RecordInterceptor<Object, Object>> recordInterceptor() {
    return Optional.ofNullable(getRecordInterceptor());
  }

  public Optional<BatchInterceptor<Object, Object>> batchInterceptor() {
    return Optional.ofNullable(getBatchInterceptor());
  }

  /** Warns once for each topic. */
  void warnOfDirectSend(String topic, String reason) {
    if (warnedTopics.size() < WARNINGS_MAX && warnedTopics.add(topic)) {
      LOG.warn(
          "{} sends a record directly to {}, so it can repeat or overtake stored ones: {}",
          description().name(),
          topic,
          reason);
    }
  }

  /** Replaces the service with one that also publishes to {@code topic}. */
  void declare(String topic) {
    discovered.add(topic);
    services().refresh();
  }

  @Override
  protected void doStart() {
    setRunning(true);
    try {
      services().refresh();
    } catch (RuntimeException error) {
      // The other listeners of the group have stopped for this one.
      setRunning(false);
      services().refresh();
      throw error;
    }
  }

  @Override
  protected void doStop(Runnable callback, boolean isNormal) {
    stopCount.incrementAndGet();
    setRunning(false);
    setStoppedNormally(isNormal);
    try {
      services().refresh();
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
    var services = services();
    var group = services.find(description().group());

    // A service does not report its partitions, but a local one owns them all once it is ready.
    if (!group.isLocal()) {
      throw new UnsupportedOperationException(
          "the partitions of this container are known only in the local mode; set"
              + " tenure.service.local=true in a test, or call TenureServices.states to learn"
              + " whether it is ready");
    }
    if (!isRunning() || services.serviceOf(group).filter(Service::isReady).isEmpty()) {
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

  private Services services() {
    return context.getBean(Services.class);
  }

  private ConsumerRecord<Object, Object> decode(RawRecord raw) throws Exception {
    try {
      return setup.get().deserializers().orElseThrow().decode(raw);
    } catch (RuntimeException error) {
      throw listener.undecodable(error);
    }
  }

  /** A step has its own copy of the record, which must look as the listener's will. */
  private Input prepare(Listener.Step step, Message<ConsumerRecord<Object, Object>> message)
      throws Exception {
    var records = consumerInterceptors().onConsume(List.of(message.value()));
    return records.isEmpty()
        ? new Input(message, message.value(), Input.Unprepared.FILTERED)
        : step.prepare(new Input(message, records.get(0), null));
  }

  private <T> void subscribe(Outputs outputs, Topic<T> topic, Function<Message<T>, Input> input) {
    BatchHandler<T> handler =
        (messages, tx) -> {
          var inputs = messages.stream().map(input).toList();
          var records = inputs.stream().map(Input::record).toList();
          if (outputs.isManaged()) {
            checkActive(records);
          }
          new ContainerCall(this, inputs, new Sends(this, outputs, tx)).run();

          // The offset has already passed a dead letter or a deferred record.
          if (outputs.isManaged() && messages.stream().allMatch(each -> each.attempt() == 1)) {
            consumerInterceptors().reportCommit(records);
          }
        };

    var service = outputs.service();
    if (takesBatches()) {
      service.onBatch(topic, handler);
    } else {
      // Records that shared a transaction would share its persistence context and its events.
      service.on(
          topic.shareTransactions(false), (message, tx) -> handler.handle(List.of(message), tx));
    }
  }

  private void checkActive(List<ConsumerRecord<Object, Object>> records) {
    if (!isRunning()
        || isPaused
        || records.stream().map(Records::partitionOf).anyMatch(pausedPartitions::contains)) {
      throw new Pause(PAUSE_CHECK, "the application has paused " + description().name());
    }
  }

  private Setup setUp() {
    var findings = new Findings().about(listener.subject());
    var description = listener.describe(this, findings);
    findings.warnIf(
        !consumerFactory.getPostProcessors().isEmpty(),
        "the post-processors of its consumer factory do not run, because there is no Kafka"
            + " consumer; use a ConsumerInterceptor");
    Tracing.detach(getContainerProperties().getMessageListener());

    var hasDatabase = !NoDatabase.isRequested(context, description.group());
    findings.refuseIf(
        !hasDatabase && takesBatches() && getCommonErrorHandler() != null,
        "the error handler of a batch needs a rollback to find its record, and the group has no"
            + " database; use a record listener, or remove the error handler");

    var handler =
        Optional.ofNullable(getCommonErrorHandler())
            .flatMap(
                each -> findings.attempt(() -> new ErrorHandler(each, takesBatches(), findings)));

    // Spring Kafka passes a deserializer's failure to the error handler or the batch listener.
    var passesFailures =
        description.kind() == Endpoint.Kind.KAFKA_LISTENER
            && (handler.isPresent() || takesBatches());
    var deserializers =
        findings.attempt(
            () ->
                new Deserializers(
                    consumerFactory, description.consumerProperties(), passesFailures));
    var interceptors =
        new ConsumerInterceptors(description.consumerProperties(), description.group(), findings);

    var parallelKeys = ParallelKeys.of(description.consumerProperties(), takesBatches(), findings);

    return new Setup(
        description,
        hasDatabase,
        parallelKeys,
        findings,
        deserializers,
        interceptors,
        new Retries(handler.orElse(null), parallelKeys.isPresent()),
        Tracing.of(context));
  }

  private List<String> findDestinations() {
    var names = getContainerProperties().getTopics();
    return names == null
        ? List.of()
        : Stream.of(names).flatMap(topic -> retries().destinationsOf(topic).stream()).toList();
  }

  private boolean reads(String topic) {
    var pattern = getContainerProperties().getTopicPattern();
    return pattern == null
        ? description().topics().contains(topic)
        : pattern.matcher(topic).matches();
  }

  private static UnsupportedOperationException assignedByTenure() {
    return new UnsupportedOperationException(
        "Tenure assigns the partitions of this container; call TenureServices.states to learn"
            + " whether it is ready");
  }
}
