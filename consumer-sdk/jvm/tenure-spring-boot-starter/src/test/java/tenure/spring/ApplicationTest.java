package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationHandler;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.ReceiverContext;
import io.micrometer.observation.transport.SenderContext;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.LivenessState;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** The service as a part of the application: its start, its end and what it reports. */
class ApplicationTest extends World {
  static class Storing {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(String value) {
      insert(value);
    }
  }

  @Test
  void serviceSucceedsTheKafkaGroupOfItsName() throws Exception {
    createTopics();
    send("old", "new");
    var offsets = Map.of(new TopicPartition(name, 0), new OffsetAndMetadata(1));
    Servers.ADMIN.alterConsumerGroupOffsets(name, offsets).all().get();

    refresh(
        child(Storing.class),
        "tenure.service.settling-period=1h",
        "tenure.groups." + name + ".settling-period=100ms");
    awaitCommitted(2);

    assertThat(notes()).containsExactly("new");
  }

  static class Unreachable {
    @TenureListener(topics = NAME, groupId = NAME, properties = "bootstrap.servers=${test.brokers}")
    void handle(String value) {}
  }

  @Test
  void startFailsIfTheKafkaGroupCannotBeLookedUp() throws Exception {
    try (var silent = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
      String[] properties = {
        "test.brokers=127.0.0.1:" + silent.getLocalPort(), "tenure.service.startup-timeout=1s"
      };

      assertThatThrownBy(() -> refresh(child(Unreachable.class), properties))
          .hasStackTraceContaining("whether Kafka group " + name + " exists");
    }
  }

  static class Latest {
    @TenureListener(
        topics = NAME,
        groupId = NAME,
        autoStartup = "false",
        properties = "auto.offset.reset=latest")
    void handle(String value) {
      insert(value);
    }
  }

  @Test
  void groupThatIsStartedLaterFollowsItsResetPolicy() throws Exception {
    var services = start(Latest.class).getBean(TenureServices.class);
    assertThat(services.states()).containsEntry(name, TenureServices.State.STOPPED);
    send("old");

    services.start(name);
    await(
        () -> {
          send("new");
          assertThat(notes()).isNotEmpty();
        });

    assertThat(notes()).containsOnly("new");
  }

  @Test
  void abortedRecordsAreNotHandled() throws Exception {
    createTopics();
    Map<String, Object> properties =
        Map.of("bootstrap.servers", Servers.BROKERS, "transactional.id", name);
    try (var producer =
        new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(name, 0, "key", "aborted")).get();
      producer.abortTransaction();
    }
    send("plain");

    refresh(child(Storing.class));
    await(() -> assertThat(notes()).contains("plain"));

