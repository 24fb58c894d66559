package tenure.spring.internal.container;

import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tenure.OutputRecord;

/**
 * What the outbox accepts for a topic. The function {@code tenure_publish} checks the same, but its
 * refusal aborts the transaction.
 */
record TopicLimits(long sizeMaxBytes, boolean needsKey) {
  private static final String QUERY =
      "SELECT bytes_max, needs_key FROM tenure_outbox_topic WHERE group_name = ? AND topic = ?";

  private static final int RECORD_FRAMING_BYTES = 100;
  private static final int HEADER_FRAMING_BYTES = 10;

  static TopicLimits read(Connection connection, String group, String topic) throws SQLException {
    try (var statement = connection.prepareStatement(QUERY)) {
      statement.setString(1, group);
      statement.setString(2, topic);
      try (var row = statement.executeQuery()) {
        return row.next()
            ? new TopicLimits(row.getLong(1), row.getBoolean(2))
            : new TopicLimits(0, false);
      }
    }
  }

  static long sizeBytes(OutputRecord record) {
    var sizeBytes = RECORD_FRAMING_BYTES + length(record.key()) + length(record.value());
    for (var header : record.headers()) {
      sizeBytes +=
          HEADER_FRAMING_BYTES
              + length(header.name().getBytes(StandardCharsets.UTF_8))
              + length(header.value());
    }
    return sizeBytes;
  }

  Optional<String> violation(OutputRecord record) {
    var sizeBytes = sizeBytes(record);
    if (sizeBytes > sizeMaxBytes) {
      return Optional.of(
          "it has "
              + sizeBytes
              + " bytes before compression, and the outbox takes "
              + sizeMaxBytes
              + "; raise the topic's max.message.bytes");
    }
    return needsKey && record.key() == null
        ? Optional.of("the topic is compacted; give the record a key")
        : Optional.empty();
  }

  private static long length(byte @Nullable [] bytes) {
    return bytes == null ? 0 : bytes.length;
  }
}
