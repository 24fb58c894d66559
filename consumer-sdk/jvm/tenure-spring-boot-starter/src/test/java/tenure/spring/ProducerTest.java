package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.ReplicaInfo;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.Assert;
import tenure.spring.internal.support.Proxies;

/** A listener's sends through producer beans and from commit callbacks. */
class ProducerTest extends World {
  private static final int TOPIC_MAX_BYTES = 50_000;

  /** The outbox adds its framing, the key and the header of {@link Marking}. */
  private static final int VALUE_MAX_BYTES = TOPIC_MAX_BYTES - 100 - 3 - 14;

  public static class Marking extends StringSerializer {
    @Override
    public byte[] serialize(String topic, Headers headers, String value) {
      headers.add("mark", null);
      return serialize(topic, value);
    }
  }

  static class ProducerBeans {
    private static final Map<String, Object> PROPERTIES =
        Map.of(
            "bootstrap.servers",
            Servers.BROKERS,
            "compression.type",
            "gzip",
            "key.serializer",
            StringSerializer.class,
            "value.serializer",
            Marking.class);

    @Bean
    KafkaProducer<String, String> plain() {
      return new KafkaProducer<>(PROPERTIES);
    }

    @Bean
    Producer<String, String> created() {
      return new DefaultKafkaProducerFactory<String, String>(PROPERTIES).createProducer();
    }
  }

  abstract static class Sending {
    @Autowired KafkaProducer<String, String> plain;
    @Autowired Producer<String, String> created;
    @Autowired KafkaTemplate<Object, Object> template;

    @Value(OUTPUT)
    String output;

    /** Notes whether the record was stored, and so has no offset. */
    void send(String label, Integer partition, String value) {
      try {
        var sent = plain.send(new ProducerRecord<>(output, partition, "key", value)).get();
        OBSERVER.update(
            "INSERT INTO note (text) VALUES (?)",
            label + (sent.hasOffset() ? " direct" : " stored"));
      } catch (InterruptedException | ExecutionException error) {
        throw new IllegalStateException(error);
      }
    }

    static void afterCommit(Runnable callback) {
      TransactionSynchronizationManager.registerSynchronization(
          new TransactionSynchronization() {
            @Override
            public void afterCommit() {
              callback.run();
            }
          });
    }
  }

  static class Retried extends Sending {
    private final AtomicInteger calls = new AtomicInteger();

    @KafkaListener(topics = NAME, groupId = NAME)
    @Transactional
    public void handle(String value) {
      int call = calls.incrementAndGet();
      plain.send(new ProducerRecord<>(output, "plain " + call));
      created.send(new ProducerRecord<>(output, "created " + call));
      plain.flush();
      created.flush();
      Assert.state(call > 1, "the first call fails");
    }
  }

  @Test
  void sendOfAProducerBeanCommitsWithItsRecord() throws Exception {
    startOnTenure(Retried.class, Jdbc.class);

    send("a");

    await(() -> published(name + "_output"), List.of("created 2", "plain 2"));
    assertThat(log()).noneMatch(line -> line.contains("may bypass the outbox"));
  }

  static class Ordering extends Sending {
    @Autowired PlatformTransactionManager manager;

    @KafkaListener(topics = NAME, groupId = NAME)
    @Transactional
    public void handle(String value) {
      var separate = new TransactionTemplate(manager);
      separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);

      template.send(output, "key", value + 1).join();
      afterCommit(() -> template.send(output, "key", value + 2).join());
      afterCommit(() -> separate.executeWithoutResult(status -> send(value, null, value + 3)));
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {Jpa.class, Jdbc.class})
  void sendsOfCommitCallbacksFollowThoseOfTheirListener(Class<?> manager) throws Exception {
    startOnTenure(Ordering.class, manager);

    send("a", "b");

    await(
        () ->
            assertThat(Servers.read(name + "_output"))
                .map(ConsumerRecord::value)
                .containsExactly("a1", "a2", "a3", "b1", "b2", "b3"));
    await(World::notes, List.of("a stored", "b stored"));
  }

  static class Unfit extends Sending {
    @KafkaListener(topics = NAME, groupId = NAME)
    @Transactional
    public void handle(String value) {
      sendAll("call");
      afterCommit(
          () -> {
            sendAll("callback");
            assertThatThrownBy(() -> JDBC.execute("SELECT pg_terminate_backend(pg_backend_pid())"));
            send("disconnected", null, "x");
          });
    }

    private void sendAll(String stage) {
      send(stage + " large", null, "x".repeat(VALUE_MAX_BYTES + 1));
      send(stage + " fitting", null, "x".repeat(VALUE_MAX_BYTES));
      send(stage + " placed", 0, "x");
    }
  }

  @Test
  void sendThatTheOutboxCannotTakeGoesDirectlyAndAllAreCompressed() throws Exception {
    startOnTenure(Unfit.class, Jdbc.class);

    send("a");

    await(
        World::notes,
        List.of(
            "call fitting stored",
            "call large direct",
            "call placed direct",
            "callback fitting stored",
            "callback large direct",
            "callback placed direct",
            "disconnected direct"));
    await(
        () ->
            assertThat(Servers.read(name + "_output"))
                .hasSize(7)
                .allSatisfy(record -> assertThat(record.headers().headers("mark")).hasSize(1)));
    assertThat(log())
        .filteredOn(line -> line.contains("directly to"))
        .singleElement()
        .asString()
        .contains("before compression");
    assertThat(outputSizeBytes()).isBetween(1L, VALUE_MAX_BYTES / 2L);
  }

  @Test
  void sendOutsideAListenerGoesDirectlyWithOneWarning() throws Exception {
    var listener =
        Proxies.target(
            startOnTenure(Retried.class, Jdbc.class).getBean(Retried.class), Retried.class);

    listener.send("first", null, "a");
    listener.send("second", null, "b");

    assertThat(notes()).containsExactly("first direct", "second direct");
    assertThat(log()).filteredOn(line -> line.contains("directly to")).hasSize(1);
  }

  private long outputSizeBytes() throws Exception {
    var brokers = Servers.ADMIN.describeCluster().nodes().get().stream().map(Node::id).toList();
    return Servers.ADMIN.describeLogDirs(brokers).allDescriptions().get().values().stream()
        .flatMap(directories -> directories.values().stream())
        .map(directory -> directory.replicaInfos().get(new TopicPartition(name + "_output", 0)))
        .filter(Objects::nonNull)
        .mapToLong(ReplicaInfo::size)
        .sum();
  }

  private ConfigurableApplicationContext startOnTenure(Class<?> listener, Class<?> manager)
      throws Exception {
    Servers.createTopic(name, 1);
    Servers.createTopic(name + "_output", 1, Map.of("max.message.bytes", "" + TOPIC_MAX_BYTES));
    return refresh(
        child(KafkaBeans.class, ProducerBeans.class, manager, listener),
        "tenure.listener-groups=*",
        "tenure.publishes=" + name + "_output");
  }
}
