package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.Assert;
import tenure.spring.internal.container.ContainerCall;

/** Both annotations run on one container, and each keeps its own behavior. */
class EngineTest extends World {
  static class Ignoring {
    private final AtomicInteger calls = new AtomicInteger();

    @Autowired KafkaTemplate<Object, Object> template;

    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> dropping() {
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(new CommonLoggingErrorHandler());
      factory.getContainerProperties().setAckMode(AckMode.MANUAL);
      factory.getContainerProperties().setIdleEventInterval(1L);
      factory.setContainerCustomizer(container -> container.setAutoStartup(false));
      return factory;
    }

    @TenureListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "dropping",
        publishes = OUTPUT)
    void handle(ConsumerRecord<String, String> record) {
      insert(record.value());
      template.send(record.topic() + "_output", "direct").join();
      Assert.state(calls.incrementAndGet() > 1, "the first call fails");
    }
  }

  @Test
  void tenureListenerIgnoresWhatIsMeantForAKafkaListener() throws Exception {
    createTopics();
    send("a");

    var context = refresh(child(KafkaBeans.class, Ignoring.class), "tenure.listener-groups=*");

    awaitCommitted(1);
    assertThat(notes()).containsExactly("a");
    assertThat(published(name + "_output")).containsExactly("direct", "direct");
    assertThat(context.getBean(KafkaListenerEndpointRegistry.class).getAllListenerContainers())
        .isEmpty();
    awaitLog("ignores the containerCustomizer");
  }

  @Transactional
  static class Filtered {
    @Bean
    static RecordFilterStrategy<Object, Object> first() {
      return record -> record.offset() == 0;
    }

    @KafkaListener(id = "one", topics = NAME, groupId = NAME + "_one", filter = "first")
    public void one(String value) {
      insert(value);
    }

    @KafkaListener(
        id = "values",
        topics = NAME,
        groupId = NAME + "_values",
        filter = "first",
        batch = "true")
    public void values(List<String> values) {
      values.forEach(World::insert);
    }

    @KafkaListener(
        id = "records",
        topics = NAME,
        groupId = NAME + "_records",
        filter = "first",
        batch = "true")
    public void records(List<ConsumerRecord<String, String>> records) {
      records.forEach(record -> insert(record.value()));
    }

    @TenureListener(id = "own", topics = NAME, groupId = NAME, filter = "first")
    public void own(String value) {
      insert(value);
    }
  }

  @Test
  void filteredRecordIsDistinguishedFromAHandledOne() throws Exception {
    createTopics();
    send("filtered", "handled");
    var logger = (Logger) LoggerFactory.getLogger(ContainerCall.class);

    logger.setLevel(Level.DEBUG);
    try {
      refresh(
          child(KafkaBeans.class, Filtered.class),
          "tenure.listener-groups=*",
          "tenure.service.batch-records=1");
      await(() -> notes().size(), 4);
    } finally {
      logger.setLevel(null);
    }

    assertThat(log())
        .filteredOn(line -> line.contains("has dropped"))
        .hasSameElementsAs(
            Stream.of("one", "values", "records", "own")
                .map(id -> id + " has dropped offset 0 without a call")
                .toList());
  }
}
