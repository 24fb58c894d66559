package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Collections;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

/** A release that fails every record joins one that works. */
class RolloutTest extends World {
  private static final String[] ORDERS = Collections.nCopies(20, "order").toArray(String[]::new);

  static class Handlers {
    @Bean
    ConcurrentKafkaListenerContainerFactory<Object, Object> absorbing(
        @Value("${test.kind}") String kind) {
      var retries = kind.equals("backs off") ? FixedBackOff.UNLIMITED_ATTEMPTS : 0;
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(
          new DefaultErrorHandler((record, error) -> {}, new FixedBackOff(500, retries)));
      return factory;
    }

    @Bean
    KafkaListenerErrorHandler own(@Value("${test.kind}") String kind) {
      return (message, error) -> {
        if (kind.equals("swallows")) {
          return null;
        }
        throw error;
      };
    }
  }

  static class Good {
    @KafkaListener(topics = NAME, groupId = NAME)
    public void on(String value) {
      insert(value);
    }
  }

  static class Bad {
    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "absorbing",
        errorHandler = "own")
    public void on(String value) {
      throw new IllegalStateException("no VAT rate");
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"recovers", "backs off", "swallows"})
  void errorHandlerDoesNotHideABadRelease(String kind) throws Exception {
    Servers.createTopic(name, 2);
    var good = run(Good.class, kind);
    sendTo(0, ORDERS);
    sendTo(1, ORDERS);
    awaitCommitted(2 * ORDERS.length);
    var bad = run(Bad.class, kind);

    awaitOwners(2);

    // The first failures only start the samples. The verdict names the last trial, which may be
    // that of a sample or of a failure.
    var sentCount = 2 * ORDERS.length;
    while (!halt(bad).matches(".*(it rejected or deferred|, which failed on ).*")) {
      assertThat(sentCount).as("records without a verdict").isLessThan(400);
      sendTo(0, "order");
      sendTo(1, "order");
      sentCount += 2;
      Thread.sleep(500);
    }

    await(() -> health(bad, "tenureRollout"), "OUT_OF_SERVICE");
    assertThat(halt(bad)).contains("--accept-release");
    assertThat(health(bad, "tenure")).isEqualTo("UP");
    assertThat(health(good, "tenureRollout")).isEqualTo("UP");
    awaitCommitted(sentCount);
  }

  private String halt(ApplicationContext context) {
    return context.getBean(TenureServices.class).rolloutHalts().getOrDefault(name, "");
  }

  private ApplicationContext run(Class<?> listener, String kind) {
    return refresh(
        child(KafkaBeans.class, Handlers.class, listener),
        "test.kind=" + kind,
        "management.health.tenure-rollout.enabled=true",
        "tenure.listener-groups=" + name,
        "tenure.service.lease-ttl=15s");
  }

  private static String health(ApplicationContext context, String indicator) {
    return new SpelExpressionParser()
        .parseExpression("health().status.code")
        .getValue(context.getBean(indicator + "HealthIndicator"), String.class);
  }
}
