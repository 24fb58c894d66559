package tenure.spring.internal.kafka;

import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.internals.ProducerInterceptors;
import org.apache.kafka.common.serialization.Serializer;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Proxies;

/** The parts of a {@code KafkaProducer} that turn a record into bytes. */
public record ProducerParts(
    ProducerSettings settings,
    ProducerInterceptors<Object, Object> interceptors,
    Serializer<Object> keys,
    Serializer<Object> values) {
  private static final List<PrivateField> FIELDS =
      List.of(
          PrivateField.PRODUCER_CONFIG,
          PrivateField.PRODUCER_INTERCEPTORS,
          PrivateField.KEY_SERIALIZER,
          PrivateField.VALUE_SERIALIZER);

  /** Throws {@link IllegalArgumentException} for an unknown version of Kafka's client. */
  public static void checkVersion() {
    FIELDS.forEach(PrivateField::check);
  }

  /** Returns a producer without Spring's proxies, and without the wrapper of its factory. */
  public static Object unwrap(Object producer) {
    var target = Proxies.target(producer, Object.class);
    return PrivateField.PRODUCER_DELEGATE.isIn(target)
        ? PrivateField.PRODUCER_DELEGATE.require(target)
        : target;
  }

  /** The result is empty for another kind of producer, and for a mock. */
  @SuppressWarnings("unchecked") // These are the types of Kafka's fields.
  public static Optional<ProducerParts> of(Object producer) {
    if (!FIELDS.stream().allMatch(field -> field.isIn(producer) && field.get(producer) != null)) {
      return Optional.empty();
    }

    var properties = ((ProducerConfig) PrivateField.PRODUCER_CONFIG.require(producer)).originals();
    return Optional.of(
        new ProducerParts(
            new ProducerSettings(
                properties, properties.get(ProducerConfig.TRANSACTIONAL_ID_CONFIG) != null),
            (ProducerInterceptors<Object, Object>)
                PrivateField.PRODUCER_INTERCEPTORS.require(producer),
            serializer(PrivateField.KEY_SERIALIZER.require(producer)),
            serializer(PrivateField.VALUE_SERIALIZER.require(producer))));
  }

  @SuppressWarnings("unchecked") // A serializer fails for a value of another type, as in Kafka.
  private static Serializer<Object> serializer(Object held) {
    return (Serializer<Object>) (held instanceof Serializer ? held : ((Supplier<?>) held).get());
  }
}
