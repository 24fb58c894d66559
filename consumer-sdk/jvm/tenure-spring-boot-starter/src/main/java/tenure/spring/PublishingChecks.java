package tenure.spring;

import java.util.Set;
import org.apache.kafka.clients.producer.Producer;
import org.springframework.context.ConfigurableApplicationContext;
import tenure.spring.internal.container.Producers;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Group;
import tenure.spring.internal.kafka.KafkaClient;
import tenure.spring.internal.kafka.ProducerSettings;
import tenure.spring.internal.kafka.Serializers;
import tenure.spring.internal.support.Beans;
import tenure.spring.internal.support.Findings;

/** Compares the application's producers with the relay of a group, which sends in their place. */
final class PublishingChecks {
  private final ConfigurableApplicationContext context;
  private final Group group;
  private final Findings findings;
  private final Set<String> brokers;

  PublishingChecks(ConfigurableApplicationContext context, Group group, Findings findings) {
    this.context = context;
    this.group = group;
    this.findings = findings;
    brokers = KafkaClient.brokers(group.clientProperties);
  }

  void run() {
    if (group.publishes.isEmpty() && group.recoveryTopics().isEmpty()) {
      return;
    }

    findings.warn(
        "a stored record must fit its topic before compression; set the topic's max.message.bytes"
            + " above the largest uncompressed record");
    findings.warn(
        "stored records are sent in Kafka transactions; give their readers"
            + " isolation.level=read_committed");
    if (isDeclaredBy(Endpoint.Kind.TENURE_LISTENER)) {
      checkTenureTemplate();
    }
    if (isDeclaredBy(Endpoint.Kind.KAFKA_LISTENER)) {
      checkProducerBeans();
    }

    ProducerSettings.ofBeans(context).forEach(this::checkSettings);
    var codecs = ProducerSettings.codecs(context, brokers);
    findings.warnIf(
        codecs.size() > 1,
        "the producers compress with "
            + codecs
            + ", and the first applies to all stored records; set compression.type on a topic that"
            + " needs another");
  }

  private boolean isDeclaredBy(Endpoint.Kind kind) {
    return group.endpoints.stream()
        .map(Endpoint::description)
        .anyMatch(each -> each.kind() == kind && !each.publishes().isEmpty());
  }

  private void checkTenureTemplate() {
    var producer = Serializers.factory(context).getConfigurationProperties();
    findings.refuseIf(
        !KafkaClient.brokers(producer).equals(brokers),
        "it can publish only to the brokers that it reads from; give the producer and the consumer"
            + " the same bootstrap-servers");
  }

  private void checkProducerBeans() {
    Beans.existing(context, Producer.class)
        .forEach(
            (name, bean) ->
                findings
                    .about("bean " + name)
                    .warnIf(
                        !Producers.isWrapped(bean),
                        "its sends may bypass the outbox, and repeat with each retry; use a plain"
                            + " KafkaProducer bean or a KafkaTemplate"));
  }

  /** Refuses nothing, because only a send shows whether a listener uses the producer. */
  private void checkSettings(String name, ProducerSettings producer) {
    var ofBean = findings.about("bean " + name);
    var result = context.isTypeMatch(name, Producer.class) ? "goes directly" : "fails the attempt";
    producer
        .obstacle(brokers)
        .ifPresent(
            reason ->
                ofBean.warn(
                    "if a @KafkaListener uses it for a declared topic, the send "
                        + result
                        + ", because "
                        + reason));

    if (KafkaClient.brokers(producer.properties()).equals(brokers)) {
      producer.check(group.endpoints.get(0).description().consumerProperties(), ofBean);
    }
  }
}
