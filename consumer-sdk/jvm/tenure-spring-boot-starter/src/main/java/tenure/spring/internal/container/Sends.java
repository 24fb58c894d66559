package tenure.spring.internal.container;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.kafka.KafkaException;
import tenure.OutputRecord;
import tenure.Pause;
import tenure.Service;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Outputs;
import tenure.spring.internal.kafka.ProducerParts;
import tenure.spring.internal.kafka.Records;
import tenure.spring.internal.support.Rejections;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.TransactionEnds;

/**
 * Stores what one call of a {@code @KafkaListener} sends to declared topics.
 *
 * <table>
 *   <caption>What becomes of a send</caption>
 *   <tr><th>Send<th>Stored<th>If the outbox cannot take it
 *   <tr><td>Through a template<td>In the call's transaction<td>The attempt fails
 *   <tr><td>Through a producer bean<td>In the call's transaction<td>It goes directly
 *   <tr><td>From a commit callback<td>In a transaction of its own<td>It goes directly
 * </table>
 */
final class Sends {
  private static final Logger LOG = LoggerFactory.getLogger(Sends.class);

  private static final ThreadLocal<Sends> CURRENT = new ThreadLocal<>();

  /** How long a recovery waits for the service that declares its topic. */
  private static final Duration DECLARATION = Duration.ofSeconds(1);

  private enum Phase {
    LISTENER,
    RECOVERY,
    CALLBACKS
  }

  /** The outbox cannot take a record. The message has the reason and the remedy. */
  private static final class Unstorable extends RuntimeException {
    private static final long serialVersionUID = 1;

    Unstorable(String reason) {
      super(reason, null, false, false);
    }
  }

  private final ListenerContainer container;
  private final Outputs outputs;
  private final Map<String, TopicLimits> limits = new HashMap<>();
  private Connection connection;
  private Phase phase = Phase.LISTENER;
  private @Nullable RuntimeException failure;

  Sends(ListenerContainer container, Outputs outputs, Connection connection) {
    this.container = container;
    this.outputs = outputs;
    this.connection = connection;
  }

  static Optional<Sends> current() {
    return Optional.ofNullable(CURRENT.get());
  }

  /** Takes this thread's sends until {@link #leave}, and again during the commit callbacks. */
  void enter(FencedTransaction transaction) {
    // A @TenureListener publishes with TenureTemplate.
    if (container.description().kind() == Endpoint.Kind.TENURE_LISTENER) {
      return;
    }

    CURRENT.set(this);
    transaction.surroundCallbacks(
        () -> {
          phase = Phase.CALLBACKS;
          connection = transaction.connection();
          CURRENT.set(this);
        },
        Sends::leave);
  }

  static void leave() {
    CURRENT.remove();
  }

  /** Returns false if the producer must send the record itself. */
  boolean store(
      Producer<?, ?> producer,
      @Nullable ProducerParts parts,
      boolean isBean,
      ProducerRecord<Object, Object> record) {
    var topic = record.topic();
    var isDiverted =
        phase == Phase.RECOVERY
            ? !isBean || outputs.all().contains(topic)
            : outputs.declared().contains(topic);
    if (!isDiverted) {
      if (phase != Phase.CALLBACKS) {
        container.warnOfDirectSend(topic, "the topic is not in tenure.publishes");
      }
      return false;
    }

    if (isBean || phase == Phase.CALLBACKS) {
      return storeIfPossible(parts, record);
    }
    storeOrFail(producer, parts, record);
    return true;
  }

  /** Throws if a record was not stored. Spring's adapter swallows the failure of a reply. */
  void check() {
    if (failure == null) {
      return;
    }

    if (phase == Phase.LISTENER) {
      FencedTransaction.required()
          .noteOwnFailure(
              "a reply or a caught send has failed; correct the record, or send it with a template"
                  + " and let the exception leave the listener: "
                  + Rejections.describe(failure),
              failure);
    }
    throw failure;
  }

  /** The listener has thrown, so no failure of its sends goes unnoticed. */
  void forgetFailure() {
    failure = null;
  }

  /** The following sends are a recoverer's. */
  void beginRecovery() {
    phase = Phase.RECOVERY;
    failure = null;
  }

  private void storeOrFail(
      Producer<?, ?> producer,
      @Nullable ProducerParts parts,
      ProducerRecord<Object, Object> record) {
    try {
      var usable = checkProducer(parts);
      if (!outputs.all().contains(record.topic())) {
        throw declare(producer, record.topic());
      }

      // A recoverer names the partition of the failed record by default.
      var intercepted = usable.interceptors().onSend(record);
      checkPosition(intercepted, phase == Phase.RECOVERY);
      serialize(usable, intercepted, output -> publishOrFail(usable, output));
    } catch (Unstorable reason) {
      failure =
          FencedTransaction.required()
              .refusal("cannot publish to " + record.topic() + ": " + reason.getMessage());
      throw failure;
    } catch (RuntimeException error) {
      if (phase == Phase.LISTENER
          && FencedTransaction.required().isIndependent()
          && !(error instanceof Pause)) {
        Service.logFailure("a send of " + container.description().name() + " has failed", error);
      } else {
        failure = error;
      }
      throw error;
    }
  }

