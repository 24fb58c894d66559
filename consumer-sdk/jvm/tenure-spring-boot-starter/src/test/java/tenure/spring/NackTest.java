package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.kafka.listener.RecordInterceptor;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;
import tenure.Drill;
import tenure.Reject;
import tenure.Skip;

/** What follows a {@code nack} when the call also fails. A record's value selects the failure. */
class NackTest extends World {
  /** Longer than a test waits. */
  private static final Duration LONG = Duration.ofHours(1);

  /** What the error handlers have seen. */
  private static final List<Object> HANDLED = new CopyOnWriteArrayList<>();

  static class Handlers {
    /** Drops a record at its first failure. */
    @Bean
    ConcurrentKafkaListenerContainerFactory<Object, Object> dropping() {
      var factory = KafkaBeans.factory();
      factory.getContainerProperties().setAckMode(AckMode.MANUAL);
      factory.setCommonErrorHandler(
          new DefaultErrorHandler(
              (record, error) -> HANDLED.add(record.value()), new FixedBackOff(0, 0)));
      factory.setRecordInterceptor(new FailingInterceptor());
      return factory;
    }

    @Bean
    KafkaListenerErrorHandler noting() {
      return (message, error) -> {
        HANDLED.add(message.getPayload());
        throw error;
      };
    }
  }

  static class FailingInterceptor implements RecordInterceptor<Object, Object> {
    @Override
    public ConsumerRecord<Object, Object> intercept(
        ConsumerRecord<Object, Object> record, Consumer<Object, Object> consumer) {
      return record;
    }

    @Override
    public void afterRecord(
        ConsumerRecord<Object, Object> record, Consumer<Object, Object> consumer) {
      if (record.value().equals("interceptor")) {
        throw new IllegalStateException("no context");
      }
    }
  }

  static class Store {
    @Transactional
    public void save(String text) {
      if (text.isEmpty()) {
        throw new IllegalStateException();
      }
      ENTITIES.persist(new Note(text));
      ENTITIES.flush();
    }
  }

  abstract static class Failing {
    private final Map<String, Integer> calls = new ConcurrentHashMap<>();

    @Autowired Store store;
    @Autowired KafkaTemplate<Object, Object> template;

    @Value(OUTPUT)
    String output;

    @Value("${test.delay-ms}")
    long delayMs;

    @Value("${test.failures}")
    int failureCount;

    /** Returns false after a nack. */
    boolean process(String value, Runnable nack) {
      insert(value);
      if (value.equals("good") || calls.merge(value, 1, Integer::sum) > failureCount) {
        return true;
      }

      switch (value) {
        case "method" -> assertThatThrownBy(() -> store.save(""));
        case "entity" -> assertThatThrownBy(() -> store.save("invalid"));
        case "statement" -> assertThatThrownBy(() -> JDBC.execute("SELECT 1 / 0"));
        case "send" -> assertThatThrownBy(() -> template.send(output, 7));
        case "caught outage" -> assertThatThrownBy(Failing::disconnect);
        default -> {}
      }

      nack.run();

      switch (value) {
        case "throw" -> throw new IllegalStateException("no stock");
        case "flush" -> ENTITIES.persist(new Note("invalid"));
        case "outage" -> disconnect();
        case "reject" -> throw new Reject("on purpose");
        case "skip" -> throw new IllegalStateException(new Skip());
        default -> {}
      }
      return false;
    }

    private static void disconnect() {
      JDBC.execute("SELECT pg_terminate_backend(pg_backend_pid())");
    }
  }

  static class Records extends Failing {
    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "dropping",
        errorHandler = "noting")
    @Transactional
    public void handle(String value, Acknowledgment acknowledgment) {
      if (process(value, () -> acknowledgment.nack(Duration.ofMillis(delayMs)))) {
        acknowledgment.acknowledge();
      }
    }
  }

  static class Batches extends Failing {
    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "dropping",
        errorHandler = "noting",
        batch = "true")
    @Transactional
    public void handle(List<String> values, Acknowledgment acknowledgment) {
      for (var value : values) {
        int index = values.indexOf(value);
        if (!process(value, () -> acknowledgment.nack(index, Duration.ofMillis(delayMs)))) {
          return;
        }
      }
      acknowledgment.acknowledge();
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {Records.class, Batches.class})
  void recordComesAgainAndReachesNoErrorHandler(Class<?> listener) throws Exception {
    String[] values = {"good", "method", "entity", "statement", "send", "throw", "flush", "good"};
    createTopics();
    send(values);
    // Enough calls fail that halving a batch would isolate each record.
    refreshOnTenure(listener, Duration.ZERO, 6, true);
    awaitCommitted(values.length);

    assertThat(notes()).containsExactlyInAnyOrder(values);
    assertThat(HANDLED).isEmpty();
    assertThat(letters()).isEmpty();
  }

  @Test
  void earlierRecordsOfABatchCommitWhileTheRecordWaits() throws Exception {
    createTopics();
    send("good", "good", "method", "good");
    var context = refreshOnTenure(Batches.class, LONG, 1, true);
    awaitCommitted(2);
    context.close();

    assertThat(notes()).containsExactly("good", "good");
    assertThat(HANDLED).isEmpty();
  }

  @Test
  void repeatedFailureAfterANackIsLoggedOnce() throws Exception {
    createTopics();
    send("throw");
    refreshOnTenure(Records.class, Duration.ofMillis(10), 3, true);
    awaitCommitted(1);

    var lines = log().stream().filter(line -> !line.contains("has repeated")).toList();
    assertThat(lines).filteredOn(line -> line.contains("failed after nack")).hasSize(1);
  }

  @Test
  void outageOrDecisionOverridesTheNackAndItsDelay() throws Exception {
    createTopics();
    send("outage", "caught outage", "reject", "skip");
    refreshOnTenure(Records.class, LONG, 1, true);
    awaitCommitted(4);

    assertThat(notes()).containsExactly("caught outage", "outage");
    assertThat(letters()).containsExactly("on purpose");
    assertThat(HANDLED).isEmpty();
  }

  @ParameterizedTest
  @CsvSource({
    "method, nack after tenure.spring.NackTest$Store.save failed",
    "entity, Store.save failed; details: new row for relation",
    "statement, nack after a statement failed; details: division by zero",
    "throw, nack; the call then failed with IllegalStateException at NackTest.java",
    "interceptor, nack; the call then failed with IllegalStateException at NackTest.java"
  })
  void pauseNamesTheCause(String value, String reason) {
    var context = refreshOnTenure(Records.class, LONG, Integer.MAX_VALUE, false);
    var service = context.getBean(TenureServices.class).create(name);
    var drill = new Drill().send(name, "key", value.getBytes());

    assertThatThrownBy(() -> drill.run(service))
        .hasMessageContaining(reason)
        .hasMessageNotContaining("UnexpectedRollbackException");
  }

  private ConfigurableApplicationContext refreshOnTenure(
      Class<?> listener, Duration delay, int failureCount, boolean starts) {
    HANDLED.clear();
    return refresh(
        child(KafkaBeans.class, Handlers.class, Store.class, listener),
        "test.delay-ms=" + delay.toMillis(),
        "test.failures=" + failureCount,
        "tenure.auto-startup=" + starts,
        "tenure.listener-groups=" + name,
        "tenure.publishes=" + name + "_output");
  }
}
