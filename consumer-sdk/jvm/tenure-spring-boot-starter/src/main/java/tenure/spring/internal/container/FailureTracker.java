package tenure.spring.internal.container;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.BiFunction;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.kafka.KafkaException.Level;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BackOffHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ContainerPausingBackOffHandler;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultBackOffHandler;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.FailedRecordProcessor;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.RecoveryStrategy;
import org.springframework.kafka.listener.SeekUtils;
import tenure.spring.internal.kafka.ProducerParts;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Proxies;

/**
 * The part of a {@code DefaultErrorHandler} that counts attempts, backs off and recovers.
 *
 * <p>It counts by thread, and sleeps between attempts. A record's attempts change threads here, and
 * sleeping would keep the transaction open, so this class replaces those parts. For Spring Kafka's
 * own containers, the replacements only delegate.
 */
final class FailureTracker {
  private static final Logger LOG = LoggerFactory.getLogger(FailureTracker.class);

  final List<Map<Thread, Object>> statesByThread = new ArrayList<>();

  private final RecoveryStrategy tracker;
  private final @Nullable BiFunction<Object, Object, @Nullable Object> destinations;

  /** Throws {@link IllegalArgumentException} for an unknown version of Spring Kafka. */
  @SuppressWarnings("unchecked") // These are the types of Spring Kafka's fields.
  FailureTracker(FailedRecordProcessor handler, boolean takesBatches, Findings findings) {
    tracker = (RecoveryStrategy) PrivateField.FAILURE_TRACKER.require(handler);
    statesByThread.add((Map<Thread, Object>) PrivateField.FAILURES.require(tracker));
    if (PrivateField.RECOVERY_FAILURES.exists()) {
      statesByThread.add((Map<Thread, Object>) PrivateField.RECOVERY_FAILURES.require(tracker));
    }

    // A later version may count something else by thread, which would start again at each attempt.
    for (var name : PrivateField.unknownThreadState(tracker.getClass())) {
      findings.refuse(
          "Tenure does not support this version of DefaultErrorHandler, which keeps "
              + name
              + " for each thread; upgrade Tenure");
    }

    replaceSleep(findings);
    if (takesBatches && handler instanceof DefaultErrorHandler) {
      replaceFallback(handler);
    }

    var recoverer = Proxies.target(PrivateField.RECOVERER.require(tracker), Object.class);
    if (recoverer instanceof DeadLetterPublishingRecoverer) {
      divertTemplates(recoverer);
      destinations =
          (BiFunction<Object, Object, @Nullable Object>)
              PrivateField.DESTINATION_RESOLVER.require(recoverer);
    } else {
      destinations = null;
      findings.warnIf(
          !Delegates.find(recoverer, KafkaTemplate.class).stream().allMatch(Producers::isInstalled),
          "its recoverer has a KafkaTemplate whose sends bypass the outbox, and can repeat; make"
              + " that template a bean");
    }
  }

  /** Returns where a {@code DeadLetterPublishingRecoverer} would send an empty record. */
  Optional<String> destinationOf(String topic) {
    var record = new ConsumerRecord<>(topic, 0, 0, "", "");
    var error =
        new ListenerExecutionFailedException(
            "Tenure looks up the dead-letter topic", new RuntimeException("no record has failed"));
    try {
      return destinations != null && destinations.apply(record, error) instanceof TopicPartition to
          ? Optional.of(to.topic())
          : Optional.empty();
    } catch (RuntimeException failure) {
      LOG.debug("the dead-letter topic of {} depends on the record", topic, failure);
      return Optional.empty();
    }
  }

  private void replaceSleep(Findings findings) {
    var found = (BackOffHandler) PrivateField.BACK_OFF_HANDLER.require(tracker);
    var own = found instanceof NotedBackOff noted ? noted.own() : found;
    PrivateField.BACK_OFF_HANDLER.set(tracker, new NotedBackOff(own));

    findings.warnIf(
        own.getClass() != DefaultBackOffHandler.class
            && own.getClass() != ContainerPausingBackOffHandler.class,
        "the BackOffHandler of its error handler is not called, because Tenure pauses the partition"
            + " between attempts; move its other work to a RetryListener");
  }

  private void replaceFallback(FailedRecordProcessor handler) {
    var own = (CommonErrorHandler) PrivateField.BATCH_FALLBACK.require(handler);
    if (!(own instanceof CountedFallback)) {
      PrivateField.BATCH_FALLBACK.set(handler, new CountedFallback(own, tracker));
    }
  }

  /** The templates of a recoverer are often not beans. */
  @SuppressWarnings("unchecked") // It is the type of Spring Kafka's field.
  private static void divertTemplates(Object recoverer) {
    ProducerParts.checkVersion();

    var own =
        (Function<Object, @Nullable Object>) PrivateField.TEMPLATE_RESOLVER.require(recoverer);
    if (!(own instanceof DivertedTemplates)) {
      PrivateField.TEMPLATE_RESOLVER.set(recoverer, new DivertedTemplates(own));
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
      HandlerCall.current()
          .ifPresentOrElse(
              call -> call.backOff(Duration.ofMillis(delayMs)),
              () -> own.onNextBackOff(container, error, delayMs));
    }
  }

  /**
   * Counts the failure of a batch as that of its only record. Spring Kafka would make all attempts
   * within this call, unless the exception names a record.
   */
  private record CountedFallback(CommonErrorHandler own, RecoveryStrategy tracker)
      implements CommonErrorHandler {
    @Override
    public void handleBatch(
        Exception error,
        ConsumerRecords<?, ?> batch,
        Consumer<?, ?> consumer,
        MessageListenerContainer container,
        Runnable listener) {
      if (HandlerCall.current().isEmpty()) {
        own.handleBatch(error, batch, consumer, container, listener);
        return;
      }

      var records = new ArrayList<ConsumerRecord<?, ?>>();
      batch.forEach(records::add);
      SeekUtils.seekOrRecover(
          error, records, consumer, container, false, tracker, logger(), Level.DEBUG);
    }

    @Override
    public void onPartitionsAssigned(
        Consumer<?, ?> consumer, Collection<TopicPartition> partitions, Runnable publishPause) {
      own.onPartitionsAssigned(consumer, partitions, publishPause);
    }
  }
}
