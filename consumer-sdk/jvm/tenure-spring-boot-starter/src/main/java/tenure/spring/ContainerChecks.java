package tenure.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.List;
import org.apache.kafka.clients.consumer.Consumer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.config.MultiMethodKafkaListenerEndpoint;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.retrytopic.RetryTopicConfigurer;
import org.springframework.transaction.config.TransactionManagementConfigUtils;

/**
 * Refuses a {@code @KafkaListener} that would mean something else under Tenure. Its methods throw
 * {@link IllegalArgumentException} with the reason.
 */
final class ContainerChecks {
  private static final Logger LOG = LoggerFactory.getLogger(ContainerChecks.class);

  private static final String BATCH_LOSS =
      "Spring Kafka can commit the offsets of a batch that has rolled back, which loses records";

  private ContainerChecks() {}

  static void check(
      ConfigurableApplicationContext context, String name, ListenerContainer container) {
    var properties = container.getContainerProperties();
    refuseIf(
        !context.getBean(TenureProperties.class).checks(),
        "it needs the proxy of its transaction manager; remove tenure.checks=false");
    refuseIf(
        properties.getTopicPartitions() != null,
        "Tenure assigns the partitions; replace topicPartitions with topics");
    refuseIf(container.getGroupId() == null, "it has no group; set groupId");
    refuseIf(
        hasTransactionManager(properties),
        "its container has a transaction manager; remove that and"
            + " spring.kafka.producer.transaction-id-prefix, and name the topics that it sends to"
            + " in tenure.publishes");
    refuseIf(
        properties.isAsyncAcks(),
        "the offset commits when it returns; remove asyncAcks, and finish the work before that");
    refuseIf(
        hasRebalanceListener(properties),
        "Tenure does not call a ConsumerRebalanceListener; remove it");
    refuseIf(
        properties.getIdleEventInterval() != null
            || properties.getIdlePartitionEventInterval() != null,
        "Tenure publishes no idle events; remove idleEventInterval and idlePartitionEventInterval");
    refuseIf(
        Boolean.TRUE.equals(properties.getSubBatchPerPartition()),
        "a batch may span partitions; remove subBatchPerPartition");

    if (properties.getIdleBetweenPolls() > 0) {
      LOG.warn("idleBetweenPolls does not apply to {}, because Tenure does not poll", name);
    }
    Producers.checkVersion();
  }

  /** Checks the listener's methods, and returns what they request of the transaction. */
  static ListenerTransaction transaction(
      ConfigurableApplicationContext context,
      String name,
      MethodKafkaListenerEndpoint<?, ?> endpoint,
      ListenerNames.Entry listener,
      boolean takesBatches) {
    var bean = endpoint.getBean();
    var type = AopProxyUtils.ultimateTargetClass(bean);

    // Spring Kafka's default for a dead-letter topic only logs, and belongs to another listener.
    if (type.getEnclosingClass() == RetryTopicConfigurer.class) {
      return ListenerTransaction.UNUSED;
    }

    List<Method> methods =
        endpoint instanceof MultiMethodKafkaListenerEndpoint<?, ?> multi
            ? multi.getMethods()
            : List.of(endpoint.getMethod());
    var names = context.getBean(TenureProperties.class).transactionalListeners();
    var isNamed = names.stream().anyMatch(listener::hasName);

    var merged = ListenerTransaction.UNUSED;
    for (var method : methods) {
      checkMethod(type, method);
      if (!isNamed && !ListenerTransaction.isAnnotated(context, type, method)) {
        throw new IllegalArgumentException(missingTransaction(method, listener, takesBatches));
      }
      merged = merged.merge(methodTransaction(context, name, bean, method, takesBatches));
    }
    return merged;
  }

  private static ListenerTransaction methodTransaction(
      ConfigurableApplicationContext context,
      String name,
      Object bean,
      Method method,
      boolean takesBatches) {
    try {
      var type = AopProxyUtils.ultimateTargetClass(bean);
      var transaction = ListenerTransaction.required(context, name, type, method);
      if (transaction.isDeclared()) {
        checkProxy(context, bean, method);
      }
      return transaction;
    } catch (IllegalArgumentException refusal) {
      if (!takesBatches) {
        throw refusal;
      }

      // Each remedy, such as removing noRollbackFor, would make Spring Kafka roll back more.
      throw new IllegalArgumentException(
          refusal.getMessage()
              + "; change its @Transactional only in a release that runs on Tenure, because "
              + BATCH_LOSS,
          refusal);
    }
  }

  private static String missingTransaction(
      Method method, ListenerNames.Entry listener, boolean takesBatches) {
    var annotation =
        takesBatches
            ? "do not annotate it, because " + BATCH_LOSS
            : "alternatively, add that annotation";
    return "all that "
        + method.getName()
        + " writes would commit together, when it returns, but it is not @Transactional; in one"
        + " transaction, other threads do not see its rows, a Java lock is released before the"
        + " commit, an exception undoes all its writes, and REQUIRES_NEW or a caught failure of a"
        + " statement or a transactional method fails the call; if it tolerates that, add "
        + listener.method()
        + " to tenure.transactional-listeners, and test it with tenure.service.local=true; "
        + annotation;
  }

  private static void checkMethod(Class<?> type, Method method) {
    MethodChecks.check(type, method);
    refuseIf(
        Arrays.stream(method.getParameterTypes()).anyMatch(Consumer.class::isAssignableFrom),
        "there is no Kafka consumer to pass; remove the parameter Consumer");
  }

  private static void checkProxy(
      ConfigurableApplicationContext context, Object bean, Method method) {
    var isIntercepted =
        AopUtils.isAopProxy(bean)
            && !Modifier.isPrivate(method.getModifiers())
            && !Modifier.isFinal(method.getModifiers());
    refuseIf(
        !isIntercepted
            && !context.containsBean(TransactionManagementConfigUtils.TRANSACTION_ASPECT_BEAN_NAME),
        "the @Transactional of "
            + method.getName()
            + " has no effect; it needs a bean, and a method that is neither private nor final");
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

  private static void refuseIf(boolean isRefused, String reason) {
    if (isRefused) {
      throw new IllegalArgumentException(reason);
    }
  }
}
