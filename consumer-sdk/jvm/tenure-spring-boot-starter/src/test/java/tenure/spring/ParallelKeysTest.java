package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;

/** Listeners with {@code tenure.parallel-keys}. The first letter of a value is its key. */
class ParallelKeysTest extends World {
  private static final String THREE_KEYS = "tenure.parallel-keys=3";

  private final ConcurrentKafkaListenerContainerFactory<Object, Object> factory =
      KafkaBeans.factory();
  private final List<String> calls = new CopyOnWriteArrayList<>();

  interface Body {
    void run(ConsumerRecord<String, String> record, Acknowledgment acknowledgment) throws Exception;
  }

  static class OfKafka {
    @Autowired Body body;

    @KafkaListener(topics = NAME, groupId = NAME, containerFactory = "own", properties = THREE_KEYS)
    public void on(ConsumerRecord<String, String> record) throws Exception {
      body.run(record, null);
    }
  }

  static class OfTenure {
    @Autowired Body body;

    @TenureListener(topics = NAME, groupId = NAME, properties = THREE_KEYS)
    public void on(ConsumerRecord<String, String> record) throws Exception {
      body.run(record, null);
    }

    /** The listeners of a group need not agree on the option. */
    @TenureListener(topics = OUTPUT, groupId = NAME)
    public void other(String value) {}
  }

  static class Acknowledging {
    @Autowired Body body;

    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "manual",
        properties = THREE_KEYS)
    public void on(ConsumerRecord<String, String> record, Acknowledgment acknowledgment)
        throws Exception {
      body.run(record, acknowledgment);
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {OfKafka.class, OfTenure.class})
  void optionReplacesTheConcurrency(Class<?> listener) throws Exception {
    var arrived = new CountDownLatch(3);
    var running = new AtomicInteger();
    var runningMax = new AtomicInteger();
    Body body =
        (record, acknowledgment) -> {
          runningMax.accumulateAndGet(running.incrementAndGet(), Math::max);
          save(new Note(record.value()));
          arrived.countDown();
          arrived.await(1, TimeUnit.MINUTES);
          Thread.sleep(100);
          running.decrementAndGet();
        };

    consume(listener, body, "tenure.service.connections-max=8", "a1 b1 c1 d1 e1 a2");
    awaitCommitted(6);

    assertThat(notes()).containsExactly("a1", "a2", "b1", "c1", "d1", "e1");
    assertThat(runningMax).hasValue(3);
  }

  /** With one count for the partition, each key's failure would reset that of the other. */
  @ParameterizedTest
  @ValueSource(strings = {"tenure.service.lease-ttl=2m", "tenure.service.database=none"})
  void errorHandlerCountsTheAttemptsOfEachRecord(String property) throws Exception {
    factory.getContainerProperties().setDeliveryAttemptHeader(true);
    factory.setCommonErrorHandler(
        new DefaultErrorHandler(
            (record, error) -> calls.add(record.value() + " recovered"), new FixedBackOff(300, 2)));

    consume(OfKafka.class, this::failFirstOfKey, property, "a1 b1 a2 b2");

    for (var key : List.of("a", "b")) {
      var expected =
          Stream.of("1 attempt 1", "1 attempt 2", "1 attempt 3", "1 recovered", "2 attempt 1");
      await(() -> callsOf(key), expected.map(call -> key + call).toList());
    }
  }

  @Test
  void attemptsAreCountedForEachRecordWithoutAnErrorHandler() throws Exception {
    factory.getContainerProperties().setDeliveryAttemptHeader(true);

    consume(OfKafka.class, this::failFirstOfKey, "tenure.service.lease-ttl=2m", "a1 b1 a2 c2");

    await(() -> assertThat(calls).contains("a1 attempt 3", "b1 attempt 3", "c2 attempt 1"));
    assertThat(calls).doesNotHaveDuplicates().doesNotContain("a2 attempt 1");
  }

