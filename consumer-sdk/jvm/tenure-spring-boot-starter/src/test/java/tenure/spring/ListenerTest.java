package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import jakarta.validation.Valid;
import jakarta.validation.constraints.Positive;
import java.lang.reflect.Type;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.Serializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListenerConfigurer;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.kafka.support.converter.MessagingMessageConverter;
import org.springframework.kafka.support.serializer.DeserializationException;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;
import org.springframework.messaging.Message;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Payload;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.validation.annotation.Validated;
import org.springframework.validation.beanvalidation.LocalValidatorFactoryBean;
import tenure.Drill;
import tenure.Reject;
import tenure.RetryAfter;
import tenure.Skip;
import tenure.spring.internal.support.Json;

/** What a listener receives, and what becomes of its records. */
class ListenerTest extends World {
  record Order(@Positive int number) {}

  static class Parameters {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(
        Order order,
        ConsumerRecord<String, String> record,
        Object untyped,
        Message<Order> message,
        @Header(KafkaHeaders.RECEIVED_KEY) String key,
        @Header(KafkaHeaders.OFFSET) long offset,
        @Header("tenant") String tenant,
        @Header(name = "absent", required = false) String absent) {
      insert(
          order
              + " "
              + record.value()
              + " "
              + message.getPayload().number()
              + " "
              + key
              + " "
              + offset
              + " "
              + tenant
              + " "
              + absent
              + " "
              + record.equals(untyped)
              + " "
              + KafkaUtils.getConsumerGroupId());
    }
  }

  @Test
  void parametersAreThoseOfSpringKafka() throws Exception {
    start(Parameters.class);
    send("{\"number\":1}");
    var record = new ProducerRecord<>(name, 0, "c3", "{\"number\":7}");
    record.headers().add("tenant", "acme".getBytes(UTF_8));
    Servers.PRODUCER.send(record);
    awaitCommitted(2);

    assertThat(notes())
        .containsExactly("Order[number=7] {\"number\":7} 7 c3 1 acme null true " + name);
    assertThat(letters()).singleElement().asString().contains("Missing header 'tenant'");
  }

  static class Batches {
    @TenureListener(topicPattern = NAME, groupId = NAME, batch = "true")
    void handle(List<Order> orders, @Header(KafkaHeaders.OFFSET) List<Long> offsets) {
      for (int index = 0; index < orders.size(); index++) {
        var order = orders.get(index);
        save(new Note(offsets.get(index) + ": " + order.number()));
        if (order.number() < 0) {
          throw new Reject("negative");
        }
      }
    }
  }

  @Test
  void rejectionInABatchAffectsOneRecord() throws Exception {
    createTopics();
    send("{\"number\":5}", "{\"number\":-1}", "{\"number\":7}");
    refresh(child(Batches.class));
    awaitCommitted(3);

    assertThat(notes()).containsExactly("0: 5", "2: 7");
    assertThat(letters()).containsExactly("negative");
  }

  static class Validating {
    @Bean
    LocalValidatorFactoryBean validator() {
      return new LocalValidatorFactoryBean();
    }

    @TenureListener(topics = NAME, groupId = NAME)
    void handle(@Valid Order order) {
      insert(order.toString());
    }
  }

  @Test
  void invalidPayloadsAreDeadLetters() throws Exception {
    start(Validating.class);
    send("{oops", "{\"number\":0}", null, "{\"number\":1}");
    awaitCommitted(4);

    assertThat(notes()).containsExactly("Order[number=1]");
    assertThat(letters())
        .satisfiesExactly(
            reason -> assertThat(reason).startsWith("invalid JSON"),
            reason -> assertThat(reason).startsWith("number is invalid"),
            reason -> assertThat(reason).contains("tombstones"));
  }

  static class Decisions {
    @Bean
    RecordFilterStrategy<String, String> filter() {
      return record -> "filtered".equals(record.value());
    }

    String prepare(@Payload(required = false) String value) {
      return TransactionSynchronizationManager.isActualTransactionActive() ? "inside" : "outside";
    }

    @TenureListener(topics = NAME, groupId = NAME, filter = "filter", before = "prepare")
    void handle(tenure.Message<String> message, @BeforeResult String prepared) {
      insert(message.value() + " " + message.attempt() + " " + prepared);
      if ("skipped".equals(message.value())) {
        throw new IllegalStateException(new Skip());
      }
      if ("deferred".equals(message.value()) && message.attempt() == 1) {
        throw new RetryAfter(Duration.ZERO);
      }
    }
  }

