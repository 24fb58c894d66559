package tenure.spring;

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
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import tenure.Message;
import tenure.RawRecord;
import tenure.Service;
import tenure.Topic;
import tenure.spring.ListenerScanner.Found;
import tenure.spring.MethodAdapter.Input;

/** A {@link TenureListener} whose attributes have been resolved and checked. */
final class Listener implements Endpoint {
  private static final Logger LOG = LoggerFactory.getLogger(Listener.class);

  private static final String DEFAULT_FACTORY = "kafkaListenerContainerFactory";

  private final Description description;
  private final boolean isAutoStartup;
  private final boolean takesBatches;
  private final Deserializers deserializers;
  private final Rejections rejections;
  private final Tracing tracing;
  private final MethodAdapter method;
  private final @Nullable MethodAdapter step;
  private volatile boolean isEnabled;

  /** Stands for the result of a {@code before} step that a filter has prevented. */
  private enum Unprepared {
    FILTERED
  }

  /** Throws {@link IllegalArgumentException} for anything that Tenure cannot honor. */
  Listener(ConfigurableApplicationContext context, Found found) {
    var annotation = found.annotation();
    var bean = context.getBean(found.beanName());
    var expressions = new Expressions(context.getBeanFactory(), bean);
    var id = expressions.value(annotation.id(), String.class);
    var name = id.orElse(describe(found));
    checkMethod(found);

    var container = container(context, expressions, annotation);
    container
        .ignored()
        .forEach(
            (setting, instead) ->
                LOG.warn("{} ignores the {} of its container factory: {}", name, setting, instead));
    var consumerProperties = container.consumerProperties();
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
            name,
            group,
            topics(expressions, annotation),
            expressions.names(annotation.publishes()),
            consumerProperties,
            expressions
                .value(annotation.concurrency(), Integer.class)
                .orElse(container.concurrency()),
            ListenerTransaction.of(context, name, found.type(), found.method()));
    isAutoStartup =
        expressions
            .value(annotation.autoStartup(), Boolean.class)
            .orElse(container.isAutoStartup());

    var batch =
        expressions
            .value(annotation.batch(), Boolean.class)
            .or(() -> Optional.of(true).filter(any -> container.takesBatches()));
    takesBatches = batch.orElseGet(() -> Signature.impliesBatches(found.type(), found.method()));
    var signature = new Signature(found.type(), found.method(), takesBatches);
    var before = step(found).map(each -> new Signature(found.type(), each, false));
    signature.checkStep(before.orElse(null));

    var filter =
        expressions
            .bean(annotation.filter(), RecordFilterStrategy.class)
            .<RecordFilterStrategy<?, ?>>map(each -> each)
            .or(container::filter);
    rejections = new Rejections(List.of(annotation.rejectOn()));
    var adapters =
        new MethodAdapter.Factory(
            context,
            bean,
            filter.orElse(null),
            container.converter().orElse(null),
            signature.payload().or(() -> before.flatMap(Signature::payload)).orElse(null),
            rejections);
    method = adapters.create(signature);
    step = before.map(adapters::create).orElse(null);
    deserializers = new Deserializers(container.consumerFactory(), consumerProperties, false);
    tracing = Tracing.of(context);
  }

  static String describe(Found found) {
    return ClassUtils.getUserClass(found.type()).getSimpleName() + "." + found.method().getName();
  }

  @Override
  public Description description() {
    return description;
  }

  @Override
  public boolean startsAutomatically() {
    return isAutoStartup;
  }

  @Override
  public boolean isEnabled() {
    return isEnabled;
  }

  @Override
  public void setEnabled(boolean isEnabled) {
    this.isEnabled = isEnabled;
  }

  @Override
  public void addTo(Outputs outputs) {
    for (var name : description.topics()) {
      var topic = description.transaction().limit(Topic.of(name, this::decode));
      if (step == null) {
        add(outputs.service(), topic, message -> new Input(message, message.value(), null));
      } else {
        add(
            outputs.service(),
            topic.before(message -> prepare(new Input(message, message.value(), null))),
            message ->
                new Input(message, message.value().value(), message.value().result().prepared()));
      }
    }
  }

  private <T> void add(Service service, Topic<T> topic, Function<Message<T>, Input> input) {
    if (takesBatches) {
      service.onBatch(topic, (messages, tx) -> handle(messages.stream().map(input).toList()));
    } else {
      // Records that shared a transaction would share its persistence context and its events.
      service.on(
          topic.shareTransactions(false), (message, tx) -> handle(List.of(input.apply(message))));
    }
  }

  private ConsumerRecord<Object, Object> decode(RawRecord raw) throws Exception {
    try {
      return deserializers.decode(raw);
    } catch (RuntimeException error) {
      throw rejections.decideOrAdvise(error);
    }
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
      return Unprepared.FILTERED;
    }
    return tracing.receive(
        description.name() + " before",
        description.group(),
        List.of(input.record()),
        () -> before.invokeUnfiltered(input));
  }

  private void handle(List<Input> inputs) throws Exception {
    var transaction = FencedTransaction.required();
    if (!description.transaction().isDeclared()) {
      transaction.separate(FencedTransaction.Separation.JOINING);
    }

    OtherConnections.enter(description.name());
    KafkaUtils.setConsumerGroupId(description.group());
    try {
      tracing.receive(
          description.name(),
          description.group(),
          inputs.stream().map(Input::record).toList(),
          () -> {
            method.invoke(inputs, this::complete);
            transaction.flush();
            return null;
          });
    } catch (Exception error) {
      // A refusal is never the record's fault, even if the listener rejects the record for it.
      transaction.checkFailure();
      throw rejections.decide(Rejections.unwrap(error));
    } finally {
      KafkaUtils.clearConsumerGroupId();
    }
  }

  /** Ahead of the transaction, a filter may discard a record that it accepts in its turn. */
  private Input complete(Input accepted) throws Exception {
    return Unprepared.FILTERED.equals(accepted.prepared())
        ? accepted.with(runStep(accepted, false))
        : accepted;
  }

  private static void checkMethod(Found found) {
    var type = found.type();
    var method = found.method();
    MethodChecks.refuse(type, method, KafkaListener.class, "remove it");
    MethodChecks.refuse(type, method, RetryableTopic.class, "throw RetryAfter instead");
    MethodChecks.refuse(type, method, SendTo.class, "publish with TenureTemplate instead");
    MethodChecks.check(type, method);
  }

  private static ContainerSettings container(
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

    var container = new ContainerSettings(supported);
    if (!container.refusals().isEmpty()) {
      throw new IllegalArgumentException(
          "Tenure cannot call the "
              + String.join(" or the ", container.refusals())
              + " of its container factory; move that code to an aspect that is ordered before"
              + " @Transactional, and use a containerFactory without it");
    }
    return container;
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

  private static Optional<Method> step(Found found) {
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

    MethodChecks.checkSynchronous(methods.get(0));
    return Optional.of(methods.get(0));
  }
}
