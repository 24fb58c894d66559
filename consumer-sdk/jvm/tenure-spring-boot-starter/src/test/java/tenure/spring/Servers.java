package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.awaitility.Awaitility;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;

/** The servers that {@code tests/run jvm} names in the environment. */
final class Servers {
  static final String BROKERS = variable("KAFKA_BOOTSTRAP");

  static final Admin ADMIN = Admin.create(Map.of("bootstrap.servers", BROKERS));

  static final KafkaProducer<String, String> PRODUCER =
      new KafkaProducer<>(
          Map.of("bootstrap.servers", BROKERS), new StringSerializer(), new StringSerializer());

  private static final URI DATABASE = URI.create(variable("DATABASE_URL"));

  static final String SUPERUSER = DATABASE.getUserInfo();

  private Servers() {}

  static String newName() {
    return "spring_" + UUID.randomUUID().toString().replace("-", "");
  }

  static void createTopic(String name, int partitionCount)
      throws ExecutionException, InterruptedException {
    createTopic(name, partitionCount, Map.of());
  }

  static void createTopic(String name, int partitionCount, Map<String, String> settings)
      throws ExecutionException, InterruptedException {
    ADMIN
        .createTopics(List.of(new NewTopic(name, partitionCount, (short) 1).configs(settings)))
        .all()
        .get();

    // The broker lists a partition before it serves it. If it refuses a producer's first batch and
    // accepts the second, the first is lost (KAFKA-15591).
    Awaitility.await()
        .atMost(Duration.ofMinutes(2))
        .pollInSameThread()
        .dontCatchUncaughtExceptions()
        .pollDelay(Duration.ZERO)
        .until(() -> isServed(name, partitionCount));
  }

  private static boolean isServed(String topic, int partitionCount) throws InterruptedException {
    var ends = new HashMap<TopicPartition, OffsetSpec>();
    for (int partition = 0; partition < partitionCount; partition++) {
      ends.put(new TopicPartition(topic, partition), OffsetSpec.latest());
    }

    try {
      ADMIN.listOffsets(ends).all().get();
      return true;
    } catch (ExecutionException unknown) {
      return false;
    }
  }

  /** Reads the committed records of a topic that has one partition. */
  static KafkaConsumer<String, String> reader(String topic) {
    Map<String, Object> properties =
        Map.of(
            "bootstrap.servers",
            BROKERS,
            "auto.offset.reset",
            "earliest",
            "isolation.level",
            "read_committed");
    var reader =
        new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    reader.assign(List.of(new TopicPartition(topic, 0)));
    return reader;
  }

  /** Returns all committed records of a topic that has one partition. */
  static List<ConsumerRecord<String, String>> read(String topic) {
    var records = new ArrayList<ConsumerRecord<String, String>>();
    var partition = new TopicPartition(topic, 0);
    try (var reader = reader(topic)) {
      long end = reader.endOffsets(List.of(partition)).get(partition);
      while (reader.position(partition) < end) {
        reader.poll(Duration.ofMillis(100)).forEach(records::add);
      }
    }
    return records;
  }

  /** Returns the JDBC URL of an empty database. */
  static String newDatabase() {
    var server = "jdbc:postgresql://" + DATABASE.getHost() + ":" + DATABASE.getPort();
    var name = newName();
    connect(server + DATABASE.getPath()).execute("CREATE DATABASE " + name);
    return server + "/" + name;
  }

  static JdbcTemplate connect(String url) {
    return new JdbcTemplate(new SingleConnectionDataSource(url, SUPERUSER, "", true));
  }

  /** Returns the output of {@code tenure sink sql postgres}. */
  static String tenureSql(String... options) throws IOException, InterruptedException {
    var command = new ArrayList<>(List.of(variable("TENURE_BIN"), "sink", "sql", "postgres"));
    command.addAll(List.of(options));

    var process = new ProcessBuilder(command).start();
    var sql = new String(process.getInputStream().readAllBytes(), UTF_8);
    if (process.waitFor() != 0) {
      throw new IOException(command + " has failed");
    }
    return sql;
  }

  private static String variable(String name) {
    return Objects.requireNonNull(System.getenv(name), name);
  }
}
