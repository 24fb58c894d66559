package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.KafkaListenerConfigurer;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.kafka.listener.BackOffHandler;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.listener.CommonMixedErrorHandler;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;

/** Any {@code CommonErrorHandler} decides about a failed record. */
class ErrorHandlerTest extends World {
  /** Its services take over at once, without waiting for a lease. */
  private static final String LOCAL = "tenure.service.local=true";

  private final List<HandlerCase> cases = HandlerCase.all();

  /** The process that is killed. Each call waits between its handler's decision and the commit. */
  public static void main(String[] arguments) throws IOException {
    var test = new ErrorHandlerTest();
    test.startCases(
        Jpa.class,
        each ->
            () -> {
              System.out.println("decided " + each.name + ".");
              new CompletableFuture<>().join();
            },
        LOCAL,
        "tenure.service.connections-max=40");

    // The input ends with the test's process.
    System.in.read();
    Runtime.getRuntime().halt(1);
  }

  @Test
  void offsetPassesOnlyARecordThatTheErrorHandlerHasHandled() throws Exception {
    sendRecords();

    checkResults(startCases(Jdbc.class, each -> () -> {}));

    awaitLog("HandlerCase.Inheriting does not implement handleOne");
    assertThat(String.join("\n", log()))
        .containsOnlyOnce("does not implement")
        .doesNotContain("its group restarts");
  }

  @Test
  void killAfterTheDecisionOfAnErrorHandlerChangesNoResult(@TempDir Path directory)
      throws Exception {
    sendRecords();
    var output = directory.resolve("output");
    var process = victim().redirectErrorStream(true).redirectOutput(output.toFile()).start();
    try {
      for (var each : cases) {
        await(() -> assertThat(Files.readString(output)).contains("decided " + each.name + "."));
      }
    } finally {
      process.destroyForcibly().waitFor();
    }

    checkResults(startCases(Jpa.class, each -> () -> {}, LOCAL));
  }

  static class Concurrent {
    static final Map<String, Integer> CALLS = new ConcurrentHashMap<>();

    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> nested() {
      // This BackOffHandler throws if it is called.
      var inner =
          new DefaultErrorHandler(
              (record, error) -> insert("recovered"),
              new FixedBackOff(10, 2),
              new BackOffHandler() {});
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(
          new CommonMixedErrorHandler(inner, new CommonLoggingErrorHandler()));
      return factory;
    }

    @KafkaListener(topics = NAME, groupId = NAME, containerFactory = "nested", concurrency = "3")
    @Transactional
    public void handle(String value) {
      CALLS.merge(value, 1, Integer::sum);
      throw new IllegalStateException();
    }
  }

  @Test
  void nestedHandlerCountsTheAttemptsOfAllThreads() throws Exception {
    createTopics();
    for (int value = 0; value < 12; value++) {
      Servers.PRODUCER.send(new ProducerRecord<>(name, value % PARTITION_COUNT, "key", "" + value));
    }

    refresh(child(KafkaBeans.class, Concurrent.class), "tenure.listener-groups=*");

    awaitCommitted(12);
    assertThat(notes()).hasSize(12);
    assertThat(Concurrent.CALLS.values()).containsOnly(3);
    awaitLog("the BackOffHandler of its error handler is not called");
  }

  static class Batches {
    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> recovering() {
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(
          new DefaultErrorHandler(
              (record, error) -> insert("recovered " + record.value()), new FixedBackOff(0, 0)));
      return factory;
    }

    @KafkaListener(topics = NAME, groupId = NAME, containerFactory = "recovering", batch = "true")
    public void handle(List<String> values) {
      for (var value : values) {
        if (value.equals("bad")) {
          throw new BatchListenerFailedException("bad", values.indexOf(value));
        }
        insert(value);
      }
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"*", ""})
  void batchKeepsItsValidRecordsOnTenureAndOnSpringKafka(String groups) throws Exception {
    createTopics();
    send("a", "b", "bad", "c");

    refresh(child(KafkaBeans.class, Batches.class), "tenure.listener-groups=" + groups);

    await(World::notes, List.of("a", "b", "c", "recovered bad"));
    if (!groups.isEmpty()) {
      awaitCommitted(4);
    }
  }

  private void sendRecords() throws Exception {
    Servers.createTopic(name + "_output", 1);
    for (var each : cases) {
      var topic = name + "_" + each.name;
      Servers.createTopic(topic, 1);
      for (int value = 0; value < 5; value++) {
        Servers.PRODUCER.send(new ProducerRecord<>(topic, each.name, "" + value));
      }
    }
    Servers.PRODUCER.flush();
  }

  private ConfigurableApplicationContext startCases(
      Class<?> manager, Function<HandlerCase, Runnable> afterDecision, String... more) {
    var template = KafkaBeans.template();
    var context = child(KafkaBeans.class, manager);
    KafkaListenerConfigurer listeners =
        registrar ->
            cases.forEach(
                each ->
                    each.register(
                        registrar,
                        context.getBeanFactory(),
                        template,
                        name,
                        manager == Jpa.class,
                        afterDecision.apply(each)));
    context.registerBean(ProducerFactory.class, template::getProducerFactory);
    context.registerBean(KafkaListenerConfigurer.class, () -> listeners);

    var properties = new ArrayList<>(List.of(more));
    properties.add("tenure.listener-groups=*");
    return refresh(context, properties.toArray(String[]::new));
  }

  private void checkResults(ConfigurableApplicationContext context) {
    var registry = context.getBean(KafkaListenerEndpointRegistry.class);
    var services = context.getBean(TenureServices.class);
    for (var each : cases.stream().filter(HandlerCase::stops).toList()) {
      await(() -> services.states().get(name + "_" + each.name), TenureServices.State.STOPPED);
      assertThat(each.rows()).as(each.name).containsExactly("0", "1");

      each.repair();
      registry.getListenerContainer(each.name).start();
    }

    var expected = cases.stream().map(each -> each.name + ": " + each.expected).toList();
    awaitCommitted(5 * (int) cases.stream().filter(each -> !each.stops()).count());
    await(
        () -> {
          var published = Servers.read(name + "_output");
          assertThat(cases)
              .map(each -> each.name + ": " + each.result(published))
              .containsExactlyElementsOf(expected);
        });
    assertThat(letters()).containsExactly("on purpose");
  }

  private ProcessBuilder victim() {
    var command = new ArrayList<String>();
    command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    command.addAll(ManagementFactory.getRuntimeMXBean().getInputArguments());
    command.addAll(
        List.of(
            "-Dtest.url=" + URL,
            "-Dtest.name=" + name,
            "-Dspring.datasource.hikari.maximum-pool-size=80",
            "-Dspring.datasource.hikari.minimum-idle=0"));
    command.addAll(List.of("-cp", System.getProperty("java.class.path"), getClass().getName()));
    return new ProcessBuilder(command);
  }
}
