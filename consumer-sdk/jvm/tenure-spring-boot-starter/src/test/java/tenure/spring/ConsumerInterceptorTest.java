package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.StreamSupport;
import org.apache.kafka.clients.consumer.ConsumerInterceptor;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.Assert;
import tenure.spring.internal.kafka.Records;

/** The consumer's {@code interceptor.classes} run for both annotations. */
class ConsumerInterceptorTest extends World {
  private static final String PROPERTY =
      "interceptor.classes=tenure.spring.ConsumerInterceptorTest$Failing,tenure.spring.ConsumerInterceptorTest$Rewriting";

  private static final List<String> EVENTS = new CopyOnWriteArrayList<>();

  public static class Failing implements ConsumerInterceptor<String, String> {
    @Override
    public void configure(Map<String, ?> properties) {}

    @Override
    public ConsumerRecords<String, String> onConsume(ConsumerRecords<String, String> records) {
      throw new IllegalStateException("the next interceptor runs all the same");
    }

    @Override
    public void onCommit(Map<TopicPartition, OffsetAndMetadata> offsets) {}

    @Override
    public void close() {}
  }

  public static class Rewriting extends Failing {
    @Override
    public ConsumerRecords<String, String> onConsume(ConsumerRecords<String, String> records) {
      return Records.polled(
          StreamSupport.stream(records.spliterator(), false)
              .filter(each -> !each.value().equals("dropped"))
              .map(
                  each ->
                      new ConsumerRecord<>(
                          each.topic(),
                          each.partition(),
                          each.offset(),
                          each.key(),
                          each.value() + "!"))
              .toList());
    }

    @Override
    public void onCommit(Map<TopicPartition, OffsetAndMetadata> offsets) {
      offsets.values().forEach(next -> EVENTS.add(next.offset() + " with " + notes()));
    }

    @Override
    public void close() {
      EVENTS.add("closed");
    }
  }

  static class Single {
    private final AtomicInteger calls = new AtomicInteger();

    @KafkaListener(topics = NAME, groupId = NAME, properties = PROPERTY)
    @Transactional
    public void handle(String value) {
      insert(value);
      Assert.state(calls.incrementAndGet() > 1, "the first call fails");
    }
  }

  static class Batch {
    @KafkaListener(topics = NAME, groupId = NAME, properties = PROPERTY, batch = "true")
    @Transactional
    public void handle(List<String> values) {
      values.forEach(World::insert);
    }
  }

  static class WithStep {
    String prepare(String value) {
      return value;
    }

    @TenureListener(topics = NAME, groupId = NAME, properties = PROPERTY, before = "prepare")
    void handle(ConsumerRecord<String, String> record, @BeforeResult String prepared) {
      insert(record.value().equals(prepared) ? prepared : "the step saw " + prepared);
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {Single.class, Batch.class, WithStep.class})
  void listenerGetsWhatItsConsumerInterceptorsReturn(Class<?> listener) throws Exception {
    EVENTS.clear();
    createTopics();
    send("a", "dropped", "b");

    var context =
        refresh(child(KafkaBeans.class, Jdbc.class, listener), "tenure.listener-groups=*");
    awaitCommitted(3);
    context.close();

    assertThat(EVENTS)
        .endsWith("3 with [a!, b!]", "closed")
        .doesNotContain("1 with []")
        .doesNotHaveDuplicates();
  }
}
