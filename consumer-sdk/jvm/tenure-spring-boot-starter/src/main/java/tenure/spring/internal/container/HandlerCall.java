package tenure.spring.internal.container;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.jspecify.annotations.Nullable;
import org.springframework.kafka.listener.CommonErrorHandler;
import tenure.Service;
import tenure.spring.internal.kafka.Records;
import tenure.spring.internal.support.Proxies;
import tenure.spring.internal.transaction.CallTransaction;

/**
 * Passes one failed record to an error handler, and observes what the handler decides.
 *
 * <p>The offset passes the record only if the handler returns, reports the record as handled, and
 * neither backs off nor seeks to it.
 */
final class HandlerCall {
  private static final ThreadLocal<HandlerCall> CURRENT = new ThreadLocal<>();

  /** The method that Spring Kafka's container calls. */
  enum EntryPoint {
    ONE,
    REMAINING,
    BATCH,
    BATCH_AND_REMAINING;

    static EntryPoint of(boolean takesBatches, boolean seeksAfterHandling) {
      if (takesBatches) {
        return seeksAfterHandling ? BATCH : BATCH_AND_REMAINING;
      }
      return seeksAfterHandling ? REMAINING : ONE;
    }

    /** Returns the methods of which a handler must implement one. */
    List<String> methods() {
      return switch (this) {
        case ONE -> List.of("handleOne");
        case REMAINING -> List.of("handleRemaining");
        case BATCH -> List.of("handleBatch");
        case BATCH_AND_REMAINING -> List.of("handleBatch", "handleBatchAndReturnRemaining");
      };
    }
  }

  /**
   * The handler's decision.
   *
   * @param backOff the delay of the next attempt, if the handler has chosen one
   */
  record Outcome(boolean passesRecord, @Nullable Duration backOff) {}

  private final ListenerContainer container;
  private final ConsumerRecord<?, ?> record;
  private final TopicPartition partition;
  private final CallTransaction transaction = ContainerCall.transaction();

  /** The offset that a consumer would return next. */
  private long position;

  private @Nullable Duration backOff;

  HandlerCall(ListenerContainer container, ConsumerRecord<?, ?> record) {
    this.container = container;
    this.record = record;
    partition = Records.partitionOf(record);
    position = record.offset() + 1;
  }

  static Optional<HandlerCall> current() {
    return Optional.ofNullable(CURRENT.get());
  }

  void backOff(Duration delay) {
    backOff = delay;
  }

  Outcome run(CommonErrorHandler handler, EntryPoint entryPoint, Exception error) {
    var stopCount = container.stopCount();
    CURRENT.set(this);
    try {
      var isHandled = invoke(handler, entryPoint, error);

      // The handler has stopped the container and withheld the offset, so a restart must repeat it.
      var isWithheld = !handler.isAckAfterHandle() && container.stopCount() != stopCount;
      return new Outcome(isHandled && !isRewound() && !isWithheld && backOff == null, backOff);
    } catch (Exception failure) {
      // Spring Kafka's handlers throw after every seek, and log a failure of their recoverer.
      if (!isRewound()) {
        var name = container.description().name();
        var message = "the error handler of " + name + " has thrown, so its record comes again";
        Service.logFailure(message, failure);
      }
      return new Outcome(false, backOff);
    } finally {
      CURRENT.remove();
    }
  }

  /** Returns whether the handler reports the record as handled. */
  private boolean invoke(CommonErrorHandler handler, EntryPoint entryPoint, Exception error) {
    Consumer<?, ?> consumer = Proxies.implement(Consumer.class, this::answer);
    Runnable listener =
        () ->
            transaction.refuse(
                "an error handler cannot call the listener; let it throw to have the record"
                    + " retried");

    return switch (entryPoint) {
      case ONE -> handler.handleOne(error, record, consumer, container);
      case REMAINING -> {
        handler.handleRemaining(error, new ArrayList<>(List.of(record)), consumer, container);
        yield true;
      }
      case BATCH -> {
        handler.handleBatch(error, Records.polled(List.of(record)), consumer, container, listener);
        yield true;
      }
      case BATCH_AND_REMAINING -> {
        var remaining =
            handler.handleBatchAndReturnRemaining(
                error, Records.polled(List.of(record)), consumer, container, listener);
        yield remaining == null || remaining.isEmpty();
      }
    };
  }

  /** Stands in for a consumer that has just returned the record. */
  private @Nullable Object answer(Object proxy, Method method, Object[] arguments) {
    return switch (method.getName()) {
      case "seek" -> {
        seek(
            arguments[0],
            arguments[1] instanceof OffsetAndMetadata target
                ? target.offset()
                : (Long) arguments[1]);
        yield null;
      }
      case "position" -> position;
      case "assignment" -> Set.of(partition);
      // The offset commits with the transaction.
      case "commitSync", "commitAsync" -> null;
      // A DeadLetterPublishingRecoverer checks its partition, which the outbox ignores. Without
      // one,
      // an empty list makes it leave the choice to its producer.
      case "partitionsFor" -> container.hasDatabase() ? null : List.of();
      default -> Delivery.answerWithoutConsumer(proxy, method, arguments);
    };
  }

  private void seek(Object sought, long offset) {
    if (!partition.equals(sought) || (offset != record.offset() && offset != record.offset() + 1)) {
      transaction.refuse(
          "an error handler can seek only to its record or to the next one; move offsets with"
              + " `tenure offsets reset`");
    }
    position = offset;
  }

  private boolean isRewound() {
    return position == record.offset();
  }
}
