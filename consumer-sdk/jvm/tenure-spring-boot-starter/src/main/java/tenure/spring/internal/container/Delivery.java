package tenure.spring.internal.container;

import java.lang.reflect.Method;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.listener.GenericMessageListener;
import org.springframework.kafka.listener.ListenerUtils;
import org.springframework.kafka.listener.ThreadStateProcessor;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.KafkaUtils;
import tenure.Service;
import tenure.spring.internal.kafka.Deserializers;
import tenure.spring.internal.kafka.Records;
import tenure.spring.internal.support.Proxies;
import tenure.spring.internal.transaction.FencedTransaction;

/** Passes records to a container's interceptor and adapter, as a consumer thread does. */
final class Delivery {
  @SuppressWarnings("unchecked") // It returns no records.
  private static final Consumer<Object, Object> CONSUMER =
      Proxies.implement(Consumer.class, Delivery::answerWithoutConsumer);

  private final ListenerContainer container;
  private final CallAcknowledgment acknowledgment;
  private List<ConsumerRecord<Object, Object>> records;
  private boolean hasBegun;

  Delivery(
      ListenerContainer container,
      List<ConsumerRecord<Object, Object>> records,
      CallAcknowledgment acknowledgment) {
    this.container = container;
    this.records = records;
    this.acknowledgment = acknowledgment;
  }

  /** Returns the records as the interceptor has left them. */
  List<ConsumerRecord<Object, Object>> delivered() {
    return records;
  }

  boolean isAcknowledgedManually() {
    var mode = container.getContainerProperties().getAckMode();
    return mode == AckMode.MANUAL || mode == AckMode.MANUAL_IMMEDIATE;
  }

  void run() {
    var consumed = container.consumerInterceptors().onConsume(records);
    if (consumed.isEmpty()) {
      return;
    }
    if (consumed.size() > records.size()) {
      ContainerCall.transaction()
          .refuse("a ConsumerInterceptor cannot add records; split the record in the listener");
    }

    records = consumed;
    hasBegun = true;
    interceptor().ifPresent(each -> each.setupThreadState(CONSUMER));
    records.forEach(this::addHeaders);

    try {
      if (container.takesBatches()) {
        deliverBatch();
      } else {
        deliverRecord();
      }
    } catch (RuntimeException error) {
      report(error);
      throw error;
    }
    report(null);
  }

  /** Follows the error handler, which may still need the interceptor's context. */
  void end() {
    if (!hasBegun) {
      return;
    }

    if (!container.takesBatches()) {
      container.recordInterceptor().ifPresent(each -> each.afterRecord(records.get(0), CONSUMER));
    }
    interceptor().ifPresent(each -> each.clearThreadState(CONSUMER));
  }

  private void deliverRecord() {
    var interceptor = container.recordInterceptor();
    var record =
        interceptor.isEmpty()
            ? records.get(0)
            : interceptor.get().intercept(records.get(0), CONSUMER);
    if (record == null) {
      return;
    }

    records = List.of(record);
    Deserializers.throwFailure(record);
    invoke(record);
  }

  @SuppressWarnings("unchecked") // The listener takes what its container's deserializers return.
  private void deliverBatch() {
    var interceptor = container.batchInterceptor();
    if (interceptor.isPresent()) {
      var intercepted = interceptor.get().intercept(Records.polled(records), CONSUMER);
      if (intercepted == null || intercepted.isEmpty()) {
        return;
      }
      records = new ArrayList<>();
      intercepted.forEach(records::add);
    }

    acknowledgment.expect(records.size());
    var listener = (BatchMessageListener<Object, Object>) listener();
    if (listener.wantsPollResult()) {
      listener.onMessage(Records.polled(records), manualAcknowledgment(), CONSUMER);
    } else {
      // A filter removes records from the list.
      invoke(new ArrayList<>(records));
    }
  }

  @SuppressWarnings("unchecked") // As above.
  private void invoke(Object data) {
    var listener = (GenericMessageListener<Object>) listener();
    switch (ListenerUtils.determineListenerType(listener)) {
      case ACKNOWLEDGING_CONSUMER_AWARE ->
          listener.onMessage(data, manualAcknowledgment(), CONSUMER);
      case ACKNOWLEDGING -> listener.onMessage(data, manualAcknowledgment());
      case CONSUMER_AWARE -> listener.onMessage(data, CONSUMER);
      case SIMPLE -> listener.onMessage(data);
    }
  }

  private void report(@Nullable Exception failure) {
    try {
      if (container.takesBatches() && failure == null) {
        container
            .batchInterceptor()
            .ifPresent(each -> each.success(Records.polled(records), CONSUMER));
      } else if (container.takesBatches()) {
        container
            .batchInterceptor()
            .ifPresent(each -> each.failure(Records.polled(records), failure, CONSUMER));
      } else if (failure == null) {
        container.recordInterceptor().ifPresent(each -> each.success(records.get(0), CONSUMER));
      } else {
        container
            .recordInterceptor()
            .ifPresent(each -> each.failure(records.get(0), failure, CONSUMER));
      }
    } catch (RuntimeException error) {
      Service.logFailure("an interceptor of " + container.description().name() + " failed", error);
    }
  }

  private void addHeaders(ConsumerRecord<Object, Object> record) {
    if (container.getContainerProperties().isDeliveryAttemptHeader() && !container.takesBatches()) {
      var attempt = ByteBuffer.allocate(Integer.BYTES).putInt(container.retries().attempt(record));
      record.headers().add(KafkaHeaders.DELIVERY_ATTEMPT, attempt.array());
    }

    var info = container.getListenerInfo();
    if (info != null) {
      record.headers().add(KafkaHeaders.LISTENER_INFO, info);
    }
  }

  private Object listener() {
    return container.getContainerProperties().getMessageListener();
  }

  private Optional<? extends ThreadStateProcessor> interceptor() {
    return container.takesBatches() ? container.batchInterceptor() : container.recordInterceptor();
  }

  private @Nullable Acknowledgment manualAcknowledgment() {
    return isAcknowledgedManually() ? acknowledgment : null;
  }

  /** Interceptors and error handlers take a consumer, of which most use nothing or the group. */
  static Object answerWithoutConsumer(Object proxy, Method method, Object[] arguments) {
    return switch (method.getName()) {
      case "groupMetadata" -> new ConsumerGroupMetadata(KafkaUtils.getConsumerGroupId());
      case "toString" -> "Tenure";
      case "hashCode" -> System.identityHashCode(proxy);
      case "equals" -> proxy == arguments[0];
      default -> throw refuse(method.getName());
    };
  }

  private static RuntimeException refuse(String method) {
    var reason = "there is no Kafka consumer; remove the call of Consumer." + method;
    FencedTransaction.current().ifPresent(transaction -> transaction.refuse(reason));
    ContainerCall.current().ifPresent(call -> ContainerCall.transaction().refuse(reason));
    return new UnsupportedOperationException(reason);
  }
}
