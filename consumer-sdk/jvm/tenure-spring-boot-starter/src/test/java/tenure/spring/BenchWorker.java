package tenure.spring;

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.transaction.annotation.Transactional;

/** The application of {@code bench jvm}. Its first argument selects the listener. */
@EnableAutoConfiguration(
    excludeName = "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration")
public class BenchWorker {
  private static final String TOPIC = "${bench.topic}";

  private static final Map<String, Class<?>> LISTENERS =
      Map.of(
          "tenure-single", TenureSingle.class,
          "tenure-batch", TenureBatch.class,
          "kafka-single", KafkaSingle.class,
          "kafka-batch", KafkaBatch.class);

  public static void main(String[] arguments) {
    new SpringApplicationBuilder(BenchWorker.class, LISTENERS.get(arguments[0]))
        .properties(
            "spring.data.jpa.repositories.enabled=false",
            "spring.flyway.enabled=false",
            "spring.liquibase.enabled=false")
        .run(arguments);
  }

  static class Store {
    private static final String INSERT =
        "INSERT INTO handled (partition_index, value, writer) VALUES (?, ?, ?)";
    private static final long WRITER = ProcessHandle.current().pid();

    @Autowired JdbcTemplate jdbc;

    void store(ConsumerRecord<String, String> record) {
      jdbc.update(INSERT, row(record));
    }

    void store(List<ConsumerRecord<String, String>> records) {
      jdbc.batchUpdate(INSERT, records.stream().map(Store::row).toList());
    }

    private static Object[] row(ConsumerRecord<String, String> record) {
      return new Object[] {record.partition(), record.value(), WRITER};
    }
  }

  static class TenureSingle extends Store {
    @TenureListener(topics = TOPIC)
    @Transactional
    public void handle(ConsumerRecord<String, String> record) {
      store(record);
    }
  }

  static class TenureBatch extends Store {
    @TenureListener(topics = TOPIC, batch = "true")
    @Transactional
    public void handle(List<ConsumerRecord<String, String>> records) {
      store(records);
    }
  }

  static class KafkaSingle extends Store {
    @KafkaListener(topics = TOPIC)
    @Transactional
    public void handle(ConsumerRecord<String, String> record) {
      store(record);
    }
  }

  static class KafkaBatch extends Store {
    @KafkaListener(topics = TOPIC, batch = "true")
    @Transactional
    public void handle(List<ConsumerRecord<String, String>> records) {
      store(records);
    }
  }
}
