package tenure.spring;

import static tenure.spring.LoopsWorker.count;
import static tenure.spring.LoopsWorker.time;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.transaction.annotation.Transactional;
import tenure.spring.LoopsWorker.Job;
import tenure.spring.LoopsWorker.Order;
import tenure.spring.LoopsWorker.Running;

/** The listeners of {@code bench loops}, on Tenure or on Spring Kafka. It needs Spring Boot 4. */
@EnableAutoConfiguration(
    excludeName = "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration")
public class LoopsSpring {
  private static final String TOPIC = "${bench.topic}";
  private static final String CONSUMER = "spring.kafka.consumer.";
  private static final long ASSIGNMENT_POLL_MS = 20;

  static Running start(Job job) throws InterruptedException {
    var builder = new SpringApplicationBuilder(LoopsSpring.class, listener(job));
    if (job.hasKeys()) {
      builder.initializers(
          context -> context.getBeanFactory().registerSingleton("keys", new LoopsKeys(job)));
    }
    var context = builder.properties(properties(job)).run();

    var loops = job.fields().get("loops").asInt();
    while (loops > 1 && !job.is("program", "Tenure") && busyConsumers(context) < loops) {
      Thread.sleep(ASSIGNMENT_POLL_MS);
    }
    return context::close;
  }

  private static Class<?> listener(Job job) {
    var isTenure = job.is("program", "Tenure");
    var isBatch = job.is("calls", "Batch");

    if (job.hasKeys()) {
      return isTenure ? BillKeys.class : BillKeysWithOffset.class;
    }
    if (job.hasDatabase()) {
      if (isBatch) {
        return BillBatch.class;
      }
      if (!isTenure) {
        return BillWithOffset.class;
      }
      return job.is("step_ms", "0") ? Bill.class : BillWithStep.class;
    }

    if (isBatch) {
      return CountBatch.class;
    }
    if (job.isTimed()) {
      return Time.class;
    }
    if (job.is("decoder", "Raw")) {
      return CountRaw.class;
    }
    return isTenure && job.is("interface", "TenureListener") ? CountOnTenure.class : Count.class;
  }

  private static Map<String, Object> properties(Job job) {
    var properties = new HashMap<String, Object>();
    properties.put("bench.topic", job.text("topic"));
    properties.put("bench.step-ms", job.text("step_ms"));
    properties.put("spring.main.banner-mode", "off");
    properties.put("spring.data.jpa.repositories.enabled", false);
    properties.put("spring.flyway.enabled", false);
    properties.put("spring.liquibase.enabled", false);
    properties.put("spring.kafka.bootstrap-servers", job.text("bootstrap"));
    properties.put("spring.kafka.listener.concurrency", job.text("loops"));
    properties.put(CONSUMER + "group-id", job.text("group"));
    properties.put(CONSUMER + "auto-offset-reset", "earliest");
    addDeserializer(job, properties);

    var excluded = new ArrayList<String>();
    if (job.hasDatabase()) {
      properties.put("spring.datasource.url", job.jdbcUrl());
    } else {
      excluded.add("org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration");
    }

    if (job.is("program", "Tenure")) {
      addTenure(job, properties);
    } else {
      excluded.add("tenure.spring.TenureAutoConfiguration");
      // These only shorten the first rebalance and the shutdown.
      properties.put(CONSUMER + "heartbeat-interval", "500ms");
      properties.put("spring.kafka.listener.immediate-stop", true);
    }

    properties.put("spring.autoconfigure.exclude", String.join(",", excluded));
    return properties;
  }

  /** A {@code @TenureListener} without a deserializer uses Tenure's own JSON decoder. */
  private static void addDeserializer(Job job, Map<String, Object> properties) {
    if (job.is("decoder", "Raw")) {
      properties.put(
          CONSUMER + "value-deserializer",
          "org.apache.kafka.common.serialization.ByteArrayDeserializer");
    } else if (listener(job) != CountOnTenure.class) {
      properties.put(
          CONSUMER + "value-deserializer",
          "org.springframework.kafka.support.serializer.JacksonJsonDeserializer");
      properties.put(CONSUMER + "properties.spring.json.value.default.type", Order.class.getName());
    }
  }

