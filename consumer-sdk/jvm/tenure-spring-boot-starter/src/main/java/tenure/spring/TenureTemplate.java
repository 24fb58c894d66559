package tenure.spring;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.function.SingletonSupplier;
import tenure.OutputRecord;
import tenure.Service;
import tenure.spring.internal.kafka.Records;
import tenure.spring.internal.kafka.Serializers;
import tenure.spring.internal.support.Tracing;
import tenure.spring.internal.transaction.Database;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.TransactionEnds;

/**
 * Publishes records in the current database transaction, in place of {@code KafkaTemplate}.
 *
 * <p>A record is stored with the transaction's rows, and is sent after the commit. Readers with
 * {@code isolation.level=read_committed} see it exactly once. The transaction can be that of a
 * listener or any other on the same database, such as a web request's. After the transaction has
 * ended, as in an {@code AFTER_COMMIT} event listener, a record is committed at once.
 *
 * <p>Keys and values pass through the serializers of the {@code KafkaTemplate} bean. With the
 * default serializer, anything but a {@code String} or a {@code byte[]} is written as JSON.
 */
public final class TenureTemplate {
  private record Outbox(Service service, Database database, JdbcTemplate jdbc) {}

  private final Groups groups;
  private final Supplier<Serializers> serializers;
  private final Supplier<Tracing> tracing;
  private final Map<String, Outbox> outboxes = new ConcurrentHashMap<>();

  TenureTemplate(ApplicationContext context, Groups groups) {
    this.groups = groups;
    this.serializers = SingletonSupplier.of(() -> new Serializers(context));
    this.tracing = SingletonSupplier.of(() -> Tracing.of(context));
  }

  /** Publishes a record without a key. */
  public void send(String topic, @Nullable Object value) {
    send(topic, null, value);
  }

  /** Publishes a record, whose key selects the partition. A null value is a tombstone. */
  public void send(String topic, @Nullable Object key, @Nullable Object value) {
    send(new ProducerRecord<>(topic, key, value));
  }

  /**
   * Publishes a record with headers.
   *
   * @throws IllegalArgumentException if it has a partition or a timestamp, or its topic is neither
   *     in {@code tenure.publishes} nor in a {@link TenureListener#publishes}
   * @throws IllegalTransactionStateException without a transaction
   */
  public void send(ProducerRecord<?, ?> record) {
    if (record.partition() != null || record.timestamp() != null) {
      throw new IllegalArgumentException(
          "a published record cannot have a partition or a timestamp; its key selects the"
              + " partition");
    }

    var topic = record.topic();
    var outbox = outboxes.computeIfAbsent(topic, this::outbox);
    var dataSource = outbox.database().dataSource;
    var hasEnded = TransactionEnds.hasEnded(dataSource);
    var isActive =
        (TransactionSynchronizationManager.isActualTransactionActive()
                || FencedTransaction.current().isPresent())
            && TransactionSynchronizationManager.hasResource(dataSource);
    if (!isActive && !hasEnded) {
      throw new IllegalTransactionStateException(
          "publishing to "
              + topic
              + " needs a transaction on the listener's database; call it from a @Transactional"
              + " method");
    }
    outbox.database().routing.check();

    var headers = new RecordHeaders(record.headers().toArray());
    byte[] key = serializers.get().key(topic, headers, record.key());
    byte[] value = serializers.get().value(topic, headers, record.value());

    tracing
        .get()
        .send(
            topic,
            headers,
            () -> store(outbox, Records.output(topic, key, value, headers), hasEnded));
  }

  private static void store(Outbox outbox, OutputRecord record, boolean hasEnded) {
    ConnectionCallback<Boolean> publish =
        connection -> {
          if (hasEnded) {
            TransactionEnds.commitAfterEnd(
                connection, () -> outbox.service().publish(connection, record));
          } else {
            outbox.service().publish(connection, record);
          }
          return true;
        };
    outbox.jdbc().execute(publish);
  }

  /** One group sends all records of a topic, which keeps them in order. */
  private Outbox outbox(String topic) {
    var group =
        groups.all().stream()
            .filter(each -> each.publishes.contains(topic))
            .findFirst()
            .orElseThrow(
                () ->
                    new IllegalArgumentException(
                        "topic "
                            + topic
                            + " is not declared; add it to tenure.publishes, or to publishes of a"
                            + " @TenureListener"));
    var database = group.database.orElseThrow();
    return new Outbox(group.publisher(), database, new JdbcTemplate(database.dataSource));
  }
}
