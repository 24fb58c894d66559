package tenure.spring.internal.kafka;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.stream.StreamSupport;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerInterceptor;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.springframework.beans.BeanUtils;
import tenure.Service;
import tenure.spring.internal.support.Findings;

/**
 * The {@code interceptor.classes} of one container. As in a consumer, they run one call at a time.
 */
public final class ConsumerInterceptors {
  private final List<ConsumerInterceptor<Object, Object>> interceptors = new ArrayList<>();

  public ConsumerInterceptors(Map<String, Object> consumer, String group, Findings findings) {
    var properties = new HashMap<>(consumer);
    properties.put(ConsumerConfig.GROUP_ID_CONFIG, group);
    properties.putIfAbsent(ConsumerConfig.CLIENT_ID_CONFIG, "tenure");

    var name = ConsumerConfig.INTERCEPTOR_CLASSES_CONFIG;
    try {
      if (ConfigDef.parseType(name, consumer.get(name), ConfigDef.Type.LIST)
          instanceof List<?> types) {
        interceptors.addAll(types.stream().map(type -> create(type, properties)).toList());
      }
    } catch (RuntimeException | LinkageError error) {
      findings.refuse(
          "one of its " + name + " cannot be created (" + error + "); correct or remove it");
    }
  }

  /** Returns the records that the interceptors leave. */
  public List<ConsumerRecord<Object, Object>> onConsume(
      List<ConsumerRecord<Object, Object>> records) {
    if (interceptors.isEmpty()) {
      return records;
    }

    var polled = new AtomicReference<>(Records.polled(records));
    callEach(each -> polled.set(Objects.requireNonNull(each.onConsume(polled.get()))));
    return StreamSupport.stream(Objects.requireNonNull(polled.get()).spliterator(), false).toList();
  }

  /** Calls {@code onCommit} if the running handler's transaction commits. */
  public void reportCommit(List<ConsumerRecord<Object, Object>> records) {
    if (interceptors.isEmpty()) {
      return;
    }

    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
    records.forEach(
        record ->
            offsets.put(Records.partitionOf(record), new OffsetAndMetadata(record.offset() + 1)));
    Service.afterCommit(() -> callEach(each -> each.onCommit(offsets)));
  }

  public void close() {
    callEach(ConsumerInterceptor::close);
  }

  /** Kafka's consumer also logs a failure, and continues with the next interceptor. */
  private synchronized void callEach(Consumer<ConsumerInterceptor<Object, Object>> call) {
    for (var interceptor : interceptors) {
      try {
        call.accept(interceptor);
      } catch (Exception error) {
        var name = interceptor.getClass().getName();
        Service.logFailure("the interceptor " + name + " has failed", error);
      }
    }
  }

  @SuppressWarnings("unchecked") // It takes what its consumer's deserializers return.
  private static ConsumerInterceptor<Object, Object> create(
      Object named, Map<String, Object> properties) {
    var type =
        (Class<?>)
            ConfigDef.parseType(
                ConsumerConfig.INTERCEPTOR_CLASSES_CONFIG, named, ConfigDef.Type.CLASS);
    var interceptor = (ConsumerInterceptor<Object, Object>) BeanUtils.instantiateClass(type);
    interceptor.configure(properties);
    return interceptor;
  }
}
