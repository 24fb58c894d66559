package tenure.spring;

import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.transaction.annotation.Transactional;

/** The application of {@code bench everyday}. Its first argument selects the listener. */
@EnableAutoConfiguration(
    excludeName = "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration")
public class BenchWorker {
  private static final String TOPIC = "${bench.topic}";
  private static final long PROCESS_ID = ProcessHandle.current().pid();

  private static final Map<String, Class<?>> LISTENERS =
      Map.of("store", Store.class, "store-before", StoreWithStep.class);

  public static void main(String[] arguments) {
    new SpringApplicationBuilder(BenchWorker.class, LISTENERS.get(arguments[0]))
        .properties(
            "spring.data.jpa.repositories.enabled=false",
            "spring.flyway.enabled=false",
            "spring.liquibase.enabled=false")
        .run(arguments);
  }

  static class SendTimes {
    private static final String INSERT = "INSERT INTO handled VALUES (?, ?, ?, ?)";

    @Autowired JdbcTemplate jdbc;

    void store(ConsumerRecord<String, String> record) {
      var sentAt = Double.parseDouble(record.value());
      jdbc.update(INSERT, record.partition(), record.offset(), sentAt, PROCESS_ID);
    }
  }

  static class Store extends SendTimes {
    @KafkaListener(topics = TOPIC)
    @Transactional
    public void handle(ConsumerRecord<String, String> record) {
      store(record);
    }
  }

  static class StoreWithStep extends SendTimes {
    private static final long STEP_MS = 5;

    public String prepare(String value) throws InterruptedException {
      Thread.sleep(STEP_MS);
      return value;
    }

    @TenureListener(topics = TOPIC, before = "prepare")
    @Transactional
    public void handle(ConsumerRecord<String, String> record, @BeforeResult String prepared) {
      store(record);
    }
  }
}
