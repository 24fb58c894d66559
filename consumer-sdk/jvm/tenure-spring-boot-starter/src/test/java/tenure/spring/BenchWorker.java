package tenure.spring;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.transaction.annotation.Transactional;

/** The application of the benchmarks. Its first argument selects the listener. */
@EnableAutoConfiguration(
    excludeName = "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration")
public class BenchWorker {
  private static final String TOPIC = "${bench.topic}";
  private static final long PROCESS_ID = ProcessHandle.current().pid();

  private static final Map<String, Class<?>> LISTENERS =
      Map.of(
          "bill", Bill.class,
          "bill-offset", BillWithOffset.class,
          "bill-before", BillWithStep.class,
          "store", Store.class,
          "store-before", StoreWithStep.class,
          "batch", Batch.class);

  public static void main(String[] arguments) {
    new SpringApplicationBuilder(BenchWorker.class, LISTENERS.get(arguments[0]))
        .properties(
            "spring.data.jpa.repositories.enabled=false",
            "spring.flyway.enabled=false",
            "spring.liquibase.enabled=false")
        .run(arguments);
  }

  /** The work of {@code bench rates}. */
  static class Balances {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final String UPSERT =
        "INSERT INTO balances VALUES (?, ?, ?) ON CONFLICT (account)"
            + " DO UPDATE SET cents = balances.cents + excluded.cents, sent_at = excluded.sent_at";

    @Autowired JdbcTemplate jdbc;

    void bill(String value) throws IOException {
      var order = JSON.readTree(value);
      var sentAt = order.get("sent_at").asDouble();
      jdbc.update(UPSERT, order.get("customer").asInt(), order.get("cents").asLong(), sentAt);
    }
  }

  static class Bill extends Balances {
    @KafkaListener(topics = TOPIC)
    @Transactional(rollbackFor = Exception.class)
    public void handle(ConsumerRecord<String, String> record) throws IOException {
      bill(record.value());
    }
  }

  static class BillWithOffset extends Balances {
    private static final String STORE_OFFSET =
        "UPDATE offsets SET next_offset = ? WHERE partition = ?";

    @KafkaListener(topics = TOPIC)
    @Transactional(rollbackFor = Exception.class)
    public void handle(ConsumerRecord<String, String> record) throws IOException {
      jdbc.update(STORE_OFFSET, record.offset() + 1, record.partition());
      bill(record.value());
    }
  }

  static class BillWithStep extends Balances {
    private static final long STEP_MS = 50;

    public String prepare(String value) throws InterruptedException {
      Thread.sleep(STEP_MS);
      return value;
    }

    @TenureListener(topics = TOPIC, before = "prepare")
    @Transactional(rollbackFor = Exception.class)
    public void handle(ConsumerRecord<String, String> record, @BeforeResult String prepared)
        throws IOException {
      bill(record.value());
    }
  }

  /** The work of {@code bench everyday}. */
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

  /** The listener of {@code bench jvm}. */
  static class Batch {
    private static final String INSERT =
        "INSERT INTO handled (partition_index, value, writer) VALUES (?, ?, ?)";

    @Autowired JdbcTemplate jdbc;

    @KafkaListener(topics = TOPIC, batch = "true")
    @Transactional
    public void handle(List<ConsumerRecord<String, String>> records) {
      jdbc.batchUpdate(INSERT, records.stream().map(Batch::row).toList());
    }

    private static Object[] row(ConsumerRecord<String, String> record) {
      return new Object[] {record.partition(), record.value(), PROCESS_ID};
    }
  }
}
