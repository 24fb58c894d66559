package tenure.spring.internal.container;

import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import tenure.spring.internal.support.Findings;

/** Checks the container of a {@code @KafkaListener}. */
final class ContainerChecks {

  private ContainerChecks() {}

  static void check(ListenerContainer container, Findings findings) {
    var properties = container.getContainerProperties();

    findings.refuseIf(
        properties.getTopicPartitions() != null,
        "Tenure assigns the partitions; replace topicPartitions with topics");
    findings.refuseIf(container.getGroupId() == null, "it has no group; set groupId");
    findings.refuseIf(
        hasTransactionManager(properties),
        "its container has a transaction manager; remove that and"
            + " spring.kafka.producer.transaction-id-prefix, and name the topics that it sends to"
            + " in tenure.publishes");
    findings.refuseIf(
        properties.isAsyncAcks(),
        "the offset commits when it returns; remove asyncAcks, and finish the work before that");
    findings.refuseIf(
        hasRebalanceListener(properties),
        "Tenure does not call a ConsumerRebalanceListener; remove it");
    findings.refuseIf(
        properties.getIdleEventInterval() != null
            || properties.getIdlePartitionEventInterval() != null,
        "Tenure publishes no idle events; remove idleEventInterval and idlePartitionEventInterval");
    findings.refuseIf(
        Boolean.TRUE.equals(properties.getSubBatchPerPartition()),
        "a batch may span partitions; remove subBatchPerPartition");

    findings.warnIf(
        properties.getIdleBetweenPolls() > 0,
        "idleBetweenPolls does not apply, because Tenure does not poll");
  }

  @SuppressWarnings({"deprecation", "removal"}) // Applications still set it.
  private static boolean hasTransactionManager(ContainerProperties properties) {
    return properties.getKafkaAwareTransactionManager() != null
        || properties.getTransactionManager() != null;
  }

  /** Spring Kafka's default only logs. */
  private static boolean hasRebalanceListener(ContainerProperties properties) {
    var listener = properties.getConsumerRebalanceListener();
    return listener != null
        && listener.getClass().getEnclosingClass() != AbstractMessageListenerContainer.class;
  }
}
