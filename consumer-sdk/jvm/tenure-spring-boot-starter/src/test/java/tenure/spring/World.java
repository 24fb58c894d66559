package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.core.AppenderBase;
import jakarta.persistence.EntityManager;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.awaitility.Awaitility;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.slf4j.LoggerFactory;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * A topic, a group and empty tables for one test.
 *
 * <p>Spring Boot takes seconds to start. The tests therefore share one application, and run their
 * listeners in child contexts of it.
 */
abstract class World {
  static final String NAME = "${test.name}";
  static final String OUTPUT = "${test.name}_output";
  static final int PARTITION_COUNT = 3;

  static final String TABLES =
      """
      DROP TABLE IF EXISTS note, account, document;
      CREATE TABLE note (id uuid DEFAULT gen_random_uuid(), text text NOT NULL CHECK (text !~ 'invalid'));
      CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL);
      CREATE TABLE document (id int PRIMARY KEY, tenant text, version int, status text, editor text);
      INSERT INTO account SELECT generate_series(0, 4), 0\
      """;

  private static final Logger ROOT = (Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME);

  /** A process that a test starts gets the database of that test. */
  static final String URL =
      Optional.ofNullable(System.getProperty("test.url")).orElseGet(Servers::newDatabase);

  /** Outside every transaction of the application. */
  static final JdbcTemplate OBSERVER = Servers.connect(URL);

  static final ConfigurableApplicationContext SHARED = application(URL).run();
  static final JdbcTemplate JDBC = SHARED.getBean(JdbcTemplate.class);
  static final EntityManager ENTITIES = SHARED.getBean(EntityManager.class);

  /** The name of the topic and of the group. */
  final String name = System.getProperty("test.name", Servers.newName());

  private final List<ConfigurableApplicationContext> contexts = new ArrayList<>();
  private final List<String> log = new CopyOnWriteArrayList<>();

  private final AppenderBase<ILoggingEvent> appender =
      new AppenderBase<>() {
        @Override
        protected void append(ILoggingEvent event) {
          log.add(event.getFormattedMessage());
        }
      };

  @EnableAutoConfiguration
  static class Boot {}

  /** Transactions of the shared application's {@code JpaTransactionManager}. */
  @EnableTransactionManagement(proxyTargetClass = true)
  static class Jpa {}

  @EnableTransactionManagement(proxyTargetClass = true)
  static class Jdbc {
    @Bean
    PlatformTransactionManager transactionManager(DataSource dataSource) {
      return new JdbcTransactionManager(dataSource);
    }
  }

  @BeforeEach
  void prepare() {
    OBSERVER.execute(TABLES);
    appender.start();
    ROOT.addAppender(appender);
  }

  @AfterEach
  void stop() {
    contexts.forEach(ConfigurableApplicationContext::close);
    ROOT.detachAppender(appender);
  }

  static SpringApplicationBuilder application(String url) {
    System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
    return new SpringApplicationBuilder(Boot.class)
        .properties(
            "spring.main.banner-mode=off",
            "spring.datasource.url=" + url,
            "spring.datasource.username=" + Servers.SUPERUSER,
            "spring.jpa.properties.hibernate.tenant_identifier_resolver=" + Tenants.class.getName(),
            "spring.kafka.bootstrap-servers=" + Servers.BROKERS,
            // The tests count calls, so a busy machine must not cause a retry.
            "tenure.service.idle-in-transaction-timeout=60s",
            "tenure.service.lease-ttl=2m",
            "spring.flyway.enabled=false",
            "spring.liquibase.enabled=false",
            "spring.liquibase.analytics-enabled=false");
  }

  /** Creates the topics, and starts a child context with JPA's transactions. */
  ConfigurableApplicationContext start(Class<?>... beans) throws Exception {
    createTopics();
    return refresh(child(beans));
  }

  void createTopics() throws Exception {
    Servers.createTopic(name, PARTITION_COUNT);
    Servers.createTopic(name + "_output", 1);
  }

  AnnotationConfigApplicationContext child(Class<?>... beans) {
    var context = new AnnotationConfigApplicationContext();
    context.setParent(SHARED);
    context.register(Jpa.class, TenureAutoConfiguration.class);
    context.register(beans);
    return context;
  }

  /** Each property is {@code name=value}. */
  ConfigurableApplicationContext refresh(
      AnnotationConfigApplicationContext context, String... properties) {
    var values = new HashMap<String, Object>();
    values.put("test.name", name);
    for (var property : properties) {
      values.put(property.split("=", 2)[0], property.split("=", 2)[1]);
    }

    var sources = context.getEnvironment().getPropertySources();
    sources.remove("configurationProperties");
    sources.addFirst(new MapPropertySource("test", values));
    context.refresh();
    return closeAfterTest(context);
  }

  ConfigurableApplicationContext closeAfterTest(ConfigurableApplicationContext context) {
    contexts.add(context);
    return context;
  }

  /** Appends records to partition 0. */
  void send(String... values) {
    sendTo(0, values);
  }

  void sendTo(int partition, String... values) {
    for (var value : values) {
      Servers.PRODUCER.send(new ProducerRecord<>(name, partition, "key", value));
    }
    Servers.PRODUCER.flush();
  }

  void awaitCommitted(int recordCount) {
    var query = "SELECT coalesce(sum(next_offset), 0) FROM tenure_fence WHERE resource LIKE ?";
    await(() -> OBSERVER.queryForObject(query, Integer.class, name + "/%"), recordCount);
  }

  /** Waits until so many members have partitions, and returns the partition that moved last. */
  int awaitOwners(int count) {
    var rows = "FROM tenure_fence WHERE resource LIKE '" + name + "/%'";
    await(
        () -> OBSERVER.queryForObject("SELECT count(DISTINCT holder) " + rows, Integer.class),
        count);

    var query = "SELECT split_part(resource, '/', 3)::int " + rows + " ORDER BY epoch DESC";
    return OBSERVER.queryForList(query, Integer.class).get(0);
  }

  void awaitLog(String text) {
    await(() -> assertThat(log).anyMatch(line -> line.contains(text)));
  }

  List<String> log() {
    return log;
  }

  static List<String> notes() {
    return OBSERVER.queryForList("SELECT text FROM note ORDER BY text COLLATE \"C\"", String.class);
  }

  /** Returns the sorted values of a topic that has one partition. */
  static List<String> published(String topic) {
    return Servers.read(topic).stream().map(record -> record.value()).sorted().toList();
  }

  static void insert(String note) {
    JDBC.update("INSERT INTO note (text) VALUES (?)", note);
  }

  /** Persists an entity as a repository does. */
  static void save(Object entity) {
    SHARED
        .getBean(TransactionTemplate.class)
        .executeWithoutResult(status -> ENTITIES.persist(entity));
  }

  /** Returns the reasons of the group's dead letters. */
  List<String> letters() {
    var query = "SELECT reason FROM tenure_dead_letter WHERE group_name = ? ORDER BY record_offset";
    return OBSERVER.queryForList(query, String.class, name);
  }

  static <T> void await(Supplier<T> found, T expected) {
    await(() -> assertThat(found.get()).isEqualTo(expected));
  }

  static void await(ThrowingRunnable assertion) {
    Awaitility.await()
        .atMost(Duration.ofSeconds(Long.getLong("test.wait.seconds", 120)))
        .pollInSameThread()
        .dontCatchUncaughtExceptions()
        .pollInterval(Duration.ofMillis(50))
        .untilAsserted(assertion);
  }
}
