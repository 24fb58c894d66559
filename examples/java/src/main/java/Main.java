import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.io.StringReader;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Copies a topic to PostgreSQL exactly once, as a member of an ordinary Kafka consumer group. */
public final class Main {
    public static void main(String[] args) throws IOException, ExecutionException, InterruptedException {
        var url = System.getenv("JDBC_URL");
        if (args.length < 3 || url == null) {
            System.err.println(
                    "usage: JDBC_URL=jdbc:postgresql://... Main GROUP TOPIC bootstrap.servers=HOST:PORT [PROPERTY=VALUE]...");
            System.exit(1);
        }
        var group = args[0];
        var topic = args[1];

        var kafka = new Properties();
        kafka.load(new StringReader(String.join("\n", List.of(args).subList(2, args.length))));
        kafka.put("group.id", group);
        kafka.put("enable.auto.commit", "false");
        kafka.put("auto.offset.reset", "none");
        kafka.put("isolation.level", "read_committed");

        var database = new HikariConfig();
        database.setJdbcUrl(url);
        database.setAutoCommit(false);
        database.setMaximumPoolSize(1);
        database.addDataSourceProperty("socketTimeout", "60");

        try (var pool = new HikariDataSource(database);
                var consumer = new KafkaConsumer<>(kafka, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var fence = new Fence(pool, "java-" + ProcessHandle.current().pid());
            new Member(consumer, fence, group + "/" + topicId(kafka, topic)).run(topic);
        }
    }

    private static Uuid topicId(Properties kafka, String topic) throws ExecutionException, InterruptedException {
        try (var admin = Admin.create(kafka)) {
            var id = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).topicId();
            if (id.equals(Uuid.ZERO_UUID)) {
                throw new IllegalStateException("the broker reports no topic ID: use Kafka 2.8 or later");
            }
            return id;
        }
    }
}
