package tenure.spring.internal.container;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.config.MultiMethodKafkaListenerEndpoint;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.retrytopic.RetryTopicConfigurer;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.transaction.config.TransactionManagementConfigUtils;
import tenure.spring.TenureProperties;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.MethodChecks;
import tenure.spring.internal.kafka.ProducerParts;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.ListenerTransaction;
import tenure.spring.internal.transaction.NoDatabase;

/** A {@code @KafkaListener}, whose container the application's factory has built. */
final class KafkaMethod implements Listener {
  private static final String BATCH_LOSS =
      "Spring Kafka can commit the offsets of a batch that has rolled back, which loses records";

  private static final String ONE_COMMIT =
      "its transactions, statements and stored records commit together when it returns, and an"
          + " attempt that will be repeated is undone entirely; other threads do not see its rows"
          + " until then, and a Java lock ends before that, so lock rows, and start other work in a"
          + " @TransactionalEventListener";

  private final ConfigurableApplicationContext context;
  private final ListenerRegistry registry;
  private final MethodKafkaListenerEndpoint<?, ?> endpoint;

  /** Known once the listener has been described. */
  private volatile FencedTransaction.Separation separation = FencedTransaction.Separation.ALL;

  KafkaMethod(
      ConfigurableApplicationContext context,
      ListenerRegistry registry,
      MethodKafkaListenerEndpoint<?, ?> endpoint) {
    this.context = context;
    this.registry = registry;
    this.endpoint = endpoint;

    // The template need not be a bean.
    if (PrivateField.REPLY_TEMPLATE.exists()) {
      Producers.install(PrivateField.REPLY_TEMPLATE.get(endpoint));
    }
  }

  static String subjectOf(KafkaListenerEndpoint endpoint) {
    return "@KafkaListener " + nameOf(endpoint);
  }

  @Override
  public String subject() {
    return subjectOf(endpoint);
  }

  @Override
  public Endpoint.Description describe(ListenerContainer container, Findings findings) {
    var properties = context.getBean(TenureProperties.class);
    var group = Objects.requireNonNullElse(container.getGroupId(), "");
    var hasDatabase = !NoDatabase.isRequested(context, group);
    findings.refuseIf(
        hasDatabase && !properties.checks(),
        "it needs the proxy of its transaction manager; remove tenure.checks=false");
    findings.check(EndpointHooks::checkVersion);
    if (!properties.publishes().isEmpty()) {
      findings.check(ProducerParts::checkVersion);
    }

    ContainerChecks.check(container, context.getEnvironment(), findings);
    findings.refuseIf(
        container.getContainerProperties().getTopicPartitions() != null,
        "Tenure assigns the partitions; replace topicPartitions with topics");
    findings.refuseIf(container.getGroupId() == null, "it has no group; set groupId");
    findings.warnIf(
        container.getCommonErrorHandler() == null,
        "without an error handler, a failing record stops its partition, whereas Spring Kafka drops"
            + " it after ten attempts; throw Reject for an invalid record, which keeps it as a dead"
            + " letter"
            + (hasDatabase ? "" : " if TENURE_DEAD_LETTER_TOPIC is set"));
    findings.warnIf(
        hasDatabase
            && (container.takesBatches()
                ? container.batchInterceptor().isPresent()
                : container.recordInterceptor().isPresent()),
        "an attempt that is undone also rolls back its interceptor's writes and stored records,"
            + " even those of the method failure; record failures in a recoverer");

    // With Tenure's default, a new group would handle records that it skips under Spring Kafka.
    var consumerProperties = container.consumerProperties();
    consumerProperties.putIfAbsent(ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "latest");

    return new Endpoint.Description(
        Endpoint.Kind.KAFKA_LISTENER,
        nameOf(endpoint),
        group,
        topics(container.getContainerProperties()),
        container.getContainerProperties().isMissingTopicsFatal(),
        properties.publishes(),
        consumerProperties,
        container.getConcurrency(),
        findings
            .attempt(() -> checkMethods(container.takesBatches(), hasDatabase, findings))
            .orElse(ListenerTransaction.UNUSED));
  }