  private static void addTenure(Job job, Map<String, Object> properties) {
    properties.put("tenure.listener-groups", "*");
    properties.put("tenure.service.coordinators", job.text("coordinators"));
    if (!job.hasDatabase()) {
      properties.put("tenure.service.database", "none");
    }
    if (job.hasKeys()) {
      properties.put("bench.parallel-keys", new LoopsKeys(job).parallelKeys());
      properties.put("spring.datasource.hikari.maximum-pool-size", LoopsKeys.CONNECTIONS_MAX);
      properties.put("tenure.service.connections-max", LoopsKeys.CONNECTIONS_MAX);
    }
    if (job.is("is_parallel", "true")) {
      properties.put("tenure.service.one-at-a-time", "off");
    }
  }

  /** Counts Spring Kafka's consumers that have a partition. The first one begins with all. */
  private static long busyConsumers(ApplicationContext context) {
    return context.getBean(KafkaListenerEndpointRegistry.class).getListenerContainers().stream()
        .flatMap(container -> container.getAssignmentsByClientId().values().stream())
        .filter(partitions -> !partitions.isEmpty())
        .count();
  }

  static class Count {
    @KafkaListener(topics = TOPIC)
    public void handle(Order order) {
      count(1);
    }
  }

  static class CountOnTenure {
    @TenureListener(topics = TOPIC)
    public void handle(Order order) {
      count(1);
    }
  }

  static class CountRaw {
    @KafkaListener(topics = TOPIC)
    public void handle(byte[] payload) {
      count(1);
    }
  }

  static class CountBatch {
    @KafkaListener(topics = TOPIC, batch = "true")
    public void handle(List<Order> orders) {
      count(orders.size());
    }
  }

  static class Time {
    @KafkaListener(topics = TOPIC)
    public void handle(Order order) {
      time(order);
    }
  }

  static class Balances {
    @Autowired JdbcTemplate jdbc;

    @Value("${bench.step-ms}")
    long stepMs;

    void bill(Order order) {
      jdbc.update(LoopsWorker.UPSERT, order.customer(), order.cents(), order.sent());
      count(1);
    }
  }

  static class Bill extends Balances {
    @KafkaListener(topics = TOPIC)
    @Transactional
    public void handle(ConsumerRecord<String, Order> record) {
      bill(record.value());
    }
  }

  static class BillWithOffset extends Balances {
    @KafkaListener(topics = TOPIC)
    @Transactional
    public void handle(ConsumerRecord<String, Order> record) throws InterruptedException {
      if (stepMs > 0) {
        Thread.sleep(stepMs);
      }
      jdbc.update(LoopsWorker.STORE_OFFSET, record.offset() + 1, record.partition());
      bill(record.value());
    }
  }

  static class BillWithStep extends Balances {
    public String prepare(Order order) throws InterruptedException {
      Thread.sleep(stepMs);
      return order.id();
    }

    @TenureListener(topics = TOPIC, before = "prepare")
    @Transactional
    public void handle(Order order, @BeforeResult String prepared) {
      bill(order);
    }
  }

  static class BillKeys {
    @Autowired JdbcTemplate jdbc;
    @Autowired LoopsKeys keys;

    @KafkaListener(topics = TOPIC, properties = "tenure.parallel-keys=${bench.parallel-keys}")
    @Transactional
    public void handle(Order order) throws SQLException, InterruptedException {
      keys.handle(order, DataSourceUtils.getConnection(jdbc.getDataSource()));
    }
  }

  static class BillKeysWithOffset {
    @Autowired JdbcTemplate jdbc;
    @Autowired LoopsKeys keys;

    @KafkaListener(topics = TOPIC)
    @Transactional
    public void handle(ConsumerRecord<String, Order> record)
        throws SQLException, InterruptedException {
      jdbc.update(LoopsWorker.STORE_OFFSET, record.offset() + 1, record.partition());
      keys.handle(record.value(), DataSourceUtils.getConnection(jdbc.getDataSource()));
    }
  }

  static class BillBatch {
    private static final String INSERT = "INSERT INTO bills (account, cents) VALUES (?, ?)";

    @Autowired JdbcTemplate jdbc;

    @KafkaListener(topics = TOPIC, batch = "true")
    @Transactional
    public void handle(List<Order> orders) {
      jdbc.batchUpdate(INSERT, orders.stream().map(BillBatch::row).toList());
      count(orders.size());
    }

    private static Object[] row(Order order) {
      return new Object[] {order.customer(), order.cents()};
    }
  }
}
