package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.slf4j.LoggerFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.annotation.KafkaListenerConfigurer;

/** Runs the same listeners on Spring Kafka and on Tenure, each on its own topic. */
abstract class Comparison extends World {
  private static final Logger TENURE = (Logger) LoggerFactory.getLogger("tenure");

  private static final int END = ComparedListener.VALUES.size();

  /** A partition has stopped when its record has failed this often. */
  private static final int STOP_FAILURE_COUNT = 3;

  /**
   * What a listener has left.
   *
   * @param rows in alphabetical order
   * @param stop the logged failure of a partition that has stopped
   */
  record Result(long offset, List<String> rows, List<String> sends, Optional<String> stop) {
    String writes() {
      return "rows " + rows + ", sends " + sends;
    }
  }

  private final Map<ComparedListener, String> fences = new HashMap<>();

  @BeforeEach
  void logRepeatedFailures() {
    TENURE.setLevel(Level.DEBUG);
  }

  @AfterEach
  void restoreLog() {
    TENURE.setLevel(Level.INFO);
  }

  void sendRecords(List<ComparedListener> listeners) throws Exception {
    for (var listener : listeners) {
      var topic = topic(listener);
      Servers.createTopic(topic, 1);
      var description =
          Servers.ADMIN.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
      fences.put(listener, name + "/" + description.topicId() + "/0");

      ComparedListener.VALUES.forEach(
          value ->
              Servers.PRODUCER.send(new ProducerRecord<>(topic(listener), listener.id(), value)));
    }
    Servers.PRODUCER.flush();
  }

  Map<ComparedListener, Result> onSpringKafka(List<ComparedListener> listeners, Class<?>... beans)
      throws Exception {
    var output = name + "_direct";
    var context = run(listeners, beans, output);
    for (var listener : listeners) {
      await(() -> assertThat(kafkaOffset(listener)).as("%s", listener).isEqualTo(END));
    }
    context.close();

    var sent = Servers.read(output);
    var results = new HashMap<ComparedListener, Result>();
    listeners.forEach(each -> results.put(each, result(each, END, sent)));
    return results;
  }

  Map<ComparedListener, Result> onTenure(List<ComparedListener> listeners, Class<?>... beans)
      throws Exception {
    var output = name + "_output";
    var context =
        run(listeners, beans, output, "tenure.listener-groups=*", "tenure.publishes=" + output);
    for (var listener : listeners) {
      await(
          () ->
              assertThat(listener)
                  .matches(each -> tenureOffset(each) == END || stop(each).isPresent()));
    }
    await(
        () ->
            OBSERVER.queryForObject(
                "SELECT count(*) FROM tenure_outbox WHERE topic = ?", Integer.class, output),
        0);
    context.close();

    var sent = Servers.read(output);
    var results = new HashMap<ComparedListener, Result>();
    listeners.forEach(each -> results.put(each, result(each, tenureOffset(each), sent)));
    return results;
  }

  private ConfigurableApplicationContext run(
      List<ComparedListener> listeners, Class<?>[] beans, String output, String... properties)
      throws Exception {
    OBSERVER.execute(TABLES);
    Servers.createTopic(output, 1);

    var context = child(KafkaBeans.class);
    context.register(beans);
    KafkaListenerConfigurer configurer =
        registrar -> {
          for (var listener : listeners) {
            // In one group of Kafka, each joining consumer would interrupt the retries of the
            // others.
            var group = properties.length == 0 ? topic(listener) : name;
            var application = new ComparedListener.Application(listener.id(), context, output);
            listener.register(registrar, application, topic(listener), group);
          }
        };
    context.registerBean(KafkaListenerConfigurer.class, () -> configurer);
    return refresh(context, properties);
  }

  private Result result(
      ComparedListener listener, long offset, List<ConsumerRecord<String, String>> sent) {
    var prefix = listener.id() + " ";
    var rows =
        notes().stream()
            .filter(note -> note.startsWith(prefix))
            .map(note -> note.substring(prefix.length()))
            .toList();
    var sends =
        sent.stream()
            .filter(record -> record.key().equals(listener.id()))
            .map(ConsumerRecord::value)
            .toList();
    return new Result(offset, rows, sends, offset == END ? Optional.empty() : stop(listener));
  }

  private Optional<String> stop(ComparedListener listener) {
    var failure = "the handler failed at " + topic(listener) + "/";
    return log().stream()
        .filter(line -> line.startsWith(failure))
        .skip(STOP_FAILURE_COUNT - 1)
        .findFirst();
  }

  private long kafkaOffset(ComparedListener listener) throws Exception {
    var offsets =
        Servers.ADMIN.listConsumerGroupOffsets(topic(listener)).partitionsToOffsetAndMetadata();
    return offsets.get().values().stream().mapToLong(OffsetAndMetadata::offset).sum();
  }

  private long tenureOffset(ComparedListener listener) {
    var query = "SELECT coalesce(sum(next_offset), 0) FROM tenure_fence WHERE resource = ?";
    return OBSERVER.queryForObject(query, Long.class, fences.get(listener));
  }

  private String topic(ComparedListener listener) {
    return name + "_" + listener.id();
  }
}
