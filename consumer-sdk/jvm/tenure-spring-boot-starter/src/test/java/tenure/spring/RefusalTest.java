package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/** What Tenure cannot honor fails the start, or is named in a warning. */
class RefusalTest extends World {
  static class Plain {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(String value) {}
  }

  static class WithoutGroup {
    @TenureListener(NAME)
    void handle(String value) {}
  }

  static class Acknowledging {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(String value, Acknowledgment acknowledgment) {}
  }

  static class Seeking {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(String value, Consumer<?, ?> consumer) {}
  }

  static class SeekAware extends Plain implements ConsumerSeekAware {}

  static class TwoTemplates {
    @Bean
    KafkaTemplate<String, String> first() {
      return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Map.of()));
    }

    @Bean
    KafkaTemplate<String, String> second() {
      return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Map.of()));
    }

    @TenureListener(topics = NAME, groupId = NAME, publishes = OUTPUT)
    void handle(String value) {}
  }

  static class Polling {
    @TenureListener(topics = NAME, groupId = NAME, batch = "true")
    void handle(ConsumerRecords<?, ?> records) {}
  }

  static class AmbiguousList {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(List<String> values) {}
  }

  static class Asynchronous {
    @TenureListener(topics = NAME, groupId = NAME)
    CompletableFuture<String> handle(String value) {
      return CompletableFuture.completedFuture(value);
    }
  }

  static class Replying {
    @TenureListener(topics = NAME, groupId = NAME)
    @SendTo("replies")
    String handle(String value) {
      return value;
    }
  }

  static class Retrying {
    @TenureListener(topics = NAME, groupId = NAME)
    @RetryableTopic
    void handle(String value) {}
  }

  static class NewTransaction {
    @TenureListener(topics = NAME, groupId = NAME)
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void handle(String value) {}
  }

  static class ReadOnly {
    @TenureListener(topics = NAME, groupId = NAME)
    @Transactional(readOnly = true)
    void handle(String value) {}
  }

  static class NoRollback {
    @TenureListener(topics = NAME, groupId = NAME)
    @Transactional(noRollbackFor = IllegalStateException.class)
    void handle(String value) {}
  }

  static class SameTopic extends Plain {
    @TenureListener(topics = NAME, groupId = NAME)
    void again(String value) {}
  }

  static class TwoIsolationLevels extends Plain {
    @TenureListener(topics = OUTPUT, groupId = NAME)
    @Transactional(isolation = Isolation.SERIALIZABLE)
    void other(String value) {}
  }

  @EnableKafka
  static class HalfMoved extends Plain {
    @KafkaListener(topics = OUTPUT, groupId = NAME, autoStartup = "false")
    void other(String value) {}
  }

  static class Intercepted extends Plain {
    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
      var factory = factory();
      factory.setRecordInterceptor((record, consumer) -> record);
      return factory;
    }
  }

  static class Ignored {
    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
      var factory = factory();
      factory.setCommonErrorHandler(new DefaultErrorHandler());
      return factory;
    }

    @TenureListener(
        topics = NAME,
        groupId = NAME,
        properties = {"session.timeout.ms=6000", "enable.auto.commit=true"})
    @Transactional
    void handle(String value) throws IOException {}
  }

  static Stream<Arguments> listeners() {
    return Stream.of(
        arguments(WithoutGroup.class, "set groupId, or group.id in its consumer factory"),
        arguments(Acknowledging.class, "remove the parameter Acknowledgment"),
        arguments(Seeking.class, "remove the parameter Consumer"),
        arguments(SeekAware.class, "does not call ConsumerSeekAware"),
        arguments(TwoTemplates.class, "different producer factories"),
        arguments(Polling.class, "List<ConsumerRecord>"),
        arguments(AmbiguousList.class, "set batch"),
        arguments(Asynchronous.class, "is asynchronous"),
        arguments(Replying.class, "@SendTo"),
        arguments(Retrying.class, "@RetryableTopic"),
        arguments(NewTransaction.class, "remove the propagation"),
        arguments(ReadOnly.class, "remove readOnly"),
        arguments(NoRollback.class, "remove noRollbackFor"),
        arguments(SameTopic.class, "two of its listeners read"),
        arguments(TwoIsolationLevels.class, "must agree on"),
        arguments(HalfMoved.class, "move all listeners of a group"),
        arguments(Intercepted.class, "recordInterceptor"));
  }

  @ParameterizedTest
  @MethodSource("listeners")
  void listenerIsRefused(Class<?> listener, String advice) {
    assertThatThrownBy(() -> refresh(child(listener))).hasStackTraceContaining(advice);
  }

  @ParameterizedTest
  @CsvSource({
    "tenure.service.lease=5s, no setting lease",
    "tenure.service.lease-ttl=soon, soon",
    "tenure.coordinators=127.0.0.1:1, tenure.coordinators",
    "tenure.service.kafka-bootstrap=127.0.0.1:1, configure Kafka with spring.kafka",
    "spring.kafka.jaas.enabled=true, spring.kafka.jaas",
    "tenure.transactional-listeners=Plain.handle, add @Transactional",
    "tenure.transactional-listeners[0]=Plain.handle, add @Transactional",
    "tenure.transactional-listeners=, add @Transactional",
  })
  void propertyIsRefused(String property, String advice) {
    assertThatThrownBy(() -> refresh(child(Plain.class), property)).hasStackTraceContaining(advice);
  }

  @ParameterizedTest
  @ValueSource(strings = {"TENURE_TRANSACTIONALLISTENERS", "TENURE_TRANSACTIONAL_LISTENERS"})
  void removedPropertyIsRefusedInTheEnvironment(String variable) {
    var context = child(Plain.class);
    var variables =
        new SystemEnvironmentPropertySource(
            "test-systemEnvironment", Map.of(variable, "Plain.handle"));
    context.getEnvironment().getPropertySources().addFirst(variables);

    assertThatThrownBy(() -> refresh(context)).hasMessageContaining("add @Transactional");
  }

  @Test
  void ignoredSettingsAreNamed() throws Exception {
    createTopics();
    refresh(
        child(Ignored.class),
        "spring.kafka.listener.ack-mode=manual",
        "tenure.groups.other.lease-ttl=5s",
        "tenure.service.transaction-per-message=off");

    awaitLog("enable.auto.commit");
    assertThat(String.join("\n", log()))
        .contains(
            "ignores the commonErrorHandler",
            "session.timeout.ms does not apply",
            "spring.kafka.listener.ack-mode does not apply",
            "tenure.groups.other is ignored",
            "transaction-per-message does not apply",
            "a checked exception of Ignored.handle rolls back");
  }

  static class Throwing {
    @TenureListener(topics = NAME, groupId = NAME)
    @Transactional
    void checked(String value) throws IllegalStateException, IOException {}

    @TenureListener(topics = OUTPUT, groupId = NAME)
    @Transactional
    void unchecked(String value) throws IllegalStateException, AssertionError {}
  }

  @Test
  void declaredExceptionIsWarnedOfOnlyIfItIsChecked() {
    refresh(child(Throwing.class), "tenure.auto-startup=false");

    assertThat(String.join("\n", log()))
        .contains("a checked exception of Throwing.checked")
        .doesNotContain("a checked exception of Throwing.unchecked");
  }

  private static ConcurrentKafkaListenerContainerFactory<String, String> factory() {
    var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
    factory.setConsumerFactory(
        new DefaultKafkaConsumerFactory<>(Map.of("bootstrap.servers", Servers.BROKERS)));
    return factory;
  }
}
