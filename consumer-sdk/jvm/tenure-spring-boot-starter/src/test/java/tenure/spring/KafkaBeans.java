package tenure.spring;

import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ContainerProperties.AckMode;

/** Spring Kafka's beans, for a child context with {@code @KafkaListener} methods. */
@EnableKafka
class KafkaBeans {
  static ConcurrentKafkaListenerContainerFactory<Object, Object> factory() {
    var factory = new ConcurrentKafkaListenerContainerFactory<>();
    factory.setConsumerFactory(
        new DefaultKafkaConsumerFactory<>(
            Map.of(
                "bootstrap.servers", Servers.BROKERS,
                "auto.offset.reset", "earliest",
                "key.deserializer", StringDeserializer.class,
                "value.deserializer", StringDeserializer.class)));
    return factory;
  }

  static KafkaTemplate<Object, Object> template() {
    return new KafkaTemplate<>(
        new DefaultKafkaProducerFactory<>(
            Map.of(
                "bootstrap.servers", Servers.BROKERS,
                "key.serializer", StringSerializer.class,
                "value.serializer", StringSerializer.class)));
  }

  @Bean
  KafkaTemplate<Object, Object> kafkaTemplate() {
    return template();
  }

  @Bean
  ConcurrentKafkaListenerContainerFactory<Object, Object> kafkaListenerContainerFactory(
      KafkaTemplate<Object, Object> kafkaTemplate) {
    var factory = factory();
    factory.setReplyTemplate(kafkaTemplate);
    return factory;
  }

  @Bean
  ConcurrentKafkaListenerContainerFactory<Object, Object> manual() {
    var factory = factory();
    factory.getContainerProperties().setAckMode(AckMode.MANUAL_IMMEDIATE);
    return factory;
  }
}
