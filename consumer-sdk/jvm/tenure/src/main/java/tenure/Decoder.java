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
   *     may be outages, until Confluent's registry has not known a schema ID for a minute.
   */
  T decode(RawRecord record) throws Exception;

  /**
   * Returns a decoder that turns a tombstone into an empty value, instead of passing it to this
   * one.
   */
  default Decoder<Optional<T>> optional() {
    return new OptionalDecoder<>(this);
  }

  /**
   * Decodes JSON with Jackson. Rejects tombstones, invalid JSON, and values that their field would
   * change.
   *
   * <p>{@code null} and missing members are accepted, except by a primitive component of a record.
   * An empty string is never read as {@code null}. {@code Optional} is not supported, and such a
   * field blocks its partition; declare the plain type, which may be {@code null}.
   *
   * <p>A number in an {@code Object} field keeps every digit, as a {@code BigDecimal} if it has a
   * fraction or an exponent. A number in an {@code Instant} or {@code Date} field is milliseconds
   * since 1970; with a fraction, an {@code Instant} reads seconds. If Kafka Connect's schema names
   * the unit, every date, time and duration follows it instead, whatever its annotations.
   *
   * <p>A record becomes a dead letter if Jackson would have to guess what a value means, or would
   * drop a part of it. The rules of a type also apply to it as an element of an array or a
   * collection, and as the key of a map.
   *
   * <ul>
   *   <li>An enum: the name of a constant. Rejected: its position, such as {@code 1} or {@code
   *       "1"}.
   *   <li>{@code boolean}: {@code true}, {@code false}, the same in quotes, {@code 0}, {@code 1}.
   *       Rejected: other numbers.
   *   <li>{@code byte[]}: Base64; numbers from -128 to 127. Rejected: {@code [200]}.
   *   <li>Other arrays and collections: an array. A {@code Set} keeps one of equal elements, as in
   *       Rust. Rejected: a single value; {@code null} in a primitive array.
   *   <li>{@code Map}: an object. Rejected: two keys with the same value, such as {@code "7"} and
   *       {@code "07"} for an {@code Integer}.
   *   <li>{@code String}, {@code char}, {@code URI} and other text: a string. Rejected: a number or
   *       a Boolean; half of a surrogate pair.
   *   <li>{@code UUID}: 36 characters. Rejected: Base64.
   *   <li>{@code TimeZone}, {@code Locale}: {@code "Europe/Paris"}; {@code "de-CH"}. Rejected: an
   *       unknown zone; a script in place of the country, as in {@code "zh-Hant-TW"}.
   *   <li>{@code Instant}, {@code OffsetDateTime}, {@code ZonedDateTime}: ISO 8601 with an offset;
   *       a number. Rejected: a number outside the years 1 to 9999, such as microseconds;
   *       milliseconds from 1968 to January 1978, which may be seconds; digits that may be a date,
   *       such as {@code "20231114"}.
   *   <li>{@code LocalDate}: a date, also with the time 00:00; days since 1970. Rejected: any other
   *       time; a number outside the years 1 to 9999.
   *   <li>{@code LocalDateTime}, {@code LocalTime}: exactly their own parts. Rejected: an offset,
   *       even {@code Z}; a date in a {@code LocalTime}.
   *   <li>{@code Duration}: ISO 8601; seconds with nine decimal places, as Jackson writes them.
   *       Rejected: any other number but 0, because it has no unit.
   *   <li>{@code Date}, {@code Calendar}, {@code Timestamp}: as {@code Instant}; RFC 1123; a date,
   *       as midnight UTC. Also rejected: digits beyond milliseconds, and a date such as February
   *       30.
   *   <li>{@code java.sql.Date}: as {@code Date}. Also rejected: a date whose midnight UTC is on
   *       another day in the JVM's time zone; use {@code LocalDate}.
   * </ul>
   *
   * <p>To read another form, declare it with the annotation {@code JsonValue}, {@code JsonCreator},
   * {@code JsonFormat} or {@code JsonDeserialize}. For example, {@code JsonFormat(shape = NUMBER)}
   * reads an enum by position, and {@code JsonFormat(pattern = "MILLIS")} gives a {@code Duration}
   * its unit. An {@code Instant} reads seconds with {@code JsonFormat(with =
   * READ_DATE_TIMESTAMPS_AS_NANOSECONDS)}, and any milliseconds if {@code without} names that
   * feature. Otherwise a field with {@code JsonFormat} follows Jackson's own rules, as does a
   * decoder with your {@code ObjectMapper}.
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
