package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.core.type.TypeReference;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/**
 * Turns a record into the value of a message. Several threads call it at once, and it may see a
 * record repeatedly.
 *
 * @param <T> the value
 * @see KafkaDecoder
 */
@FunctionalInterface
public interface Decoder<T extends @Nullable Object> {
  /**
   * Decodes a record.
   *
   * @throws Exception {@link Reject} for invalid data. Other exceptions are retried, because they
   *     may be outages.
   */
  T decode(RawRecord record) throws Exception;

  /**
   * Returns a decoder that turns a tombstone into an empty value, instead of passing it to this
   * one.
   */
  default Decoder<Optional<T>> optional() {
    return record ->
        record.payload() == null ? Optional.empty() : Optional.ofNullable(decode(record));
  }

  /**
   * Decodes JSON with Jackson. Rejects tombstones, invalid JSON, and values that their field would
   * change.
   */
  static <T> Decoder<T> json(Class<T> type) {
    return new Json<>(Json.MAPPER.constructType(type));
  }

  /** As {@link #json(Class)}, for a generic type. */
  static <T> Decoder<T> json(TypeReference<T> type) {
    return new Json<>(Json.MAPPER.constructType(type));
  }

  /** Decodes UTF-8. Rejects tombstones and invalid text. */
  static Decoder<String> string() {
    return record -> {
      try {
        return UTF_8.newDecoder().decode(ByteBuffer.wrap(record.requirePayload())).toString();
      } catch (IOException invalid) {
        throw new Reject("the record is not UTF-8");
      }
    };
  }

  /** Returns the payload. Rejects tombstones. */
  static Decoder<byte[]> bytes() {
    return RawRecord::requirePayload;
  }
}
