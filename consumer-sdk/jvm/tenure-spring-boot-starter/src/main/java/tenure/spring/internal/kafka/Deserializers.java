package tenure.spring.internal.kafka;

import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.BeanUtils;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.support.serializer.DeserializationException;
import org.springframework.kafka.support.serializer.SerializationUtils;
import tenure.Decoder;
import tenure.RawRecord;
import tenure.spring.internal.support.Json;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Proxies;

/**
 * The key and value deserializers of a consumer factory.
 *
 * <p>They are pooled, because they need not be thread-safe and may cache schemas.
 */
public final class Deserializers implements Decoder<ConsumerRecord<Object, Object>> {
  private static final LogAccessor LOG = new LogAccessor(Deserializers.class);

  private record Pair(Deserializer<?> key, Deserializer<?> value) {}

  private final ConsumerFactory<?, ?> factory;
  private final Map<String, Object> properties;
  private final boolean passesFailures;
  private final Queue<Pair> idle = new ConcurrentLinkedQueue<>();

  /**
   * Creates the first pair, so that a wrong setting fails the start.
   *
   * @param passesFailures whether a record for which an {@code ErrorHandlingDeserializer} has
   *     failed is returned
   */
  public Deserializers(
      ConsumerFactory<?, ?> factory, Map<String, Object> properties, boolean passesFailures) {
    this.factory = factory;
    this.properties = properties;
    this.passesFailures = passesFailures;
    idle.add(create());
  }

  /** {@code ErrorHandlingDeserializer} returns null, which must not pass for a tombstone. */
  public static void throwFailure(ConsumerRecord<?, ?> record) {
    if (record.key() == null) {
      throwFailure(record, SerializationUtils.KEY_DESERIALIZER_EXCEPTION_HEADER);
    }
    if (record.value() == null) {
      throwFailure(record, SerializationUtils.VALUE_DESERIALIZER_EXCEPTION_HEADER);
    }
  }

  @Override
  public ConsumerRecord<Object, Object> decode(RawRecord raw) {
    var pair = Optional.ofNullable(idle.poll()).orElseGet(this::create);
    try {
      var record = read(pair, raw);
      if (!passesFailures) {
        throwFailure(record);
      }
      return record;
    } catch (DeserializationException error) {
      throw error.getCause() instanceof SerializationException cause
          ? classify(cause, error)
          : error;
    } catch (SerializationException error) {
      throw classify(error, error);
    } finally {
      idle.add(pair);
    }
  }

  private static ConsumerRecord<Object, Object> read(Pair pair, RawRecord raw) {
    var headers = new RecordHeaders();
    raw.headers().forEach(header -> headers.add(header.name(), header.value()));

    byte[] key = raw.key();
    byte[] value = raw.payload();
    Long timestamp = raw.timestampMs();
    return new ConsumerRecord<>(
        raw.topic(),
        raw.partition(),
        raw.offset(),
        timestamp == null ? ConsumerRecord.NO_TIMESTAMP : timestamp,
        timestamp == null ? TimestampType.NO_TIMESTAMP_TYPE : TimestampType.CREATE_TIME,
        key == null ? ConsumerRecord.NULL_SIZE : key.length,
        value == null ? ConsumerRecord.NULL_SIZE : value.length,
        read(pair.key(), raw.topic(), headers, key),
        read(pair.value(), raw.topic(), headers, value),
        headers,
        Optional.empty());
  }

  private static @Nullable Object read(
      Deserializer<?> deserializer, String topic, Headers headers, byte @Nullable [] bytes) {
    if (bytes == null) {
      return null;
    }

    // A factory that was given an instance returns it for every pair.
    synchronized (deserializer) {
      return deserializer.deserialize(topic, headers, bytes);
    }
  }

  private static void throwFailure(ConsumerRecord<?, ?> record, String header) {
    var failure = SerializationUtils.getExceptionFromHeader(record, header, LOG);
    if (failure != null) {
      throw failure;
    }
  }

  /**
   * Rejects invalid JSON from Spring's own deserializers. Any other failure is retried, because a
   * schema registry's outage raises the same exception as invalid data.
   */
  private static RuntimeException classify(
      SerializationException error, RuntimeException otherwise) {
    var frames = error.getStackTrace();
    var cause = error.getCause();
    var isSprings =
        frames.length > 0
            && frames[0].getClassName().startsWith(SerializationUtils.class.getPackageName());
    return isSprings && cause != null && Json.isInvalidData(cause) ? Json.reject(cause) : otherwise;
  }

  private Pair create() {
    return new Pair(
        create(factory.getKeyDeserializer(), ConsumerConfig.KEY_DESERIALIZER_CLASS_CONFIG, true),
        create(
            factory.getValueDeserializer(), ConsumerConfig.VALUE_DESERIALIZER_CLASS_CONFIG, false));
  }

  private Deserializer<?> create(@Nullable Deserializer<?> given, String property, boolean isKey) {
    if (given != null) {
      if (!(Proxies.target(factory, Object.class)
              instanceof DefaultKafkaConsumerFactory<?, ?> standard)
          || PrivateField.CONFIGURES_DESERIALIZERS.require(standard).equals(true)) {
        synchronized (given) {
          given.configure(properties, isKey);
        }
      }
      return given;
    }

    var configured = properties.getOrDefault(property, StringDeserializer.class);
    var type = (Class<?>) ConfigDef.parseType(property, configured, ConfigDef.Type.CLASS);
    var created = (Deserializer<?>) BeanUtils.instantiateClass(type);
    created.configure(properties, isKey);
    return created;
  }
}
