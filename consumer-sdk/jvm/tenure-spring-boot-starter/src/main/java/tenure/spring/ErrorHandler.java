package tenure.spring;

import java.time.Duration;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.kafka.listener.BackOffHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ContainerPausingBackOffHandler;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultBackOffHandler;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.FailedRecordProcessor;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.TopicPartitionOffset;
import org.springframework.util.ReflectionUtils;

/**
 * The application's {@code DefaultErrorHandler}, which other containers may use too.
 *
 * <p>It counts attempts by thread, and sleeps between them. A record's attempts change threads
 * here, and sleeping would keep the transaction open, so this class reaches into its private state.
 */
final class ErrorHandler {
  private static final Logger LOG = LoggerFactory.getLogger(ErrorHandler.class);

  private static final ThreadLocal<@Nullable Duration> BACK_OFF = new ThreadLocal<>();

  /** The methods that Spring Kafka may call in place of {@code handleOne}. */
  private static final Set<String> UNCALLED =
      Set.of("handleRemaining", "handleBatch", "handleBatchAndReturnRemaining");

  private final DefaultErrorHandler handler;
  private final List<Map<Thread, Object>> statesByThread = new ArrayList<>();
  private final @Nullable BiFunction<Object, Object, @Nullable Object> destinations;

  /** What the handler knows of one partition, between two of its calls. */
  static final class Counts {
    private final IdentityHashMap<Map<Thread, Object>, Object> states = new IdentityHashMap<>();
  }

  /**
   * The handler's decision. Its recoverer has failed if it has neither recovered nor backed off.
   *
   * @param backOff the delay of the next attempt
   */
  record Outcome(boolean isRecovered, @Nullable Duration backOff) {}

  /** Throws {@link IllegalArgumentException} if Tenure cannot call the handler. */
  @SuppressWarnings("unchecked") // These are the types of Spring Kafka's fields.
  ErrorHandler(CommonErrorHandler common) {
    handler = supported(common);
    var tracker =
        PrivateField.of(FailedRecordProcessor.class, "failureTracker", Object.class)
            .require(handler);
    var type = tracker.getClass();

    // Spring Kafka 4.2 also counts failed recoveries.
    var fields = new ArrayList<>(List.of(PrivateField.of(type, "failures", Map.class)));
    PrivateField.find(type, "recoveryFailures", Map.class).ifPresent(fields::add);
    fields.forEach(field -> statesByThread.add((Map<Thread, Object>) field.require(tracker)));
    checkThreadState(type, fields);

    replaceSleep(tracker);

    var recoverer = PrivateField.of(type, "recoverer", Object.class).require(tracker);
    if (recoverer instanceof DeadLetterPublishingRecoverer) {
      divertTemplates(recoverer);
      destinations =
          (BiFunction<Object, Object, @Nullable Object>)
              PrivateField.of(recoverer.getClass(), "destinationResolver", BiFunction.class)
                  .require(recoverer);
    } else {
      destinations = null;
    }
  }

  @SuppressWarnings("NullAway") // Spring Kafka itself passes no consumer at times.
  Outcome handle(
      ListenerContainer container, ConsumerRecord<?, ?> record, Exception error, Counts counts) {
    try {
      var isRecovered = with(counts, () -> handler.handleOne(error, record, null, container));
      return new Outcome(isRecovered, BACK_OFF.get());
    } finally {
      BACK_OFF.remove();
    }
  }

  int attempt(ConsumerRecord<?, ?> record, Counts counts) {
    var position = new TopicPartitionOffset(record.topic(), record.partition(), record.offset());
    return with(counts, () -> handler.deliveryAttempt(position));
  }

  /** Returns where a {@code DeadLetterPublishingRecoverer} would send an empty record. */
  Set<String> destinationsOf(String topic) {
    var record = new ConsumerRecord<>(topic, 0, 0, "", "");
    var error =
        new ListenerExecutionFailedException(
            "Tenure looks up the dead-letter topic", new RuntimeException("no record has failed"));
    try {
      return destinations != null && destinations.apply(record, error) instanceof TopicPartition to
          ? Set.of(to.topic())
          : Set.of();
    } catch (RuntimeException failure) {
      LOG.debug("the dead-letter topic of {} depends on the record", topic, failure);
      return Set.of();
    }
  }