  @Override
  public FencedTransaction.Separation separation() {
    return separation;
  }

  @Override
  public List<String> retryTopics(ListenerContainer container) {
    return registry.retriesOf(container).stream()
        .flatMap(each -> each.description().topics().stream())
        .toList();
  }

  /** Returns what the listener's methods request of the transaction. */
  private ListenerTransaction checkMethods(
      boolean takesBatches, boolean hasDatabase, Findings findings) {
    var type = AopProxyUtils.ultimateTargetClass(endpoint.getBean());

    // Spring Kafka's default for a dead-letter topic only logs, and belongs to another listener.
    if (type.getEnclosingClass() == RetryTopicConfigurer.class) {
      return ListenerTransaction.UNUSED;
    }

    List<Method> methods =
        endpoint instanceof MultiMethodKafkaListenerEndpoint<?, ?> multi
            ? multi.getMethods()
            : List.of(endpoint.getMethod());
    if (!hasDatabase) {
      methods.forEach(method -> checkMethod(type, method, findings));
      return ListenerTransaction.UNUSED;
    }

    var requests = new ArrayList<ListenerTransaction>();
    for (var method : methods) {
      checkMethod(type, method, findings);
      if (!ListenerTransaction.isAnnotated(context, type, method)) {
        separation = FencedTransaction.Separation.INDEPENDENT;
        findings.warn(ONE_COMMIT);
        requests.add(ListenerTransaction.none(nameOf(endpoint)));
        continue;
      }

      findings
          .attempt(() -> transaction(type, method, takesBatches, findings))
          .ifPresent(requests::add);
    }
    return requests.stream().reduce(ListenerTransaction.UNUSED, ListenerTransaction::merge);
  }

  private ListenerTransaction transaction(
      Class<?> type, Method method, boolean takesBatches, Findings findings) {
    try {
      var transaction =
          ListenerTransaction.required(context, nameOf(endpoint), type, method, findings);
      checkProxy(method);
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

  private void checkProxy(Method method) {
    var isIntercepted =
        AopUtils.isAopProxy(endpoint.getBean())
            && !Modifier.isPrivate(method.getModifiers())
            && !Modifier.isFinal(method.getModifiers());
    if (!isIntercepted
        && !context.containsBean(TransactionManagementConfigUtils.TRANSACTION_ASPECT_BEAN_NAME)) {
      throw new IllegalArgumentException(
          "the @Transactional of "
              + method.getName()
              + " has no effect; it needs a bean, and a method that is neither private nor final");
    }
  }

  private static void checkMethod(Class<?> type, Method method, Findings findings) {
    MethodChecks.check(type, method, findings);
    findings.refuseIf(
        Arrays.stream(method.getParameterTypes()).anyMatch(Consumer.class::isAssignableFrom),
        "there is no Kafka consumer to pass; remove the parameter Consumer");
    if (MethodChecks.has(type, method, SendTo.class)) {
      findings.check(PrivateField.REPLY_TEMPLATE::check);
    }
  }

  private static List<String> topics(ContainerProperties properties) {
    var names = properties.getTopics();
    if (names != null) {
      return List.of(names);
    }

    var pattern = properties.getTopicPattern();
    return pattern == null ? List.of() : List.of(Endpoint.topicsOf(pattern.pattern()));
  }

  /** Returns a name that the application's developer knows, which a generated ID is not. */
  private static String nameOf(KafkaListenerEndpoint endpoint) {
    var id = String.valueOf(endpoint.getId());
    if (!id.startsWith("org.springframework.kafka.")
        || !(endpoint instanceof MethodKafkaListenerEndpoint<?, ?> method)) {
      return id;
    }

    var type = AopProxyUtils.ultimateTargetClass(method.getBean()).getSimpleName();
    return method.getMethod() == null ? type : type + "." + method.getMethod().getName();
  }
}
