package tenure.spring.internal.container;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.clients.producer.internals.ProducerInterceptors;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serializer;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.kafka.core.ProducerPostProcessor;
import org.springframework.kafka.core.RoutingKafkaTemplate;
import tenure.spring.internal.support.PrivateField;

/** Wraps the application's producers, so that the running {@link ContainerCall} sees its sends. */
final class Producers implements BeanPostProcessor {
  /** It has no state, because a template with its own properties copies it to another factory. */
  private static final ProducerPostProcessor<Object, Object> DIVERSION = Producers::wrap;

  private static final List<PrivateField> FIELDS =
      List.of(
          PrivateField.PRODUCER_CONFIG,
          PrivateField.PRODUCER_INTERCEPTORS,
          PrivateField.KEY_SERIALIZER,
          PrivateField.VALUE_SERIALIZER);

  /** The parts of a {@code KafkaProducer} that turn a record into bytes. */
  record Parts(
      Map<String, Object> properties,
      ProducerInterceptors<Object, Object> interceptors,
      Serializer<Object> keys,
      Serializer<Object> values) {}

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    install(bean);
    return bean;
  }

  /** Throws {@link IllegalArgumentException} for an unknown version of Kafka's client. */
  static void checkVersion() {
    FIELDS.forEach(PrivateField::check);
  }

  /** Applies to the later producers of a template or a factory. Ignores any other object. */
  @SuppressWarnings("unchecked") // The wrapper passes on keys and values of any type.
  static synchronized void install(@Nullable Object source) {
    var found =
        source instanceof KafkaTemplate<?, ?> template && !(source instanceof RoutingKafkaTemplate)
            ? template.getProducerFactory()
            : source;
    if (!(found instanceof ProducerFactory<?, ?> any)) {
      return;
    }

    var factory = (ProducerFactory<Object, Object>) any;
    var others = List.copyOf(factory.getPostProcessors());
    if (!others.contains(DIVERSION)) {
      // The application's wrappers must see a record before it is stored.
      others.forEach(factory::removePostProcessor);
      factory.addPostProcessor(DIVERSION);
      others.forEach(factory::addPostProcessor);
    }
  }

  @SuppressWarnings("unchecked") // As above.
  private static Producer<Object, Object> wrap(Producer<Object, Object> producer) {
    var parts = parts(producer);
    InvocationHandler handler =
        (proxy, method, arguments) -> {
          var call = ContainerCall.current();
          if (call.isEmpty() || !method.getName().equals("send")) {
            return AopUtils.invokeJoinpointUsingReflection(producer, method, arguments);
          }

          var record = (ProducerRecord<Object, Object>) arguments[0];
          if (!call.get().sends.store(producer, parts.orElse(null), record)) {
            return AopUtils.invokeJoinpointUsingReflection(producer, method, arguments);
          }
          return complete(record, arguments.length > 1 ? (Callback) arguments[1] : null);
        };
    return (Producer<Object, Object>)
        Proxy.newProxyInstance(
            Producer.class.getClassLoader(), new Class<?>[] {Producer.class}, handler);
  }

  /** A stored record has neither a partition nor an offset yet. */
  private static CompletableFuture<RecordMetadata> complete(
      ProducerRecord<?, ?> record, @Nullable Callback callback) {
    var partition = new TopicPartition(record.topic(), RecordMetadata.UNKNOWN_PARTITION);
    var metadata = new RecordMetadata(partition, -1, 0, -1, -1, -1);
    if (callback != null) {
      callback.onCompletion(metadata, null);
    }
    return CompletableFuture.completedFuture(metadata);
  }

  @SuppressWarnings("unchecked") // These are the types of Kafka's fields.
  private static Optional<Parts> parts(Producer<Object, Object> producer) {
    if (!FIELDS.stream().allMatch(field -> field.isIn(producer))) {
      return Optional.empty();
    }

    return Optional.of(
        new Parts(
            ((ProducerConfig) PrivateField.PRODUCER_CONFIG.require(producer)).originals(),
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
