package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.mapping;
import static org.assertj.core.api.Assertions.assertThat;

import io.micrometer.core.instrument.MeterRegistry;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.kafka.annotation.KafkaListenerAnnotationBeanPostProcessor.AnnotationEnhancer;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.support.KafkaHeaders;
import tenure.spring.internal.container.ListenerContainer;

/** The same {@code @KafkaListener} classes leave the same tables and topics on both containers. */
class SpringKafkaTest extends World {
  /** Gives each listener the topic of its ID. */
  static class Subscriptions {
    @Bean
    static AnnotationEnhancer subscriptions(Environment environment) {
      var name = environment.getProperty("test.name");
      var isTenure = environment.containsProperty("tenure.listener-groups");
      return (attributes, element) -> {
        var own = name + "_" + attributes.get("id");
        if (attributes.get("topicPattern").equals("")) {
          attributes.put("topics", new String[] {own});
        }
        // In one group of Kafka, each joining consumer would interrupt the retries of the others.
        attributes.put("groupId", isTenure ? name : own);
        return attributes;
      };
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void tablesAndTopicsAreTheSameWithAndWithoutTheProperty(boolean isTenure) throws Exception {
    OBSERVER.execute(
        "DROP TABLE IF EXISTS claim; CREATE TABLE claim (id text UNIQUE INITIALLY DEFERRED)");
    var topics =
        Stream.concat(KafkaCases.NOTES.keySet().stream(), KafkaCases.TOPICS.keySet().stream());
    for (var topic : topics.toList()) {
      Servers.createTopic(name + "_" + topic, 1);
    }
    for (var listener : KafkaCases.NOTES.keySet()) {
      for (int value = 0; value < 4; value++) {
        Servers.PRODUCER.send(new ProducerRecord<>(name + "_" + listener, "key", "" + value));
      }
    }
    Servers.PRODUCER.flush();

    String[] properties = {
      "tenure.listener-groups=" + name, "tenure.publishes=" + name + "_output"
    };
    var context =
        refresh(
            child(Subscriptions.class, KafkaCases.class), isTenure ? properties : new String[0]);
    assertThat(context.getBean(KafkaListenerEndpointRegistry.class).getListenerContainers())
        .allMatch(container -> container instanceof ListenerContainer == isTenure);

    await(SpringKafkaTest::notesByListener, new TreeMap<>(KafkaCases.NOTES));
    KafkaCases.TOPICS.forEach(
        (topic, values) -> await(() -> String.join(", ", published(name + "_" + topic)), values));

    var dead = Servers.read(name + "_dead").get(0).headers();
    assertThat(new String(dead.lastHeader(KafkaHeaders.DLT_EXCEPTION_CAUSE_FQCN).value(), UTF_8))
        .isEqualTo(IllegalStateException.class.getName());
    assertThat(new String(dead.lastHeader(KafkaHeaders.DLT_ORIGINAL_CONSUMER_GROUP).value(), UTF_8))
        .startsWith(name);

    if (isTenure) {
      for (var listener : List.of("plain", "deduplicated", "replied")) {
        var calls = SHARED.getBean(MeterRegistry.class).get("tenure.listener");
        await(() -> calls.tag("tenure.listener.id", listener).timer().count(), 4L);
      }
      assertThat(
              OBSERVER.queryForList(
                  "SELECT topic FROM tenure_outbox_topic WHERE group_name = ?", String.class, name))
          .containsExactlyInAnyOrderElementsOf(
              KafkaCases.TOPICS.keySet().stream().map(topic -> name + "_" + topic).toList());
      assertThat(log()).noneMatch(line -> line.contains("not in tenure.publishes"));
      assertThat(log())
          .filteredOn(line -> line.contains("its group restarts"))
          .allMatch(line -> line.contains("_parked"));
    }
  }

  private static Map<String, String> notesByListener() {
    return notes().stream()
        .map(note -> note.split(" ", 2))
        .collect(
            groupingBy(parts -> parts[0], TreeMap::new, mapping(parts -> parts[1], joining(", "))));
  }
}