  @Test
  void recordsCanBeFilteredSkippedDeferredAndPrepared() throws Exception {
    start(Decisions.class);
    send("filtered", "skipped", "deferred", null);
    awaitCommitted(4);

    await(World::notes, List.of("deferred 2 outside", "null 1 outside"));
    assertThat(letters()).isEmpty();
  }

  /** The filter accepts a record once the one before it is stored. */
  static class Filtering {
    @Bean
    static KafkaCases.Parser parser() {
      return new KafkaCases.Parser();
    }

    @Bean
    static KafkaListenerConfigurer validation() {
      return KafkaCases.validation();
    }

    @Bean
    RecordFilterStrategy<String, String> filter() {
      var query = "SELECT count(*) < ? FROM note";
      return record ->
          record.value().equals("other")
              || JDBC.queryForObject(query, Boolean.class, Math.min(record.offset(), 1));
    }

    long prepare(KafkaCases.Payment payment) {
      return -payment.cents();
    }

    @TenureListener(topics = NAME, groupId = NAME, filter = "filter", before = "prepare")
    void handle(@Validated KafkaCases.Payment payment, @BeforeResult long prepared) {
      insert(payment.cents() + " " + prepared);
    }
  }

  @Test
  void filterSeesEarlierRecordsAndTheApplicationsConverterAndValidatorApply() throws Exception {
    createTopics();
    send("1", "other", "2", "3");
    refresh(child(KafkaBeans.class, Filtering.class));
    awaitCommitted(4);

    assertThat(notes()).containsExactly("100 -100", "300 -300");
    assertThat(letters()).containsExactly("the value is invalid: two");
  }

  /** Fails like the client of a schema registry that is down for its first two requests. */
  public static class Registry implements Deserializer<String> {
    static final AtomicInteger REQUESTS = new AtomicInteger();
    static final AtomicInteger INSTANCES = new AtomicInteger();

    public Registry() {
      INSTANCES.incrementAndGet();
    }

    @Override
    public String deserialize(String topic, byte[] bytes) {
      if (REQUESTS.incrementAndGet() <= 2) {
        throw new SerializationException("the registry is down");
      }
      try {
        return "number " + Integer.parseInt(new String(bytes, UTF_8));
      } catch (NumberFormatException error) {
        throw new SerializationException("invalid", error);
      }
    }
  }

  static class Deserializing {
    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> registry() {
      var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
      factory.setConsumerFactory(
          new DefaultKafkaConsumerFactory<>(
              Map.of(
                  "bootstrap.servers",
                  Servers.BROKERS,
                  "value.deserializer",
                  ErrorHandlingDeserializer.class,
                  ErrorHandlingDeserializer.VALUE_DESERIALIZER_CLASS,
                  Registry.class)));
      return factory;
    }

