package tenure;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Creates, writes and reads topics of one partition. */
final class Broker {
  private static final String BOOTSTRAP = Fixture.variable("KAFKA_BOOTSTRAP");
  private static final Admin ADMIN = Admin.create(Map.of("bootstrap.servers", BOOTSTRAP));
  private static final KafkaProducer<String, String> PRODUCER =
      new KafkaProducer<>(
          Map.of("bootstrap.servers", BOOTSTRAP, "buffer.memory", 1 << 20),
          new StringSerializer(),
          new StringSerializer());

  private Broker() {}

  static void create(String topic, String... values) throws Exception {
    ADMIN.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get();
    Fixture.eventually(() -> isServed(topic), true);
    send(topic, values);
  }

  static void send(String topic, String... values) throws Exception {
    sendWithKey(topic, "key", values);
  }

  static void sendWithKey(String topic, String key, String... values) throws Exception {
    for (String value : values) {
      PRODUCER.send(new ProducerRecord<>(topic, key, value)).get();
    }
  }

  /** Waits for {@code count} committed records, and returns all so far as {@code key|value}. */
  static List<String> read(String topic, int count) throws Exception {
    Map<String, Object> properties =
        Map.of(
            "bootstrap.servers", BOOTSTRAP,
            "isolation.level", "read_committed",
            "auto.offset.reset", "earliest");
    List<String> found = new ArrayList<>();

    try (var consumer =
        new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
      consumer.assign(List.of(new TopicPartition(topic, 0)));
      Fixture.eventually(
          () -> {
            consumer
                .poll(Duration.ofMillis(100))
                .forEach(record -> found.add(record.key() + "|" + record.value()));
            return found.size() >= count;
          },
          true);
    }
    return found;
  }

  /** The broker serves a topic shortly after the controller has created it. */
  private static boolean isServed(String topic) throws InterruptedException {
    try {
      ADMIN.listOffsets(Map.of(new TopicPartition(topic, 0), OffsetSpec.latest())).all().get();
      return true;
    } catch (ExecutionException unknown) {
      return false;
    }
  }
}