  @Test
  void nackHoldsUpOnlyItsKey() throws Exception {
    var isDown = new AtomicBoolean(true);
    Body body =
        (record, acknowledgment) -> {
          insert(record.value());
          if (record.value().equals("a1") && isDown.get()) {
            acknowledgment.nack(Duration.ofMillis(100));
          } else {
            acknowledgment.acknowledge();
          }
        };

    consume(Acknowledging.class, body, "tenure.service.lease-ttl=2m", "a1 a2 b1 b2");
    await(World::notes, List.of("b1", "b2"));

    isDown.set(false);
    awaitCommitted(4);
    assertThat(notes()).containsExactly("a1", "a2", "b1", "b2");
  }

  /** The starter's check of deferred constraints also fires the triggers of Tenure's tables. */
  @Test
  void listenerCatchesTheViolationOfADeferredConstraint() throws Exception {
    OBSERVER.execute("ALTER TABLE note ADD UNIQUE (text) INITIALLY DEFERRED");
    Body body =
        (record, acknowledgment) -> {
          insert(record.value());
          assertThatThrownBy(() -> insert(record.value())).hasMessageContaining("duplicate key");
        };

    consume(OfKafka.class, body, "tenure.service.lease-ttl=2m", "a1 b1");
    awaitCommitted(2);

    assertThat(notes()).containsExactly("a1", "b1");
  }

  static class Batches {
    @KafkaListener(topics = NAME, groupId = NAME, batch = "true", properties = THREE_KEYS)
    public void on(List<String> values) {}
  }

  static class Serializable {
    @KafkaListener(topics = NAME, groupId = NAME, properties = THREE_KEYS)
    @Transactional(isolation = Isolation.SERIALIZABLE)
    public void on(String value) {}
  }

  static class Configured {
    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        properties = {"tenure.parallel-keys=${test.count:3}", "interceptor.classes=${test.type:}"})
    public void on(String value) {}
  }

  static Stream<Arguments> refusals() {
    var none = "test.unused=";
    var interceptor = "test.type=" + ConsumerInterceptorTest.Failing.class.getName();
    return Stream.of(
        arguments(Batches.class, none, "use a record listener"),
        arguments(Serializable.class, none, "needs READ_COMMITTED"),
        arguments(Configured.class, interceptor, "offsets beyond unfinished records"),
        arguments(Configured.class, "test.count=0", "must be a number from 1 to 10000"),
        arguments(Configured.class, "test.count=10001", "must be a number from 1 to 10000"),
        arguments(Configured.class, "test.count=many", "must be a number from 1 to 10000"));
  }

  @ParameterizedTest
  @MethodSource("refusals")
  void listenerIsRefused(Class<?> listener, String property, String advice) {
    var context = child(KafkaBeans.class, listener);

    assertThatThrownBy(() -> refresh(context, "tenure.listener-groups=*", property))
        .hasStackTraceContaining(advice);
  }

  private void failFirstOfKey(ConsumerRecord<String, String> record, Acknowledgment unused) {
    var attempt = record.headers().lastHeader(KafkaHeaders.DELIVERY_ATTEMPT).value();
    calls.add(record.value() + " attempt " + ByteBuffer.wrap(attempt).getInt());

    if (record.value().endsWith("1")) {
      throw new IllegalStateException("the endpoint is down");
    }
  }

  private List<String> callsOf(String key) {
    return calls.stream().filter(call -> call.startsWith(key)).toList();
  }

  /** Sends the values, which spaces separate, to one partition, and starts the listener. */
  private void consume(Class<?> listener, Body body, String property, String values)
      throws Exception {
    createTopics();
    for (var value : values.split(" ")) {
      Servers.PRODUCER.send(new ProducerRecord<>(name, 0, value.substring(0, 1), value));
    }
    Servers.PRODUCER.flush();

    var context = child(KafkaBeans.class, listener);
    context.registerBean(Body.class, () -> body);
    context.registerBean("own", ConcurrentKafkaListenerContainerFactory.class, () -> factory);
    refresh(
        context, "tenure.listener-groups=" + (listener == OfTenure.class ? "" : name), property);
  }
}