    @TenureListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "registry",
        rejectOn = NumberFormatException.class)
    void handle(@Payload(required = false) String value) {
      insert(String.valueOf(value));
    }
  }

  @Test
  void failureOfADeserializerIsRetriedUnlessItIsNamed() throws Exception {
    start(Deserializing.class);
    send("1", "two", "3");
    awaitCommitted(3);

    assertThat(notes()).containsExactly("number 1", "number 3");
    assertThat(letters()).singleElement().asString().startsWith("NumberFormatException");
    assertThat(Registry.INSTANCES).as("deserializers, which cache schemas").hasValueLessThan(3);
    awaitLog("if that means invalid data, add the exception to rejectOn");
    awaitLog("the registry is down");
  }

  static class RejectingAnyFailure {
    @TenureListener(
        topics = NAME,
        groupId = NAME,
        properties = {
          "value.deserializer=org.springframework.kafka.support.serializer.ErrorHandlingDeserializer",
          "spring.deserializer.value.delegate.class=org.apache.kafka.common.serialization.LongDeserializer"
        },
        rejectOn = DeserializationException.class)
    void handle(Long value) {}
  }

  @Test
  void failureOfAnErrorHandlingDeserializerCanBeNamed() throws Exception {
    start(RejectingAnyFailure.class);
    send("short");
    awaitCommitted(1);

    assertThat(letters()).singleElement().asString().startsWith("DeserializationException");
  }

  static class Typed {
    @TenureListener(
        topics = NAME,
        groupId = NAME,
        properties = {
          "value.deserializer=${test.deserializer}",
          "spring.json.type.mapping=order:tenure.spring.ListenerTest$Order"
        })
    void handle(Order order) {
      insert(order.toString());
    }
  }

  @Test
  void springsJsonDeserializerReadsTypeHeadersAndRejectsInvalidJson() throws Exception {
    var prefix = "org.springframework.kafka.support.serializer.";
    var deserializer =
        prefix + (Json.HAS_JACKSON_3 ? "JacksonJsonDeserializer" : "JsonDeserializer");
    createTopics();
    refresh(child(Typed.class), "test.deserializer=" + deserializer);

    for (var value : List.of("{oops", "{\"number\":7}")) {
      var record = new ProducerRecord<>(name, 0, "key", value);
      record.headers().add("__TypeId__", "order".getBytes(UTF_8));
      Servers.PRODUCER.send(record);
    }
    awaitCommitted(2);

    assertThat(notes()).containsExactly("Order[number=7]");
    assertThat(letters()).singleElement().asString().startsWith("invalid JSON");
  }

  static class Converting {
    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
      var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
      factory.setConsumerFactory(
          new DefaultKafkaConsumerFactory<>(Map.of("bootstrap.servers", Servers.BROKERS)));
      factory.setRecordMessageConverter(
          new MessagingMessageConverter() {
            @Override
            protected Object extractAndConvertValue(ConsumerRecord<?, ?> record, Type type) {
              return new Order(record.value().toString().length());
            }
          });
      return factory;
    }

    @TenureListener(topics = NAME, groupId = NAME)
    void handle(Order order) {
      insert(order.toString());
    }
  }

  @Test
  void converterOfTheContainerFactoryApplies() throws Exception {
    start(Converting.class);
    send("four");
    awaitCommitted(1);

    assertThat(notes()).containsExactly("Order[number=4]");
  }

  static class Publishing {
    @Autowired TenureTemplate template;

    @Value(OUTPUT)
    String output;

    @TenureListener(topics = NAME, groupId = NAME, publishes = OUTPUT)
    void handle(Order order) {
      save(new Note(order.toString()));
      template.send(output, "key", order);
      if (order.number() < 0) {
        throw new Reject("negative");
      }
    }
  }

  @Test
  void drillRunsAListenerWithoutKafka() {
    var context = refresh(child(Publishing.class), "tenure.auto-startup=false");

    var report =
        new Drill()
            .send(name, null, new Order(1))
            .send(name, null, new Order(-2))
            .expect("SELECT text FROM note", "Order[number=1]")
            .expectPublished(name + "_output", "key|{\"number\":1}")
            .run(context.getBean(TenureServices.class).create(name));

    assertThat(report.deadLetters()).hasSize(1);
  }

  static class Serializing {
    @Bean
    KafkaTemplate<String, Object> template() {
      Serializer<Object> serializer = (topic, value) -> value.toString().getBytes(UTF_8);
      return new KafkaTemplate<>(
          new DefaultKafkaProducerFactory<>(
              Map.of("bootstrap.servers", Servers.BROKERS), new StringSerializer(), serializer));
    }
  }

  @Test
  void templateUsesTheSerializersOfTheKafkaTemplate() {
    var context = refresh(child(Publishing.class, Serializing.class), "tenure.auto-startup=false");

    new Drill()
        .send(name, null, new Order(1))
        .expectPublished(name + "_output", "key|Order[number=1]")
        .run(context.getBean(TenureServices.class).create(name));
  }

  @Test
  void templatePublishesInAnyTransactionButNotWithoutOne() throws Exception {
    var context = start(Publishing.class);
    context.getBean(TenureServices.class).stop();
    var template = context.getBean(TenureTemplate.class);
    var transactions = SHARED.getBean(TransactionTemplate.class);

    transactions.executeWithoutResult(status -> template.send(name + "_output", "kept"));
    transactions.executeWithoutResult(
        status -> {
          template.send(name + "_output", "undone");
          status.setRollbackOnly();
        });

    var query = "SELECT convert_from(record_value, 'UTF8') FROM tenure_outbox WHERE group_name = ?";
    assertThat(OBSERVER.queryForList(query, String.class, name)).containsExactly("kept");
    assertThatThrownBy(() -> template.send(name + "_output", "alone"))
        .isInstanceOf(IllegalTransactionStateException.class);
    assertThatThrownBy(() -> template.send("other", "value"))
        .hasMessageContaining("is not declared");
    assertThatThrownBy(
            () -> template.send(new ProducerRecord<>(name + "_output", 0, "key", "value")))
        .hasMessageContaining("cannot have a partition");
  }
}
