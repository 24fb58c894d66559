package tenure.spring.internal.container;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.kafka.KafkaException;
import tenure.Header;
import tenure.OutputRecord;
import tenure.Pause;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Outputs;
import tenure.spring.internal.kafka.KafkaClient;
import tenure.spring.internal.transaction.FencedTransaction;

/** Stores what one call of a {@code @KafkaListener} sends, in its transaction. */
public final class Sends {
  private static final Logger LOG = LoggerFactory.getLogger(Sends.class);

  /** How long a recovery waits for the service that declares its topic. */
  private static final Duration DECLARATION = Duration.ofSeconds(1);

  private final ListenerContainer container;
  private final Outputs outputs;
  private final Connection connection;
  private boolean isRecovering;
  private @Nullable RuntimeException failure;

  Sends(ListenerContainer container, Outputs outputs, Connection connection) {
    this.container = container;
    this.outputs = outputs;
    this.connection = connection;
  }

  /** Returns why the relay cannot send in place of a producer with these properties. */
  public static Optional<String> refusal(
      Map<String, Object> producer, boolean isTransactional, Set<String> brokers) {
    if (!KafkaClient.brokers(producer).equals(brokers)) {
      return Optional.of(
          "a group can publish only to the brokers that it reads from; give the producer and the"
              + " consumer the same bootstrap-servers");
    }
    if (isTransactional) {
      return Optional.of(
          "the database's transaction replaces Kafka's; remove the producer's"
              + " transaction-id-prefix");
    }
    if (producer.get(ProducerConfig.PARTITIONER_CLASS_CONFIG) != null
        || Boolean.parseBoolean(
            String.valueOf(producer.get(ProducerConfig.PARTITIONER_IGNORE_KEYS_CONFIG)))) {
      return Optional.of("the key selects the partition; remove the producer's partitioner");
    }
    return Optional.empty();
  }

  /** Returns false if the producer must send the record itself. */
  boolean store(
      Producer<?, ?> producer,
      Producers.@Nullable Parts parts,
      ProducerRecord<Object, Object> record) {
    // A @TenureListener publishes with TenureTemplate.
    if (container.description().kind() == Endpoint.Kind.TENURE_LISTENER) {
      return false;
    }

    var topic = record.topic();
    if (!isRecovering && !outputs.declared().contains(topic)) {
      container.warnOfUndeclared(topic);
      return false;
    }

    try {
      if (parts == null) {
        throw refuse(topic, "its producer is not a KafkaProducer; use DefaultKafkaProducerFactory");
      }
      var isTransactional = parts.properties().get(ProducerConfig.TRANSACTIONAL_ID_CONFIG) != null;
      var refusal = refusal(parts.properties(), isTransactional, outputs.brokers());
      if (refusal.isPresent()) {
        throw refuse(topic, refusal.get());
      }
      if (!outputs.all().contains(topic)) {
        throw declare(producer, topic);
      }

      write(parts, topic, parts.interceptors().onSend(record));
      return true;
    } catch (RuntimeException error) {
      failure = error;
      throw error;
    }
  }

  /** Throws if a record was not stored. Spring's adapter swallows the failure of a reply. */
  void check() {
    if (failure != null) {
      throw failure;
    }
  }

  /** The listener's sends have been rolled back, and the following ones are a recoverer's. */
  void beginRecovery() {
    isRecovering = true;
    failure = null;
  }

  private void write(Producers.Parts parts, String topic, ProducerRecord<Object, Object> record) {
    // A recoverer names the partition of the failed record by default.
    if ((record.partition() != null && !isRecovering) || record.timestamp() != null) {
      throw refuse(
          topic,
          "it cannot have a partition or a timestamp; let the key select the partition, and put the"
              + " time in a header");
    }

    var headers = record.headers();
    byte[] key = parts.keys().serialize(record.topic(), headers, record.key());
    byte[] value = parts.values().serialize(record.topic(), headers, record.value());

    container
        .tracing()
        .send(
            record.topic(),
            headers,
            () -> {
              var copies = new ArrayList<Header>();
              headers.forEach(header -> copies.add(new Header(header.key(), header.value())));
              publish(new OutputRecord(record.topic(), key, value, copies));
            });
  }

  private void publish(OutputRecord record) {
    try {
      outputs.service().publish(connection, record);
    } catch (SQLException error) {
      throw new KafkaException("cannot store a record for " + record.topic(), error);
    }
  }

  private RuntimeException declare(Producer<?, ?> producer, String topic) {
    if (!outputs.isManaged()) {
      return refuse(topic, "the topic is not declared; add it to tenure.publishes");
    }

    // This creates the topic if a send would, and throws if it remains missing.
    producer.partitionsFor(topic);

    LOG.warn(
        "the error handler of {} sends to {}, so the service of its group restarts; add the topic"
            + " to tenure.publishes to avoid that",
        container.description().name(),
        topic);
    container.declare(topic);
    return new Pause(DECLARATION, "the service restarts to publish to " + topic);
  }

  private static RuntimeException refuse(String topic, String reason) {
    return FencedTransaction.required().refusal("cannot publish to " + topic + ": " + reason);
  }
}
