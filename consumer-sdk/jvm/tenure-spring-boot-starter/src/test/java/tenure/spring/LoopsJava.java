package tenure.spring;

import static tenure.spring.LoopsWorker.count;
import static tenure.spring.LoopsWorker.time;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import tenure.Service;
import tenure.Topic;
import tenure.spring.LoopsWorker.Job;
import tenure.spring.LoopsWorker.Order;
import tenure.spring.LoopsWorker.Running;

/** The Java service of {@code bench loops}, and its loop on Kafka's own client. */
final class LoopsJava {
  private static final Duration POLL_TIMEOUT = Duration.ofMillis(200);
  static final ObjectReader ORDERS =
      new ObjectMapper().registerModule(new JavaTimeModule()).readerFor(Order.class);

  private final Job job;
  private volatile boolean isStopped;

  private LoopsJava(Job job) {
    this.job = job;
  }

  static Running start(Job job) {
    if (job.is("program", "ParallelConsumer")) {
      return new LoopsKeys(job).startParallelConsumer();
    }
    if (job.hasKeys() && job.is("program", "Tenure")) {
      return new LoopsKeys(job).startService();
    }

    var program = new LoopsJava(job);
    return job.is("program", "Tenure") ? program.startService() : program.startLoop();
  }

  private Running startService() {
    var topic = Topic.of(job.text("topic"), Order.class);
    if (job.hasDatabase()) {
      var pool = new HikariDataSource();
      pool.setJdbcUrl(job.jdbcUrl());
      var service = configure(new Service(job.text("group"), pool));
      service.on(topic, (order, tx) -> bill(order.value(), tx)).start();
      return () -> {
        service.close();
        pool.close();
      };
    }

    var service = configure(Service.withoutDatabase(job.text("group")));
    if (job.is("calls", "Batch")) {
      service.onBatch(topic, (orders, tx) -> count(orders.size()));
    } else if (job.isTimed()) {
      service.on(topic, (order, tx) -> time(order.value()));
    } else {
      service.on(topic, (order, tx) -> count(1));
    }
    return service.start()::close;
  }

  private Service configure(Service service) {
    service.set("coordinators", job.text("coordinators"));
    service.set("kafka-bootstrap", job.text("bootstrap"));
    return job.is("is_parallel", "true") ? service.set("one-at-a-time", "off") : service;
  }

  private static void bill(Order order, Connection tx) throws SQLException {
    try (var upsert = tx.prepareStatement(LoopsWorker.UPSERT)) {
      upsert.setInt(1, order.customer());
      upsert.setLong(2, order.cents());
      upsert.setLong(3, order.sent());
      upsert.executeUpdate();
    }
    count(1);
  }

  private Running startLoop() {
    var thread = new Thread(this::loop);
    thread.start();
    return () -> {
      isStopped = true;
      thread.join();
    };
  }

  private void loop() {
    Map<String, Object> settings =
        Map.ofEntries(
            Map.entry("bootstrap.servers", job.text("bootstrap")),
            Map.entry("group.id", job.text("group")),
            Map.entry("auto.offset.reset", "earliest"),
            Map.entry("enable.auto.commit", !job.hasDatabase()));

    var bytes = new ByteArrayDeserializer();
    try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
      consumer.subscribe(List.of(job.text("topic")));
      if (job.hasDatabase()) {
        store(consumer);
      } else {
        read(consumer);
      }
    } catch (IOException | SQLException | InterruptedException failure) {
      throw new IllegalStateException(failure);
    }
  }

  private void read(KafkaConsumer<byte[], byte[]> consumer) throws IOException {
    var isBatch = job.is("calls", "Batch");
    var isTimed = job.isTimed();

    while (!isStopped) {
      var batch = new ArrayList<Order>();
      for (var record : consumer.poll(POLL_TIMEOUT)) {
        Order order = ORDERS.readValue(record.value());
        if (isBatch) {
          batch.add(order);
        } else if (isTimed) {
          time(order);
        } else {
          count(1);
        }
      }
      count(batch.size());
    }
  }

  private void store(KafkaConsumer<byte[], byte[]> consumer)
      throws IOException, SQLException, InterruptedException {
    var keys = job.hasKeys() ? new LoopsKeys(job) : null;
    try (var connection = DriverManager.getConnection(job.jdbcUrl());
        var storeOffset = connection.prepareStatement(LoopsWorker.STORE_OFFSET)) {
      connection.setAutoCommit(false);

      while (!isStopped) {
        for (var record : consumer.poll(POLL_TIMEOUT)) {
          if (isStopped) {
            return;
          }

          storeOffset.setLong(1, record.offset() + 1);
          storeOffset.setInt(2, record.partition());
          storeOffset.executeUpdate();
          Order order = ORDERS.readValue(record.value());
          if (keys == null) {
            bill(order, connection);
          } else {
            keys.handle(order, connection);
          }
          connection.commit();
        }
      }
    }
  }
}
