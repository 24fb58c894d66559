package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * A record to publish.
 *
 * @param topic the topic
 * @param key the key, which selects the partition as in Kafka's Java client
 * @param value the value; null for a tombstone
 * @param headers the headers, in order
 */
@SuppressWarnings("ArrayRecordComponent")
public record OutputRecord(
    String topic, byte @Nullable [] key, byte @Nullable [] value, List<Header> headers) {
  /** Creates a record whose value is the JSON of {@code value}. Times become ISO 8601 text. */
  public static OutputRecord json(String topic, @Nullable String key, Object value) {
    return new OutputRecord(
        topic, key == null ? null : key.getBytes(UTF_8), Json.encode(value), List.of());
  }

  /** Returns a copy with another header. */
  public OutputRecord withHeader(String name, String text) {
    List<Header> all = new ArrayList<>(headers);
    all.add(new Header(name, text.getBytes(UTF_8)));
    return new OutputRecord(topic, key, value, List.copyOf(all));
  }

  /** Shows the key and the value as UTF-8 text. */
  @Override
  public String toString() {
    return "OutputRecord[" + topic + ": " + text(key) + "|" + text(value) + "]";
  }

  private static String text(byte @Nullable [] bytes) {
    return bytes == null ? "NULL" : new String(bytes, UTF_8);
  }
}