    assertThat(notes()).containsExactly("plain");
  }

  @Test
  void transactionManagerKeepsItsClassWithoutChecks() {
    var context = refresh(child(Jdbc.class), "tenure.checks=false");

    assertThat(context.getBean("transactionManager")).isInstanceOf(JdbcTransactionManager.class);
  }

  static class Waiting {
    final CountDownLatch hasBegun = new CountDownLatch(1);
    final CountDownLatch mayEnd = new CountDownLatch(1);

    @TenureListener(topics = NAME, groupId = NAME)
    void handle(String value) throws InterruptedException {
      insert(value);
      hasBegun.countDown();
      mayEnd.await();
    }
  }

  @Test
  void shutdownCommitsTheRecordInProgress() throws Exception {
    var context = start(Waiting.class);
    var listener = context.getBean(Waiting.class);
    send("in progress");
    await(listener.hasBegun::getCount, 0L);

    var closing = new Thread(context::close);
    closing.start();
    await(() -> assertThat(closing.getState().name()).endsWith("WAITING"));
    listener.mayEnd.countDown();
    closing.join();

    assertThat(notes()).containsExactly("in progress");
  }

  static class Early {
    @TenureListener(topicPattern = NAME + "_later", groupId = NAME)
    void handle(String value) {}
  }

  /** The second service joins once it has a topic, and fails because its instance ID is in use. */
  @Test
  void failedServiceFailsHealthAndLiveness() throws Exception {
    createTopics();
    String[] properties = {
      "tenure.service.instance-id=one",
      "tenure.service.lease-ttl=10s",
      "tenure.service.topics-interval=1s"
    };
    var first = refresh(child(Storing.class), properties);
    await(() -> health(first), "UP");

    var second = refresh(child(Early.class), properties);
    assertThat(health(second)).isEqualTo("OUT_OF_SERVICE");

    Servers.createTopic(name + "_later", 1);
    await(() -> health(second), "DOWN");
    await(SHARED.getBean(ApplicationAvailability.class)::getLivenessState, LivenessState.BROKEN);
  }

  @Test
  void metricsReachMicrometer() throws Exception {
    start(Storing.class);
    send("one", "two");
    awaitCommitted(2);

    var meters = SHARED.getBean(MeterRegistry.class);
    await(
        () -> {
          var delivered =
              meters
                  .find("tenure.consumer.records.delivered")
                  .tag("group", name)
                  .functionCounters();
          assertThat(delivered).singleElement().matches(counter -> counter.count() == 2);
          assertThat(metersOfTheGuide())
              .isNotEmpty()
              .allMatch(meter -> meters.find(meter).tag("group", name).meter() != null);
          assertThat(meters.find("tenure.consumer.ready").tag("group", name).gauges()).hasSize(1);
          assertThat(
                  meters
                      .find("tenure.consumer.acquire.duration")
                      .tag("group", name)
                      .functionTimers())
              .hasSize(1);
        });
    assertThat(
            meters
                .get("tenure.listener")
                .tag("messaging.consumer.group.name", name)
                .timer()
                .count())
        .isEqualTo(2);
  }

  static class Forwarding {
    @Autowired TenureTemplate template;
    @Autowired JdbcTemplate jdbc;

    @Value(OUTPUT)
    String output;

    @TenureListener(topics = NAME, groupId = NAME, publishes = OUTPUT)
    void handle(String value) {
      jdbc.update("INSERT INTO note (text) VALUES (?)", value);
      template.send(output, value);
    }
  }

  /** Propagates one header in the way that Micrometer Tracing does. */
  static class Propagation implements ObservationHandler<Observation.Context> {
    @Bean
    ObservationRegistry observations() {
      var registry = ObservationRegistry.create();
      registry.observationConfig().observationHandler(this);
      return registry;
    }

    @Override
    public boolean supportsContext(Observation.Context context) {
      return true;
    }

    @Override
    public void onStart(Observation.Context context) {
      if (context instanceof ReceiverContext<?> receiver) {
        context.put("trace", extract(receiver));
      } else if (context instanceof SenderContext<?> sender) {
        inject(sender, context.getParentObservation().getContextView().get("trace") + " continued");
      }
    }

    private static <C> String extract(ReceiverContext<C> context) {
      return context.getGetter().get(context.getCarrier(), "traceparent");
    }

    private static <C> void inject(SenderContext<C> context, String trace) {
      context.getSetter().set(context.getCarrier(), "traceparent", trace);
    }
  }

  @Test
  void publishedRecordContinuesTheTrace() throws Exception {
    start(Forwarding.class, Propagation.class);
    var record = new ProducerRecord<String, String>(name, "value");
    record.headers().add("traceparent", "trace".getBytes(UTF_8));
    Servers.PRODUCER.send(record);

    try (var reader = Servers.reader(name + "_output")) {
      await(
          () ->
              assertThat(reader.poll(Duration.ofMillis(100)))
                  .singleElement()
                  .extracting(
                      each -> new String(each.headers().lastHeader("traceparent").value(), UTF_8))
                  .isEqualTo("trace continued"));
    }
  }

  record Invoice(int invoiceNumber) {}

  static class Mapping {
    final List<String> calls = new CopyOnWriteArrayList<>();

    @TenureListener(NAME)
    void handle(List<Invoice> invoices) {
      calls.add(invoices + " " + Thread.currentThread().toString().startsWith("Virtual"));
    }
  }

  @Test
  void propertiesOfSpringBootApply() throws Exception {
    createTopics();
    send("{\"invoice_number\":1}", "{\"invoice_number\":2}", "{\"invoice_number\":3}");

    var context =
        application(Servers.newDatabase())
            .sources(Mapping.class)
            .run(
                "--test.name=" + name,
                "--spring.jackson.property-naming-strategy=SNAKE_CASE",
                "--spring.kafka.consumer.group-id=" + name,
                "--spring.kafka.consumer.max-poll-records=1",
                "--spring.kafka.listener.type=batch",
                "--spring.threads.virtual.enabled=true");
    closeAfterTest(context);

    var isVirtual = Runtime.version().feature() >= 21;
    var calls = Stream.of(1, 2, 3).map(each -> List.of(new Invoice(each)) + " " + isVirtual);
    await(() -> context.getBean(Mapping.class).calls, calls.toList());
  }

  /** The application's role cannot create anything, so the migration must have run before. */
  @ParameterizedTest
  @ValueSource(strings = {"flyway", "liquibase"})
  void migrationToolOwnsTenuresTables(String tool, @TempDir Path directory) throws Exception {
    var url = Servers.newDatabase();
    var database = Servers.connect(url);
    database.execute("CREATE ROLE " + name + " LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC");
    Files.writeString(
        directory.resolve("V1__tenure.sql"),
        "--liquibase formatted sql\n--changeset billing:tenure splitStatements:false\n"
            + Servers.tenureSql("--deferred", "--outbox")
            + "CREATE TABLE note (text text);\n"
            + "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO "
            + name
            + ";\n");
    createTopics();
    send("value");

    closeAfterTest(
        application(url)
            .sources(Forwarding.class)
            .run(
                "--test.name=" + name,
                "--spring.datasource.username=" + name,
                "--spring." + tool + ".enabled=true",
                "--spring." + tool + ".user=" + Servers.SUPERUSER,
                "--spring.flyway.locations=filesystem:" + directory,
                "--spring.liquibase.change-log=" + directory.resolve("V1__tenure.sql").toUri()));

    await(() -> database.queryForList("SELECT text FROM note", String.class), List.of("value"));
    await(() -> database.queryForObject("SELECT count(*) FROM tenure_outbox", Integer.class), 0);
  }

  /** Its types differ between Spring Boot 3 and 4. */
  private static List<String> metersOfTheGuide() throws IOException {
    var guide = Files.readString(Path.of("../../docs/develop/spring.md"));
    return Pattern.compile("tenure\\.consumer\\.[a-z.]+")
        .matcher(guide)
        .results()
        .map(MatchResult::group)
        .toList();
  }

  private static String health(ApplicationContext context) {
    var indicator = context.getBean("tenureHealthIndicator");
    return new SpelExpressionParser()
        .parseExpression("health().status.code")
        .getValue(indicator, String.class);
  }
}