  private boolean storeIfPossible(
      @Nullable ProducerParts parts, ProducerRecord<Object, Object> record) {
    try {
      var usable = checkProducer(parts);
      checkPosition(record, false);

      // Interceptors and serializers add headers, and would do so again in a direct send.
      var copy =
          new ProducerRecord<>(
              record.topic(),
              null,
              record.key(),
              record.value(),
              List.of(record.headers().toArray()));
      var intercepted = usable.interceptors().onSend(copy);
      checkPosition(intercepted, false);
      serialize(
          usable,
          intercepted,
          phase == Phase.CALLBACKS ? this::publishAfterCommit : this::publishWithinLimits);
      return true;
    } catch (Unstorable reason) {
      container.warnOfDirectSend(record.topic(), String.valueOf(reason.getMessage()));
      return false;
    }
  }

  private ProducerParts checkProducer(@Nullable ProducerParts parts) {
    if (parts == null) {
      throw new Unstorable(
          "its producer is not a KafkaProducer of a known version; use"
              + " DefaultKafkaProducerFactory");
    }

    var obstacle = parts.settings().obstacle(outputs.brokers());
    if (obstacle.isPresent()) {
      throw new Unstorable(obstacle.get());
    }
    return parts;
  }

  private static void checkPosition(ProducerRecord<?, ?> record, boolean ignoresPartition) {
    if ((record.partition() != null && !ignoresPartition) || record.timestamp() != null) {
      throw new Unstorable(
          "it cannot have a partition or a timestamp; let the key select the partition, and put the"
              + " time in a header");
    }
  }

  private void serialize(
      ProducerParts parts, ProducerRecord<Object, Object> record, Consumer<OutputRecord> store) {
    var headers = record.headers();
    byte[] key = parts.keys().serialize(record.topic(), headers, record.key());
    byte[] value = parts.values().serialize(record.topic(), headers, record.value());

    container
        .tracing()
        .send(
            record.topic(),
            headers,
            () -> store.accept(Records.output(record.topic(), key, value, headers)));
  }

  /** The call will not repeat, so a record that the database fails to store must go directly. */
  private void publishAfterCommit(OutputRecord record) {
    try {
      TransactionEnds.commitAfterEnd(connection, () -> publishWithinLimits(record));
    } catch (SQLException | KafkaException error) {
      throw new Unstorable(
          "the database has failed after the commit, with " + Rejections.describe(error));
    }
  }

  private void publishOrFail(ProducerParts parts, OutputRecord record) {
    // The producer would throw too, so the transaction must remain usable.
    if (TopicLimits.sizeBytes(record) > parts.settings().sizeMaxBytes()) {
      var violation = limits.computeIfAbsent(record.topic(), this::readLimits).violation(record);
      if (violation.isPresent()) {
        throw new KafkaException(
            "cannot store a record for " + record.topic(),
            new RecordTooLargeException(violation.get()));
      }
    }
    publish(record);
  }

  private void publishWithinLimits(OutputRecord record) {
    if (!outputs.all().contains(record.topic())) {
      throw new Unstorable(
          "an interceptor has changed its topic; add " + record.topic() + " to tenure.publishes");
    }

    var violation = limits.computeIfAbsent(record.topic(), this::readLimits).violation(record);
    if (violation.isPresent()) {
      throw new Unstorable(violation.get());
    }
    publish(record);
  }

  private TopicLimits readLimits(String topic) {
    try {
      return TopicLimits.read(connection, container.description().group(), topic);
    } catch (SQLException error) {
      throw storeFailure(topic, error);
    }
  }

  private void publish(OutputRecord record) {
    FencedTransaction.current()
        .ifPresentOrElse(
            transaction -> transaction.storeSend(() -> insert(record)), () -> insert(record));
  }

  private void insert(OutputRecord record) {
    try {
      outputs.service().publish(connection, record);
    } catch (SQLException error) {
      // A send in a catch block rolls back with its aborted transaction, and must not replace the
      // exception that the listener rethrows.
      if (!Rejections.followsFailedStatement(error)) {
        throw storeFailure(record.topic(), error);
      }
    }
  }

  private KafkaException storeFailure(String topic, SQLException error) {
    var message = "cannot store a record for " + topic;
    if (phase != Phase.CALLBACKS) {
      FencedTransaction.required()
          .noteOwnFailure(
              message
                  + "; correct the record, or the topic's settings: "
                  + Rejections.describe(error),
              error);
    }
    return new KafkaException(message, error);
  }

  private RuntimeException declare(Producer<?, ?> producer, String topic) {
    if (!outputs.isManaged()) {
      return new Unstorable("the topic is not declared; add it to tenure.publishes");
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
}
