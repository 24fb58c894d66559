package tenure.spring;

import java.sql.Connection;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import tenure.Decoder;
import tenure.Message;
import tenure.RawRecord;
import tenure.Service;
import tenure.contract.Driver;
import tenure.contract.Script;
import tenure.contract.Worker;

/** Runs the contract's scripts in an annotated method, in a context without Spring Boot. */
final class ListenerDriver implements Driver {
  private static final boolean HAS_STEP = System.getenv("STEPS") != null;
  private static final Decoder<Script> JSON = Decoder.json(Script.class);

  private final boolean isKafkaListener;
  private JdbcTemplate jdbc;

  @EnableTransactionManagement
  static class Transactions {}

  @EnableKafka
  static class KafkaMethod {
    private final Worker worker;

    KafkaMethod(Worker worker) {
      this.worker = worker;
    }

    @KafkaListener(id = "contract", topics = "#{'${TOPICS}'.split(',')}", groupId = "${GROUP}")
    @Transactional(rollbackFor = Exception.class)
    void handle(ConsumerRecord<String, Script> record) throws Exception {
      var position =
          new RawRecord(
              record.topic(),
              "",
              record.partition(),
              record.offset(),
              record.timestamp(),
              null,
              null,
              List.of());
      worker.handle(record.value(), position, null);
    }
  }

  record TenureMethod(Worker worker) {
    @TenureListener(topics = "${TOPICS}", groupId = "${GROUP}")
    void handle(Message<Script> message) throws Exception {
      worker.handle(message.value(), message.record(), null);
    }
  }

  record TenureMethodWithStep(Worker worker) {
    Script prepare(Script script) throws Exception {
      return worker.outside(script, "before");
    }

    @TenureListener(topics = "${TOPICS}", groupId = "${GROUP}", before = "prepare")
    void handle(Message<Script> message, @BeforeResult Script prepared) throws Exception {
      worker.handle(prepared, message.record(), null);
    }
  }

  ListenerDriver(boolean isKafkaListener) {
    this.isKafkaListener = isKafkaListener;
  }

  @Override
  public Service service(Worker worker, String group, DataSource pool) {
    jdbc = new JdbcTemplate(pool);

    var context = new AnnotationConfigApplicationContext();
    context.register(TenureAutoConfiguration.class);
    context.registerBean(Worker.class, () -> worker);
    if (worker.hasDatabase()) {
      context.register(Transactions.class);
      context.registerBean(
          PlatformTransactionManager.class, () -> new JdbcTransactionManager(pool));
    } else {
      System.setProperty("tenure.service.database", "none");
    }
    context.registerBean(
        "kafkaListenerContainerFactory",
        ConcurrentKafkaListenerContainerFactory.class,
        () -> factory(worker));

    System.setProperty("tenure.auto-startup", "false");
    if (isKafkaListener) {
      System.setProperty("tenure.listener-groups", group);
      context.register(KafkaMethod.class);
    } else {
      context.register(HAS_STEP ? TenureMethodWithStep.class : TenureMethod.class);
    }

    context.refresh();
    return context.getBean(TenureServices.class).create(group);
  }

  @Override
  public void execute(Connection tx, String sql) {
    jdbc.execute(sql);
  }

  private ConcurrentKafkaListenerContainerFactory<String, Script> factory(Worker worker) {
    Map<String, Object> properties =
        Map.of(
            "bootstrap.servers",
            System.getenv("KAFKA_BOOTSTRAP"),
            "auto.offset.reset",
            "earliest",
            "tenure.parallel-keys",
            System.getenv().getOrDefault("CONTRACT_PARALLEL_KEYS", ""));
    Supplier<Deserializer<Script>> values = () -> (topic, bytes) -> decode(worker, topic, bytes);

    var factory = new ConcurrentKafkaListenerContainerFactory<String, Script>();
    factory.setConsumerFactory(
        new DefaultKafkaConsumerFactory<>(properties, StringDeserializer::new, values));
    factory.setConcurrency(16);
    return factory;
  }

  private Script decode(Worker worker, String topic, byte[] bytes) {
    try {
      var script = JSON.decode(new RawRecord(topic, "", 0, 0, null, null, bytes, List.of()));
      worker.outside(script, "decoder");

      // Of a @KafkaListener, only the deserializer runs ahead of the transaction.
      return isKafkaListener && HAS_STEP ? worker.outside(script, "before") : script;
    } catch (RuntimeException error) {
      throw error;
    } catch (Exception error) {
      throw new IllegalStateException(error);
    }
  }
}
