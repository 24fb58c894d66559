package tenure.spring.internal.kafka;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Headers;
import org.jspecify.annotations.Nullable;
import tenure.Header;
import tenure.OutputRecord;

/** Converts between the forms in which Kafka's client passes records. */
public final class Records {
  private Records() {}

  public static TopicPartition partitionOf(ConsumerRecord<?, ?> record) {
    return new TopicPartition(record.topic(), record.partition());
  }

  /** Returns the records as the result of a poll. */
  public static <K, V> ConsumerRecords<K, V> polled(List<ConsumerRecord<K, V>> records) {
    var partitions = new LinkedHashMap<TopicPartition, List<ConsumerRecord<K, V>>>();
    for (var record : records) {
      partitions.computeIfAbsent(partitionOf(record), any -> new ArrayList<>()).add(record);
    }
    return new ConsumerRecords<>(partitions);
  }

  public static OutputRecord output(
      String topic, byte @Nullable [] key, byte @Nullable [] value, Headers headers) {
    var copies = new ArrayList<Header>();
    headers.forEach(header -> copies.add(new Header(header.key(), header.value())));
    return new OutputRecord(topic, key, value, copies);
  }
}
