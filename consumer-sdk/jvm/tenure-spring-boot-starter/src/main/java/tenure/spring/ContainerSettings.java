package tenure.spring;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.support.converter.BatchMessageConverter;
import org.springframework.kafka.support.converter.RecordMessageConverter;

/**
 * What a listener container factory would apply to a {@code @KafkaListener}.
 *
 * <p>Spring Boot copies {@code spring.kafka.*}, the connection details and several beans to its
 * factory. Most of them have no getter there, so this class reads the fields.
 */
final class ContainerSettings {
  private final AbstractKafkaListenerContainerFactory<?, ?, ?> factory;
  private final DirectFieldAccessor fields;

  ContainerSettings(AbstractKafkaListenerContainerFactory<?, ?, ?> factory) {
    this.factory = factory;
    this.fields = new DirectFieldAccessor(factory);
  }

  ConsumerFactory<?, ?> consumerFactory() {
    return factory.getConsumerFactory();
  }

  Map<String, Object> consumerProperties() {
    var properties = new HashMap<>(consumerFactory().getConfigurationProperties());
    var container = factory.getContainerProperties();
    container
        .getKafkaConsumerProperties()
        .forEach((name, value) -> properties.put(name.toString(), value));
    if (container.getGroupId() != null) {
      properties.put("group.id", container.getGroupId());
    }
    return properties;
  }

  boolean takesBatches() {
    return Boolean.TRUE.equals(factory.isBatchListener());
  }

  boolean isAutoStartup() {
    return field("autoStartup", Boolean.class).orElse(true);
  }

  int concurrency() {
    return fields.isReadableProperty("concurrency")
        ? field("concurrency", Integer.class).orElse(1)
        : 1;
  }

  Optional<RecordFilterStrategy<?, ?>> filter() {
    return field("recordFilterStrategy", Object.class)
        .map(each -> (RecordFilterStrategy<?, ?>) each);
  }

  Optional<RecordMessageConverter> converter() {
    return field("recordMessageConverter", RecordMessageConverter.class)
        .or(
            () ->
                field("batchMessageConverter", BatchMessageConverter.class)
                    .map(BatchMessageConverter::getRecordMessageConverter));
  }

  /** Returns the settings without which a listener could write other data. */
  List<String> refusals() {
    var refusals = new ArrayList<String>();
    for (var name : List.of("recordInterceptor", "batchInterceptor", "batchToRecordAdapter")) {
      if (field(name, Object.class).isPresent()) {
        refusals.add(name);
      }
    }

    var advice = factory.getContainerProperties().getAdviceChain();
    if (advice != null && advice.length > 0) {
      refusals.add("adviceChain");
    }
    return refusals;
  }

  /** Returns each setting that has no effect, with what applies instead. */
  Map<String, String> ignored() {
    var ignored = new HashMap<String, String>();
    for (var name : List.of("commonErrorHandler", "afterRollbackProcessor")) {
      if (field(name, Object.class).isPresent()) {
        ignored.put(name, "a record is retried until it succeeds or is rejected; see rejectOn");
      }
    }
    if (field("containerCustomizer", Object.class).isPresent()) {
      ignored.put("containerCustomizer", "there is no listener container");
    }

    var container = factory.getContainerProperties();
    if (container.getConsumerRebalanceListener() != null) {
      ignored.put("consumerRebalanceListener", "Tenure assigns the partitions");
    }
    if (container.getKafkaAwareTransactionManager() != null) {
      ignored.put("kafkaAwareTransactionManager", "publish with TenureTemplate");
    }
    return ignored;
  }

  private <T> Optional<T> field(String name, Class<T> type) {
    return Optional.ofNullable(type.cast(fields.getPropertyValue(name)));
  }
}
