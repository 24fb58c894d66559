package tenure.spring.internal.container;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.jspecify.annotations.Nullable;
import tenure.spring.internal.kafka.Records;

/**
 * A value for each record that is being retried: one in a partition, or with parallel keys several.
 *
 * @param <V> the value
 */
final class RetryStates<V> {
  /**
   * Twice the unfinished records that a partition can have. A value stays behind if its record
   * finishes on another member, or an operator skips it.
   */
  private static final int RECORDS_MAX = 2_000;

  private final boolean hasParallelKeys;

  /** The values of a partition are in the order of their last use. */
  private final Map<TopicPartition, Map<Long, V>> partitions = new HashMap<>();

  RetryStates(boolean hasParallelKeys) {
    this.hasParallelKeys = hasParallelKeys;
  }

  /** Without parallel keys, the result can be that of another record of the partition. */
  synchronized @Nullable V get(ConsumerRecord<?, ?> record) {
    var values = partitions.get(Records.partitionOf(record));
    return values == null ? null : values.get(slot(record));
  }

  synchronized void put(ConsumerRecord<?, ?> record, V value) {
    var values =
        partitions.computeIfAbsent(
            Records.partitionOf(record), any -> new LinkedHashMap<>(16, 0.75f, true));
    values.put(slot(record), value);

    if (values.size() > RECORDS_MAX) {
      values.remove(values.keySet().iterator().next());
    }
  }

  synchronized void remove(ConsumerRecord<?, ?> record) {
    var values = partitions.get(Records.partitionOf(record));
    if (values != null) {
      values.remove(slot(record));
    }
  }

  private long slot(ConsumerRecord<?, ?> record) {
    return hasParallelKeys ? record.offset() : 0;
  }
}
