package tenure.spring;

import static tenure.spring.World.JDBC;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.springframework.beans.factory.config.AutowireCapableBeanFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistrar;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.CommonContainerStoppingErrorHandler;
import org.springframework.kafka.listener.CommonDelegatingErrorHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.RecordInterceptor;
import org.springframework.messaging.handler.annotation.support.DefaultMessageHandlerMethodFactory;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.backoff.FixedBackOff;
import tenure.Reject;
import tenure.RetryAfter;

/** A listener and its error handler. Of the records 0 to 4, record 2 writes and then fails. */
final class HandlerCase {
  final String name;
  final String expected;
  final boolean takesBatches;

  private final String kind;

  /** The failure of record 2 after which the handler makes its last decision. */
  private final int lastFailure;

  private final AtomicInteger failures = new AtomicInteger();
  private final AtomicInteger handlerCalls = new AtomicInteger();
  private volatile boolean isRepaired;
  private boolean usesJpa;

  private HandlerCase(String name, int lastFailure, String expected) {
    this.name = name;
    this.lastFailure = lastFailure;
    this.expected = expected;
    takesBatches = name.startsWith("batch-");
    kind = name.replace("batch-", "");
  }

  static List<HandlerCase> all() {
    var published = "rows [0, 1, 3, 4], sent [2], handler calls 3";
    var dropped = "rows [0, 1, 3, 4], sent [], handler calls 0";
    var kept = "rows [0, 1, 2, 3, 4], sent [], handler calls ";

    var cases = new ArrayList<HandlerCase>();
    for (var prefix : List.of("", "batch-")) {
      cases.add(new HandlerCase(prefix + "subclass", 3, published));
      cases.add(new HandlerCase(prefix + "delegating", 3, published));
      cases.add(new HandlerCase(prefix + "logging", 1, dropped));
      cases.add(new HandlerCase(prefix + "stopping", 1, kept + 0));
      cases.add(new HandlerCase(prefix + "unhandled", 2, kept + 2));
    }
    for (var name : List.of("seek", "seekAhead", "seekToEnd", "throw", "batch-invoke")) {
      cases.add(new HandlerCase(name, 2, kept + 2));
    }
    cases.add(new HandlerCase("batch-lambda", 3, published));
    cases.add(
        new HandlerCase("recoverer", 2, "rows [0, 1, 3, 4, dead], sent [2], handler calls 2"));
    cases.add(new HandlerCase("inherited", 1, dropped));
    cases.add(new HandlerCase("withholding", 1, kept + 0));
    cases.add(new HandlerCase("outage", 1, kept + 0));
    cases.add(new HandlerCase("retryAfter", 1, kept + 0));
    cases.add(new HandlerCase("reject", 1, dropped));
    return cases;
  }

  boolean stops() {
    return kind.equals("stopping") || kind.equals("withholding");
  }

  void repair() {
    isRepaired = true;
  }

  List<String> rows() {
    return World.notes().stream()
        .filter(note -> note.startsWith(name + " "))
        .map(note -> note.substring(name.length() + 1))
        .toList();
  }

  String result(List<ConsumerRecord<String, String>> published) {
    var sent =
        published.stream()
            .filter(record -> record.key().equals(name))
            .map(ConsumerRecord::value)
            .toList();
    return "rows " + rows() + ", sent " + sent + ", handler calls " + handlerCalls;
  }

  /** Runs {@code afterDecision} while the transaction of the last failure is still open. */
  void register(
      KafkaListenerEndpointRegistrar registrar,
      AutowireCapableBeanFactory beans,
      KafkaTemplate<Object, Object> template,
      String prefix,
      boolean usesJpa,
      Runnable afterDecision) {
    this.usesJpa = usesJpa;
    var methods = new DefaultMessageHandlerMethodFactory();
    methods.afterPropertiesSet();

    var endpoint = new MethodKafkaListenerEndpoint<>();
    endpoint.setId(name);
    endpoint.setTopics(prefix + "_" + name);
    // Stopping a container restarts the service of its group.
    endpoint.setGroupId(stops() ? prefix + "_" + name : prefix);
    endpoint.setBean(beans.initializeBean(new Methods(), name));
    endpoint.setMethod(
        ClassUtils.getMethod(Methods.class, takesBatches ? "batch" : "one", (Class<?>[]) null));
    endpoint.setBatchListener(takesBatches);
    endpoint.setMessageHandlerMethodFactory(methods);

    var factory = KafkaBeans.factory();
    factory.setCommonErrorHandler(
        handler(
            new DeadLetterPublishingRecoverer(
                template, (record, error) -> new TopicPartition(prefix + "_output", 0))));
    factory.setRecordInterceptor(new CallEnd(afterDecision));
    factory.setBatchInterceptor(new CallEnd(afterDecision));
    registrar.registerEndpoint(endpoint, factory);
  }

  class Methods {
    @Transactional
    public void one(ConsumerRecord<String, String> record) {
      batch(List.of(record));
    }

    @Transactional
    public void batch(List<ConsumerRecord<String, String>> records) {
      for (var record : records) {
        write(record.value());
        if (record.value().equals("2") && !isRepaired) {
          failures.addAndGet(records.size() == 1 ? 1 : 0);
          fail();
        }
      }
    }
  }

