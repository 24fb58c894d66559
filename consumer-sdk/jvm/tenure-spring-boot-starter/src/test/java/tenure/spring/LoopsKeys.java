package tenure.spring;

import com.fasterxml.jackson.databind.JsonNode;
import com.zaxxer.hikari.HikariDataSource;
import io.confluent.parallelconsumer.PCRetriableException;
import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelConsumerOptions.ProcessingOrder;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import tenure.Pause;
import tenure.Service;
import tenure.Topic;
import tenure.spring.LoopsWorker.Job;
import tenure.spring.LoopsWorker.Order;
import tenure.spring.LoopsWorker.Running;

/** The calls of {@code bench keys}, in a Java service or in Confluent's parallel-consumer. */
final class LoopsKeys {
  static final int CONNECTIONS_MAX = 24;

  /** As long as parallel-consumer waits after a failure. */
  private static final Duration PAUSE = Duration.ofSeconds(1);

  private final Job job;
  private final JsonNode keys;
  private final List<String> statements = new ArrayList<>();

  LoopsKeys(Job job) {
    this.job = job;
    this.keys = job.fields().get("keys");
    job.fields().get("statements").forEach(sql -> statements.add(sql.asText().replace("$1", "?")));
  }

  int parallelKeys() {
    return keys.get("parallel_keys").asInt();
  }

  /** Without a database, there are no statements, and {@code tx} is not used. */
  void handle(Order order, Connection tx) throws SQLException, InterruptedException {
    if (keys.get("has_down_keys").asBoolean() && order.customer() % 100 == 99) {
      throw new Pause(PAUSE, "the customer is down");
    }
    LoopsWorker.time(order);

    for (var sql : statements) {
      try (var statement = tx.prepareStatement(sql)) {
        statement.setInt(1, order.customer());
        statement.execute();
      }
    }

    var shortest = keys.get("wait_ms").get(0).asLong();
    var longest = keys.get("wait_ms").get(1).asLong();
    Thread.sleep(shortest + order.cents() % (longest - shortest + 1));
  }

  Running startService() {
    var pool = pool(CONNECTIONS_MAX);
    var group = job.text("group");
    var service = job.hasDatabase() ? new Service(group, pool) : Service.withoutDatabase(group);
    service.set("coordinators", job.text("coordinators"));
    service.set("kafka-bootstrap", job.text("bootstrap"));
    service.set("connections-max", String.valueOf(CONNECTIONS_MAX));

    var topic = Topic.of(job.text("topic"), Order.class).parallelKeys(parallelKeys());
    service.on(topic, (order, tx) -> handle(order.value(), tx)).start();
    return () -> {
      service.close();
      pool.close();
    };
  }

  /** It keeps the order of each key, and is at least once. */
  Running startParallelConsumer() {
    Map<String, Object> settings =
        Map.ofEntries(
            Map.entry("bootstrap.servers", job.text("bootstrap")),
            Map.entry("group.id", job.text("group")),
            Map.entry("auto.offset.reset", "earliest"),
            Map.entry("enable.auto.commit", false));

    // Keys are compared with equals(), which an array of bytes lacks.
    var text = new StringDeserializer();
    var options =
        ParallelConsumerOptions.<String, String>builder()
            .consumer(new KafkaConsumer<>(settings, text, text))
            .ordering(ProcessingOrder.KEY)
            .maxConcurrency(parallelKeys())
            .build();

    var pool = pool(parallelKeys());
    pool.setAutoCommit(false);
    var processor = ParallelStreamProcessor.createEosStreamProcessor(options);
    processor.subscribe(List.of(job.text("topic")));
    processor.poll(record -> commit(record.value(), pool));
    return () -> {
      processor.close();
      pool.close();
    };
  }

  private void commit(String json, HikariDataSource pool) {
    try (var tx = job.hasDatabase() ? pool.getConnection() : null) {
      handle(LoopsJava.ORDERS.readValue(json), tx);
      if (tx != null) {
        tx.commit();
      }
    } catch (Pause pause) {
      throw new PCRetriableException(pause);
    } catch (IOException | SQLException | InterruptedException failure) {
      throw new IllegalStateException(failure);
    }
  }

  /** The pool connects at its first use. */
  private HikariDataSource pool(int size) {
    var pool = new HikariDataSource();
    pool.setMaximumPoolSize(size);
    if (job.hasDatabase()) {
      pool.setJdbcUrl(job.jdbcUrl());
    }
    return pool;
  }
}
