package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.util.backoff.FixedBackOff;

/** Listeners of an application that has no {@code DataSource}. */
class NoDatabaseTest extends World {
  private static final String NO_DATABASE = "tenure.service.database=none";

  private static final List<String> CALLS = new CopyOnWriteArrayList<>();
  private static final AtomicInteger RUNNING = new AtomicInteger();

  static class Recovering {
    @Bean
    DefaultErrorHandler errorHandler(@Value(OUTPUT) String output) {
      var recoverer =
          new DeadLetterPublishingRecoverer(
              KafkaBeans.template(),
              (record, error) -> new TopicPartition(output, record.partition()));
      return new DefaultErrorHandler(recoverer, new FixedBackOff(0, 1));
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<Object, Object> recovering(
        DefaultErrorHandler handler) {
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(handler);
      return factory;
    }
  }

  static class Mailer {
    @KafkaListener(topics = NAME, groupId = NAME)
    public void on(String value) throws InterruptedException {
      CALLS.add(RUNNING.incrementAndGet() == 1 ? value : "overlap");
      Thread.sleep(100);
      RUNNING.decrementAndGet();

      if (value.equals("invalid")) {
        throw new IllegalStateException("no such address");
      }
    }
  }

  static class RecoveredBatches {
    @KafkaListener(topics = NAME, groupId = NAME, batch = "true", containerFactory = "recovering")
    public void on(List<String> values) {}
  }

  static class NackedBatches {
    @KafkaListener(topics = NAME, groupId = NAME, batch = "true", containerFactory = "manual")
    public void on(List<String> values, Acknowledgment acknowledgment) {
      acknowledgment.nack(values.size() - 1, Duration.ofSeconds(1));
    }
  }

  @BeforeEach
  void forgetCalls() {
    CALLS.clear();
  }

  /** The dead-letter topic lacks the partition of the failed record. */
  @Test
  void errorHandlerAndConcurrencyApplyInABootApplication() throws Exception {
    createTopics();
    for (var value : List.of("invalid", "bob")) {
      Servers.PRODUCER.send(new ProducerRecord<>(name, 2, "key", value));
    }
    send("ann", "eve");

    var context =
        new SpringApplicationBuilder(Boot.class, Recovering.class, Mailer.class)
            .properties(
                NO_DATABASE,
                "spring.autoconfigure.exclude="
                    + "org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration,"
                    + "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration",
                "spring.main.banner-mode=off",
                "spring.kafka.bootstrap-servers=" + Servers.BROKERS,
                "spring.kafka.consumer.auto-offset-reset=earliest",
                "tenure.service.lease-ttl=2m",
                "tenure.listener-groups=" + name,
                "test.name=" + name)
            .run();
    closeAfterTest(context);

    assertThat(context.getBeanNamesForType(DataSource.class)).isEmpty();
    await(
        () ->
            assertThat(CALLS).containsExactlyInAnyOrder("ann", "eve", "invalid", "invalid", "bob"));
    assertThat(published(name + "_output")).containsExactly("invalid");
  }

  @Test
  void missingBeanDoesNotTurnOffTheFence() {
    assertThatThrownBy(() -> startAlone("tenure.service.lease-ttl=2m", Mailer.class))
        .hasStackTraceContaining("it needs one transaction manager")
        .hasStackTraceContaining(NO_DATABASE);
  }

  @Test
  void reportNamesTheTopicThatRejectNeeds() throws Exception {
    createTopics();

    startAlone(NO_DATABASE, Mailer.class);

    assertThat(log())
        .anyMatch(line -> line.contains("dead letter if TENURE_DEAD_LETTER_TOPIC is set"));
  }

  @Test
  void errorHandlerOfABatchIsRefused() {
    assertThatThrownBy(() -> startAlone(NO_DATABASE, RecoveredBatches.class))
        .hasStackTraceContaining("the error handler of a batch needs a rollback");
  }

  @Test
  void nackWithinABatchIsRefused() throws Exception {
    createTopics();
    send("ann", "bob", "eve");

    startAlone("tenure.groups." + name + ".database=none", NackedBatches.class);

    awaitLog("nack within a batch needs a rollback");
  }

  private ConfigurableApplicationContext startAlone(String property, Class<?> listener) {
    var context = new AnnotationConfigApplicationContext();
    context.register(TenureAutoConfiguration.class, KafkaBeans.class, Recovering.class, listener);
    return refresh(context, property, "tenure.listener-groups=" + name);
  }
}