  private void fail() {
    switch (kind) {
      case "outage" -> {
        repair();
        JDBC.execute("SELECT pg_terminate_backend(pg_backend_pid())");
      }
      case "retryAfter" -> {
        repair();
        throw new RetryAfter(Duration.ofMillis(100), "not yet");
      }
      case "reject" -> throw new Reject("on purpose");
      default -> throw new IllegalStateException("record 2 fails");
    }
  }

  private void write(String text) {
    if (usesJpa) {
      World.save(new Note(name + " " + text));
    } else {
      World.insert(name + " " + text);
    }
  }

  private CommonErrorHandler handler(ConsumerRecordRecoverer publisher) {
    var counting = new Counting(publisher);
    return switch (kind) {
      case "subclass", "reject" -> counting;
      case "logging", "outage", "retryAfter" -> new CommonLoggingErrorHandler();
      case "stopping" -> new CommonContainerStoppingErrorHandler();
      case "inherited" -> new Inheriting();
      case "withholding" -> new Withholding();
      case "lambda" -> new Wrapper(() -> counting);
      case "delegating" -> {
        var delegating =
            new CommonDelegatingErrorHandler(new CommonContainerStoppingErrorHandler());
        delegating.setErrorHandlers(Map.of(IllegalStateException.class, counting));
        yield delegating;
      }
      case "recoverer" ->
          new DefaultErrorHandler(
              (record, error) -> {
                write("dead");
                publisher.accept(record, error);
                Assert.state(handlerCalls.incrementAndGet() > 1, "the first recovery fails");
              },
              new FixedBackOff(0, 0));
      default -> new Keeping();
    };
  }

  private final class Counting extends DefaultErrorHandler {
    Counting(ConsumerRecordRecoverer recoverer) {
      super(recoverer, new FixedBackOff(20, 2));
    }

    @Override
    public void handleRemaining(
        Exception error,
        List<ConsumerRecord<?, ?>> records,
        Consumer<?, ?> consumer,
        MessageListenerContainer container) {
      handlerCalls.incrementAndGet();
      super.handleRemaining(error, records, consumer, container);
    }

    @Override
    public void handleBatch(
        Exception error,
        ConsumerRecords<?, ?> records,
        Consumer<?, ?> consumer,
        MessageListenerContainer container,
        Runnable listener) {
      handlerCalls.incrementAndGet();
      super.handleBatch(error, records, consumer, container, listener);
    }
  }

  /** Keeps the record twice, each kind in its own way. Its commits must not pass the record. */
  private final class Keeping implements CommonErrorHandler {
    @Override
    public boolean handleOne(
        Exception error,
        ConsumerRecord<?, ?> record,
        Consumer<?, ?> consumer,
        MessageListenerContainer container) {
      var partition = new TopicPartition(record.topic(), record.partition());
      count();
      consumer.commitSync(Map.of(partition, new OffsetAndMetadata(record.offset() + 1)));

      switch (kind) {
        case "seek" -> consumer.seek(partition, record.offset());
        case "seekAhead" -> swallow(() -> consumer.seek(partition, record.offset() + 2));
        case "seekToEnd" -> swallow(() -> consumer.seekToEnd(Set.of(partition)));
        case "throw" -> throw new IllegalStateException("the handler fails");
        default -> {}
      }
      return !kind.equals("unhandled");
    }

    @Override
    @SuppressWarnings("unchecked") // It returns its argument.
    public <K, V> ConsumerRecords<K, V> handleBatchAndReturnRemaining(
        Exception error,
        ConsumerRecords<?, ?> records,
        Consumer<?, ?> consumer,
        MessageListenerContainer container,
        Runnable listener) {
      count();
      if (kind.equals("unhandled")) {
        return (ConsumerRecords<K, V>) records;
      }

      swallow(listener);
      return ConsumerRecords.empty();
    }

    private void count() {
      isRepaired = handlerCalls.incrementAndGet() == 2;
    }

    private static void swallow(Runnable call) {
      try {
        call.run();
      } catch (RuntimeException swallowed) {
        // The attempt fails all the same.
      }
    }
  }

  private static final class Inheriting implements CommonErrorHandler {}

  private static final class Withholding implements CommonErrorHandler {
    @Override
    public boolean isAckAfterHandle() {
      return false;
    }

    @Override
    public boolean handleOne(
        Exception error,
        ConsumerRecord<?, ?> record,
        Consumer<?, ?> consumer,
        MessageListenerContainer container) {
      container.stop(() -> {});
      return true;
    }
  }

  private record Wrapper(Supplier<CommonErrorHandler> delegate) implements CommonErrorHandler {
    @Override
    public void handleBatch(
        Exception error,
        ConsumerRecords<?, ?> records,
        Consumer<?, ?> consumer,
        MessageListenerContainer container,
        Runnable listener) {
      delegate.get().handleBatch(error, records, consumer, container, listener);
    }
  }

  private final class CallEnd
      implements RecordInterceptor<Object, Object>, BatchInterceptor<Object, Object> {
    private final Runnable afterDecision;

    CallEnd(Runnable afterDecision) {
      this.afterDecision = afterDecision;
    }

    @Override
    public ConsumerRecord<Object, Object> intercept(
        ConsumerRecord<Object, Object> record, Consumer<Object, Object> consumer) {
      return record;
    }

    @Override
    public ConsumerRecords<Object, Object> intercept(
        ConsumerRecords<Object, Object> records, Consumer<Object, Object> consumer) {
      return records;
    }

    @Override
    public void clearThreadState(Consumer<?, ?> consumer) {
      if (failures.get() >= lastFailure) {
        afterDecision.run();
      }
    }
  }
}
