package tenure;

import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * A record as Kafka stores it.
 *
 * @param topic the topic's name
 * @param topicId the topic's ID, which changes if the topic is created again
 * @param partition the partition's index
 * @param offset the record's offset
 * @param timestampMs milliseconds since 1970, if the record has a timestamp
 * @param key the key, if any
 * @param payload the value; null for a tombstone
 * @param headers the headers, in order
 */
@SuppressWarnings("ArrayRecordComponent")
public record RawRecord(
    String topic,
    String topicId,
    int partition,
    long offset,
    @Nullable Long timestampMs,
    byte @Nullable [] key,
    byte @Nullable [] payload,
    List<Header> headers) {
  /** Returns the value of the last header called {@code name}. */
  public byte @Nullable [] header(String name) {
    byte[] found = null;
    for (Header header : headers) {
      if (header.name().equals(name)) {
        found = header.value();
      }
    }
    return found;
  }

  /** Returns text that identifies the record in every attempt and under every owner. */
  public String idempotencyKey() {
    return topicId + "/" + partition + "/" + offset;
  }

  @Override
  public String toString() {
    return topic + "/" + partition + ", offset " + offset;
  }

  byte[] requirePayload() {
    if (payload == null) {
      throw new Reject("the record is a tombstone: accept it with Decoder.optional()");
    }
    return payload;
  }
}
