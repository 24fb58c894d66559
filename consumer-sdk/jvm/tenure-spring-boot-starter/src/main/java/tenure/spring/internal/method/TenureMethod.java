package tenure.spring.internal.method;

import java.io.IOException;
import java.io.StringReader;
import java.io.UncheckedIOException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import tenure.spring.TenureListener;
import tenure.spring.internal.container.Input;
import tenure.spring.internal.container.Listener;
import tenure.spring.internal.container.ListenerContainer;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Endpoint.Description;
import tenure.spring.internal.group.MethodChecks;
import tenure.spring.internal.method.ListenerScanner.Found;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.Rejections;
import tenure.spring.internal.support.Tracing;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.ListenerTransaction;
import tenure.spring.internal.transaction.NoDatabase;

/** A {@link TenureListener} whose attributes have been resolved and checked. */
public final class TenureMethod implements Listener {

  private static final String DEFAULT_FACTORY = "kafkaListenerContainerFactory";

  private final Description description;
  private final ContainerSettings settings;
  private final Optional<Boolean> autoStartup;
  private final boolean takesBatches;
  private final Rejections rejections;
  private final Tracing tracing;
  private final MethodAdapter method;
  private final @Nullable MethodAdapter step;

  /** Returns the listener's container, unless a refusal leaves nothing to build it from. */
  public static Optional<ListenerContainer> container(
      ConfigurableApplicationContext context, Found found, Findings all) {
    var findings = all.about("@TenureListener " + nameOf(found));
    return findings.attempt(
        () -> new TenureMethod(context, found, findings).build(context, findings));
  }

  private TenureMethod(ConfigurableApplicationContext context, Found found, Findings findings) {
    var annotation = found.annotation();
    var bean = context.getBean(found.beanName());
    var expressions = new Expressions(context.getBeanFactory(), bean);
    var id = expressions.value(annotation.id(), String.class);
    var name = id.orElse(nameOf(found));
    checkMethod(found, findings);

    var topics = topics(expressions, annotation);
    settings = new ContainerSettings(factory(context, expressions, annotation), topics);
    var consumerProperties = settings.consumerProperties();
    consumerProperties.putAll(overrides(expressions, annotation));

    var group =
        expressions
            .value(annotation.groupId(), String.class)
            .or(() -> id.filter(any -> annotation.idIsGroup()))
            .or(() -> Optional.ofNullable(consumerProperties.get("group.id")).map(Object::toString))
            .orElseThrow(
                () ->
                    new IllegalArgumentException(
                        "it has no group; set groupId, or group.id in its consumer factory"
                            + " (spring.kafka.consumer.group-id applies only to Spring Boot's own"
                            + " factory)"));
    description =
        new Description(
            Endpoint.Kind.TENURE_LISTENER,
            name,
            group,
            topics,
            settings.requiresTopics(),
            expressions.names(annotation.publishes()),
            consumerProperties,
            expressions
                .value(annotation.concurrency(), Integer.class)
                .orElse(settings.concurrency()),
            findings
                .attempt(
                    () ->
                        NoDatabase.isRequested(context, group)
                            ? ListenerTransaction.UNUSED
                            : ListenerTransaction.of(
                                context, name, found.type(), found.method(), findings))
                .orElse(ListenerTransaction.UNUSED));
    autoStartup = expressions.value(annotation.autoStartup(), Boolean.class);

    var batch =
        expressions
            .value(annotation.batch(), Boolean.class)
            .or(() -> Optional.of(true).filter(any -> settings.takesBatches()));
    takesBatches = batch.orElseGet(() -> Signature.impliesBatches(found.type(), found.method()));
    var signature = new Signature(found.type(), found.method(), takesBatches);
    var before = stepMethod(found, findings).map(each -> new Signature(found.type(), each, false));
    signature.checkStep(before.orElse(null));

    var filter =
        expressions
            .bean(annotation.filter(), RecordFilterStrategy.class)
            .<RecordFilterStrategy<?, ?>>map(each -> each)
            .or(settings::filter);
    rejections = new Rejections(List.of(annotation.rejectOn()));
    var adapters =
        new MethodAdapter.Factory(
            context,
            bean,
            filter.orElse(null),
            settings.converter().orElse(null),
            signature.payload().or(() -> before.flatMap(Signature::payload)).orElse(null),
            rejections);
    method = adapters.create(signature);
    step = before.map(adapters::create).orElse(null);

    tracing = Tracing.of(context);
  }

  @Override
  public String subject() {
    return "@TenureListener " + description.name();
  }

  @Override
  public Description describe(ListenerContainer container, Findings findings) {
    return description;
  }

  @Override
  public FencedTransaction.Separation separation() {
    return description.transaction().isDeclared()
        ? FencedTransaction.Separation.NONE
        : FencedTransaction.Separation.JOINING;
  }

  @Override
  public Optional<Listener.Step> step() {
    return step == null ? Optional.empty() : Optional.of(this::prepare);
  }

