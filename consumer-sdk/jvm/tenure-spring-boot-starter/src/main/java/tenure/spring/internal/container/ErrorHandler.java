package tenure.spring.internal.container;

import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CommonMixedErrorHandler;
import org.springframework.kafka.listener.FailedRecordProcessor;
import org.springframework.kafka.support.TopicPartitionOffset;
import org.springframework.util.ClassUtils;
import tenure.spring.internal.support.Findings;

/** The application's {@code CommonErrorHandler}, which other containers may use too. */
final class ErrorHandler {
  private final CommonErrorHandler handler;
  private final HandlerCall.EntryPoint entryPoint;
  private final List<FailureTracker> trackers = new ArrayList<>();

  /** What the handler knows of a failing record, between two of its calls. */
  static final class Counts {
    private final IdentityHashMap<Map<Thread, Object>, Object> states = new IdentityHashMap<>();
  }

  /** Throws {@link IllegalArgumentException} for an unknown version of Spring Kafka. */
  ErrorHandler(CommonErrorHandler handler, boolean takesBatches, Findings findings) {
    this.handler = handler;
    entryPoint = HandlerCall.EntryPoint.of(takesBatches, handler.seeksAfterHandling());

    var parts = Delegates.find(handler, CommonErrorHandler.class);
    for (var part : parts) {
      if (part instanceof FailedRecordProcessor processor) {
        trackers.add(new FailureTracker(processor, takesBatches, findings));
      }
    }

    // Each delegate of a mixed handler has the methods for only one kind of listener.
    if (!(handler instanceof CommonMixedErrorHandler)) {
      parts.forEach(part -> checkMethods(part.getClass(), findings));
    }
  }

  HandlerCall.Outcome handle(
      ListenerContainer container, ConsumerRecord<?, ?> record, Exception error, Counts counts) {
    return with(counts, () -> new HandlerCall(container, record).run(handler, entryPoint, error));
  }

  int attempt(ConsumerRecord<?, ?> record, Counts counts) {
    var position = new TopicPartitionOffset(record.topic(), record.partition(), record.offset());
    return Math.max(1, with(counts, () -> handler.deliveryAttempt(position)));
  }

  /** Returns where each {@code DeadLetterPublishingRecoverer} would send an empty record. */
  Set<String> destinationsOf(String topic) {
    return trackers.stream()
        .flatMap(tracker -> tracker.destinationOf(topic).stream())
        .collect(Collectors.toSet());
  }

  /** Lends a record's state to this thread. */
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
        trackers.stream()
            .flatMap(tracker -> tracker.statesByThread.stream())
            .forEach(
                byThread -> counts.states.compute(byThread, (any, old) -> byThread.remove(thread)));
      }
    }
  }

  private void checkMethods(Class<?> type, Findings findings) {
    if (isBuiltIn(type)) {
      return;
    }

    var name = ClassUtils.getShortName(type);
    var isInherited =
        entryPoint.methods().stream()
            .allMatch(method -> declarer(type, method) == CommonErrorHandler.class);
    findings.warnIf(
        isInherited,
        "its error handler "
            + name
            + " does not implement "
            + entryPoint.methods().get(0)
            + ", so it logs and drops each failed record; implement that method, or remove the"
            + " handler");
    findings.warnIf(
        !isBuiltIn(declarer(type, "handleOtherException")),
        name
            + ".handleOtherException is never called, and Tenure retries such failures; use"
            + " ErrorHandlingDeserializer to pass a deserializer's failure to the handler");
  }

  private static boolean isBuiltIn(Class<?> type) {
    return type.getPackageName().equals(CommonErrorHandler.class.getPackageName())
        || type.getEnclosingClass() == FailureTracker.class;
  }

  private static Class<?> declarer(Class<?> type, String name) {
    var parameters =
        ClassUtils.getMethod(CommonErrorHandler.class, name, (Class<?>[]) null).getParameterTypes();
    return ClassUtils.getMethod(type, name, parameters).getDeclaringClass();
  }
}
