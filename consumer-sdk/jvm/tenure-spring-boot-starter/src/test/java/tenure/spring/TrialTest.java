package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;

/** An older member that would drop a record gives its second opinion on it. */
class TrialTest extends World {
  private static final List<String> CALLS = new CopyOnWriteArrayList<>();

  static class Dropping {
    @Bean
    ConcurrentKafkaListenerContainerFactory<Object, Object> dropping() {
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(
          new DefaultErrorHandler(
              (record, error) -> CALLS.add("recoverer"), new FixedBackOff(0, 0)));
      factory.setRecordFilterStrategy(
          record -> CALLS.add("trial") && record.value().equals("filtered"));
      return factory;
    }

    @Bean
    KafkaListenerErrorHandler noting() {
      return (message, error) -> {
        CALLS.add("error handler");
        throw error;
      };
    }
  }

  static class Witness {
    @Transactional
    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "dropping",
        errorHandler = "noting")
    public void on(String value) {
      throw new IllegalStateException("unknown order");
    }
  }

  @KafkaListener(topics = NAME, groupId = NAME, containerFactory = "dropping")
  static class IgnoringWitness {
    @KafkaHandler
    @Transactional
    public void number(Integer value) {}

    @KafkaHandler(isDefault = true)
    public void unknown(Object value) {}
  }

  static class Lender {
    @Transactional
    @KafkaListener(topics = NAME, groupId = NAME)
    public void on(String value) {
      if (CALLS.isEmpty()) {
        throw new IllegalStateException("no VAT rate");
      }
      insert(value);
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"failing", "filtered", "unknown type"})
  void neitherAnErrorHandlerNorAFilterDropsTheRecordOfATrial(String value) throws Exception {
    CALLS.clear();
    Servers.createTopic(name, 2);
    run(value.equals("unknown type") ? IgnoringWitness.class : Witness.class);
    awaitOwners(1);
    run(Lender.class);

    sendTo(awaitOwners(2), value);

    awaitCommitted(1);
    assertThat(notes()).containsExactly(value);
    assertThat(CALLS).containsExactly("trial");
  }

  private void run(Class<?> listener) {
    refresh(
        child(KafkaBeans.class, Dropping.class, listener),
        "tenure.listener-groups=" + name,
        "tenure.service.lease-ttl=15s");
  }
}