  @Override
  public Optional<Exception> verdict(Exception error) {
    return Optional.of(rejections.decide(Rejections.unwrap(error)));
  }

  @Override
  public Exception undecodable(RuntimeException error) {
    return rejections.decideOrAdvise(error);
  }

  private ListenerContainer build(ConfigurableApplicationContext context, Findings findings) {
    BatchMessageListener<Object, Object> batches =
        records -> method.invoke(records, this::complete);
    MessageListener<Object, Object> single = record -> batches.onMessage(List.of(record));

    var container = settings.container(context, this, findings);
    container.setupMessageListener(takesBatches ? batches : single);
    autoStartup.ifPresent(container::setAutoStartup);
    return container;
  }

  private Input prepare(Input input) throws Exception {
    KafkaUtils.setConsumerGroupId(description.group());
    try {
      return input.with(runStep(input, true));
    } catch (Exception error) {
      throw rejections.decide(Rejections.unwrap(error));
    } finally {
      KafkaUtils.clearConsumerGroupId();
    }
  }

  private @Nullable Object runStep(Input input, boolean isFiltered) throws Exception {
    var before = Objects.requireNonNull(step);
    if (isFiltered && before.discards(input.record())) {
      return Input.Unprepared.FILTERED;
    }
    return tracing.receive(
        description.name() + " before",
        description.group(),
        List.of(input.record()),
        () -> before.invokeUnfiltered(input));
  }

  /** Ahead of the transaction, a filter may discard a record that it accepts in its turn. */
  private Input complete(Input accepted) throws Exception {
    return Input.Unprepared.FILTERED.equals(accepted.prepared())
        ? accepted.with(runStep(accepted, false))
        : accepted;
  }

  private static String nameOf(Found found) {
    return ClassUtils.getUserClass(found.type()).getSimpleName() + "." + found.method().getName();
  }

  private static void checkMethod(Found found, Findings findings) {
    var type = found.type();
    var method = found.method();
    findings.refuseIf(
        MethodChecks.has(type, method, KafkaListener.class),
        "it cannot have @KafkaListener; remove it");
    findings.refuseIf(
        MethodChecks.has(type, method, RetryableTopic.class),
        "it cannot have @RetryableTopic; throw RetryAfter instead");
    findings.refuseIf(
        MethodChecks.has(type, method, SendTo.class),
        "it cannot have @SendTo; publish with TenureTemplate instead");
    MethodChecks.check(type, method, findings);
  }

  private static AbstractKafkaListenerContainerFactory<?, ?, ?> factory(
      ConfigurableApplicationContext context, Expressions expressions, TenureListener annotation) {
    if (annotation.containerFactory().isEmpty() && !context.containsBean(DEFAULT_FACTORY)) {
      throw new IllegalArgumentException(
          "Spring Boot has not configured Kafka; add the dependency spring-boot-starter-kafka");
    }

    var factory =
        expressions
            .bean(annotation.containerFactory(), Object.class)
            .orElseGet(() -> context.getBean(DEFAULT_FACTORY));
    if (!(factory instanceof AbstractKafkaListenerContainerFactory<?, ?, ?> supported)) {
      throw new IllegalArgumentException(
          "its containerFactory must be a ConcurrentKafkaListenerContainerFactory");
    }

    return supported;
  }

  private static Map<String, Object> overrides(Expressions expressions, TenureListener annotation) {
    var properties = new Properties();
    for (var attribute : annotation.properties()) {
      try {
        properties.load(new StringReader(expressions.value(attribute, String.class).orElse("")));
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }

    var overrides = new HashMap<String, Object>();
    properties.forEach((name, value) -> overrides.put(name.toString(), value));
    return overrides;
  }

  private static List<String> topics(Expressions expressions, TenureListener annotation) {
    var topics = new ArrayList<>(expressions.names(annotation.topics()));
    var pattern = expressions.value(annotation.topicPattern(), String.class);
    if (topics.isEmpty() == pattern.isEmpty()) {
      throw new IllegalArgumentException("set either topics or topicPattern");
    }

    pattern.ifPresent(each -> topics.add(Endpoint.topicsOf(each)));
    return topics;
  }

  private static Optional<Method> stepMethod(Found found, Findings findings) {
    var name = found.annotation().before();
    if (name.isEmpty()) {
      return Optional.empty();
    }

    var methods =
        Arrays.stream(
                ReflectionUtils.getUniqueDeclaredMethods(
                    found.type(), ReflectionUtils.USER_DECLARED_METHODS))
            .filter(method -> method.getName().equals(name))
            .toList();
    if (methods.size() != 1) {
      throw new IllegalArgumentException(
          "before must name one method of the bean, but " + methods.size() + " are named " + name);
    }

    MethodChecks.checkSynchronous(methods.get(0), findings);
    return Optional.of(methods.get(0));
  }
}
