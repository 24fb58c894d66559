package tenure.spring.internal.kafka;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.HashSet;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.serialization.Serializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.NoUniqueBeanDefinitionException;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.util.function.SingletonSupplier;
import tenure.spring.internal.support.Json;

/**
 * The serializers of the application's producer factory, which Kafka requires to be thread-safe.
 */
public final class Serializers {
  private final Serializer<Object> key;
  private final Serializer<Object> value;
  private final Supplier<Json> json;

  public Serializers(BeanFactory beans) {
    ProducerFactory<?, ?> factory = factory(beans);
    key =
        create(
            factory, factory.getKeySerializer(), ProducerConfig.KEY_SERIALIZER_CLASS_CONFIG, true);
    value =
        create(
            factory,
            factory.getValueSerializer(),
            ProducerConfig.VALUE_SERIALIZER_CLASS_CONFIG,
            false);
    json = SingletonSupplier.of(() -> Json.of(beans));
  }

  /**
   * Returns the factory that the application's templates use, which need not be a bean. Throws
   * {@link IllegalArgumentException} if that is ambiguous.
   */
  public static ProducerFactory<?, ?> factory(BeanFactory beans) {
    var templates = beans.getBeanProvider(KafkaTemplate.class);
    try {
      KafkaTemplate<?, ?> template = templates.getIfAvailable();
      return template == null ? factoryBean(beans) : template.getProducerFactory();
    } catch (NoUniqueBeanDefinitionException several) {
      var used = new HashSet<ProducerFactory<?, ?>>();
      for (KafkaTemplate<?, ?> template : templates) {
        used.add(template.getProducerFactory());
      }
      if (used.size() == 1) {
        return used.iterator().next();
      }

      throw new IllegalArgumentException(
          "the KafkaTemplate beans have different producer factories; mark the template whose"
              + " serializers TenureTemplate should use as @Primary",
          several);
    }
  }

  private static ProducerFactory<?, ?> factoryBean(BeanFactory beans) {
    ProducerFactory<?, ?> factory = beans.getBeanProvider(ProducerFactory.class).getIfUnique();
    if (factory == null) {
      throw new IllegalArgumentException(
          "publishing uses the serializers of one ProducerFactory bean; mark one as @Primary");
    }
    return factory;
  }

  public byte @Nullable [] key(String topic, Headers headers, @Nullable Object data) {
    return write(key, topic, headers, data);
  }

  public byte @Nullable [] value(String topic, Headers headers, @Nullable Object data) {
    return write(value, topic, headers, data);
  }

  private byte @Nullable [] write(
      Serializer<Object> serializer, String topic, Headers headers, @Nullable Object data) {
    if (data == null || data instanceof String || !StringSerializer.class.isInstance(serializer)) {
      return serializer.serialize(topic, headers, data);
    }

    try {
      return data instanceof byte[] bytes ? bytes : json.get().write(data);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  @SuppressWarnings("unchecked") // A serializer fails for a value of another type, as in Kafka.
  private static Serializer<Object> create(
      ProducerFactory<?, ?> factory,
      @Nullable Serializer<?> given,
      String property,
      boolean isKey) {
    Map<String, Object> properties = factory.getConfigurationProperties();
    if (given != null) {
      if (!(factory instanceof DefaultKafkaProducerFactory<?, ?> standard)
          || standard.isConfigureSerializers()) {
        given.configure(properties, isKey);
      }
      return (Serializer<Object>) given;
    }

    var configured = properties.getOrDefault(property, StringSerializer.class);
    var type = (Class<?>) ConfigDef.parseType(property, configured, ConfigDef.Type.CLASS);
    var created = (Serializer<Object>) BeanUtils.instantiateClass(type);
    created.configure(properties, isKey);
    return created;
  }
}