  /** Lends a partition's state to this thread. */
  private <T> T with(Counts counts, Supplier<T> call) {
    var thread = Thread.currentThread();
    synchronized (counts.states) {
      counts.states.forEach((byThread, state) -> byThread.put(thread, state));
      counts.states.clear();
    }

    try {
      return call.get();
    } finally {
      synchronized (counts.states) {
        statesByThread.forEach(
            byThread -> counts.states.compute(byThread, (any, old) -> byThread.remove(thread)));
      }
    }
  }

  /** Any other handler may inherit a {@code handleOne} that logs and drops the record. */
  private static DefaultErrorHandler supported(CommonErrorHandler common) {
    if (!(common instanceof DefaultErrorHandler handler)) {
      throw new IllegalArgumentException(
          "Tenure cannot call its "
              + common.getClass().getName()
              + "; use a DefaultErrorHandler, or none to retry each record until it succeeds");
    }

    ReflectionUtils.doWithMethods(
        handler.getClass(),
        method -> {
          throw new IllegalArgumentException(
              "its error handler overrides "
                  + method.getName()
                  + "; move that code to a recoverer or a RetryListener");
        },
        method ->
            !method.getDeclaringClass().isAssignableFrom(DefaultErrorHandler.class)
                && (UNCALLED.contains(method.getName())
                    || (method.getName().equals("handleOne") && handler.seeksAfterHandling())));
    return handler;
  }

  /**
   * A later version may count something else by thread, which would start again at each attempt.
   */
  private static void checkThreadState(Class<?> tracker, List<PrivateField> known) {
    for (var field : tracker.getDeclaredFields()) {
      if (field.getGenericType().getTypeName().contains(Thread.class.getName())
          && !known.contains(new PrivateField(field))) {
        throw new IllegalArgumentException(
            "Tenure does not support this version of DefaultErrorHandler, which keeps "
                + field.getName()
                + " for each thread; upgrade Tenure");
      }
    }
  }

  private static void replaceSleep(Object tracker) {
    var field = PrivateField.of(tracker.getClass(), "backOffHandler", BackOffHandler.class);
    var own = (BackOffHandler) field.require(tracker);
    if (own instanceof NotedBackOff) {
      return;
    }

    if (own.getClass() != DefaultBackOffHandler.class
        && own.getClass() != ContainerPausingBackOffHandler.class) {
      throw new IllegalArgumentException(
          "Tenure pauses the partition between attempts; remove the BackOffHandler of its error"
              + " handler");
    }
    field.set(tracker, new NotedBackOff(own));
  }

  /** The templates of a recoverer are often not beans. */
  @SuppressWarnings("unchecked") // It is the type of Spring Kafka's field.
  private static void divertTemplates(Object recoverer) {
    var field = PrivateField.of(recoverer.getClass(), "templateResolver", Function.class);
    var own = (Function<Object, @Nullable Object>) field.require(recoverer);
    if (!(own instanceof DivertedTemplates)) {
      field.set(recoverer, new DivertedTemplates(own));
    }
  }

  private record DivertedTemplates(Function<Object, @Nullable Object> own)
      implements Function<Object, @Nullable Object> {
    @Override
    public @Nullable Object apply(Object record) {
      var template = own.apply(record);
      Producers.install(template);
      return template;
    }
  }

  private record NotedBackOff(BackOffHandler own) implements BackOffHandler {
    @Override
    public void onNextBackOff(
        @Nullable MessageListenerContainer container, Exception error, long delayMs) {
      if (container instanceof ListenerContainer) {
        BACK_OFF.set(Duration.ofMillis(delayMs));
      } else {
        own.onNextBackOff(container, error, delayMs);
      }
    }
  }
}
