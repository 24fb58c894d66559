package tenure;

import java.util.Deque;
import java.util.Objects;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.Supplier;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.serialization.Deserializer;
import org.jspecify.annotations.Nullable;

/**
 * Decodes with a {@code Deserializer} of Kafka's Java client, which must be on the class path.
 *
 * <p>Its exceptions are retried: a {@code SerializationException} can mean that a schema registry
 * is down. Only a schema ID that Confluent's registry has not known for a minute makes a dead
 * letter. For other invalid data, call this decoder from one that throws {@link Reject}.
 *
 * @param <T> the value
 */
public final class KafkaDecoder<T extends @Nullable Object> implements Decoder<T> {
  private final Supplier<? extends Deserializer<T>> factory;

  /** Deserializers are not thread-safe, and their caches must outlive a thread. */
  private final Deque<Deserializer<T>> idle = new ConcurrentLinkedDeque<>();

  private KafkaDecoder(Supplier<? extends Deserializer<T>> factory) {
    this.factory = factory;
  }

  /**
   * Returns a decoder that takes one configured deserializer from {@code factory} for each
   * concurrent call, and reuses it.
   */
  public static <T extends @Nullable Object> Decoder<T> of(
      Supplier<? extends Deserializer<T>> factory) {
    return new KafkaDecoder<>(Objects.requireNonNull(factory, "factory"));
  }

  @Override
  public T decode(RawRecord record) {
    RecordHeaders headers = new RecordHeaders();
    record.headers().forEach(header -> headers.add(header.name(), header.value()));

    Deserializer<T> deserializer = Objects.requireNonNullElseGet(idle.poll(), factory);
    try {
      return deserializer.deserialize(record.topic(), headers, record.payload());
    } finally {
      idle.push(deserializer);
    }
  }
}
