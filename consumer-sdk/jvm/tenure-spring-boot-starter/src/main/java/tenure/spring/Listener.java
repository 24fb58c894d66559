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
import java.util.Optional;
import java.util.Properties;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import tenure.Service;
import tenure.Topic;
import tenure.spring.ListenerScanner.Found;

/** An annotated method whose attributes have been resolved and checked. */
final class Listener {
  private static final Logger LOG = LoggerFactory.getLogger(Listener.class);

  private static final String DEFAULT_FACTORY = "kafkaListenerContainerFactory";

  final String name;
  final String group;

  /** Names, or one pattern in Tenure's notation. */
  final List<String> topics;

  final List<String> publishes;
  final Map<String, Object> consumerProperties;
  final int concurrency;
  final boolean isAutoStartup;
  final ListenerTransaction transaction;

  private final boolean takesBatches;
  private final RecordDecoder decoder;
  private final ListenerCalls calls;

  /** Throws {@link IllegalArgumentException} for anything that Tenure cannot honor. */
  Listener(ConfigurableApplicationContext context, Found found) {
    var annotation = found.annotation();
    var bean = context.getBean(found.beanName());
    var expressions = new Expressions(context.getBeanFactory(), bean);
    var id = expressions.value(annotation.id(), String.class);
    name = id.orElse(describe(found));
    checkMethod(found);

    var container = container(context, expressions, annotation);
    container
        .ignored()
        .forEach(
            (setting, instead) ->
                LOG.warn("{} ignores the {} of its container factory: {}", name, setting, instead));
    consumerProperties = container.consumerProperties();
    consumerProperties.putAll(overrides(expressions, annotation));

    group =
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
    topics = topics(expressions, annotation);
    publishes = expressions.names(annotation.publishes());
    concurrency =
        expressions.value(annotation.concurrency(), Integer.class).orElse(container.concurrency());
    isAutoStartup =
        expressions
            .value(annotation.autoStartup(), Boolean.class)
            .orElse(container.isAutoStartup());
    transaction = ListenerTransaction.of(context, name, found);

    var batch =
        expressions
            .value(annotation.batch(), Boolean.class)
            .or(() -> Optional.of(true).filter(any -> container.takesBatches()));
    takesBatches = batch.orElseGet(() -> BeanMethod.impliesBatches(found.type(), found.method()));
    var method = new BeanMethod(context, bean, found.type(), found.method(), takesBatches);
    var step = step(found).map(each -> new BeanMethod(context, bean, found.type(), each, false));
    method.checkStep(step.orElse(null));

    var filter =
        expressions
            .bean(annotation.filter(), RecordFilterStrategy.class)
            .<RecordFilterStrategy<?, ?>>map(each -> each)
            .or(container::filter);
    var rejections = new Rejections(List.of(annotation.rejectOn()));
    decoder =
        new RecordDecoder(
            group,
            new Deserializers(container.consumerFactory(), consumerProperties),
            filter.orElse(null),
            container.converter().orElse(null),
            new Payloads(
                context, method.payload().or(() -> step.flatMap(BeanMethod::payload)).orElse(null)),
            rejections);
    calls =
        new ListenerCalls(name, group, method, step.orElse(null), rejections, Tracing.of(context));
  }

  static String describe(Found found) {
    return ClassUtils.getUserClass(found.type()).getSimpleName() + "." + found.method().getName();
  }

  void addTo(Service service) {
    for (var topic : topics) {
      calls.add(service, Topic.of(topic, decoder), takesBatches);
    }
  }

  private static void checkMethod(Found found) {
    var method = found.method();
    var refused =
        Map.of(
            KafkaListener.class, "remove it",
            RetryableTopic.class, "throw RetryAfter instead",
            SendTo.class, "publish with TenureTemplate instead",
            Async.class, "its writes would not be fenced, so remove it");
    refused.forEach(
        (annotation, fix) -> {
          if (AnnotatedElementUtils.hasAnnotation(method, annotation)
              || AnnotatedElementUtils.hasAnnotation(found.type(), annotation)) {
            throw new IllegalArgumentException(
                "it cannot have @" + annotation.getSimpleName() + "; " + fix);
          }
        });

    if (ConsumerSeekAware.class.isAssignableFrom(found.type())) {
      throw new IllegalArgumentException(
          "Tenure does not call ConsumerSeekAware; remove it, and set the start of a new group with"
              + " spring.kafka.consumer.auto-offset-reset, or move a group with `tenure offsets"
              + " reset`");
    }
    checkSynchronous(method);
  }

  private static void checkSynchronous(Method method) {
    var result = method.getReturnType();
    if (Future.class.isAssignableFrom(result)
        || CompletionStage.class.isAssignableFrom(result)
        || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null
        || KotlinDetector.isSuspendingFunction(method)) {
      throw new IllegalArgumentException(
          method.getName() + " is asynchronous; finish the work before the method returns");
    }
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

    // Kafka matches the whole name, and Tenure its beginning.
    pattern.ifPresent(each -> topics.add("^(?:" + each + ")$"));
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

    checkSynchronous(methods.get(0));
    return Optional.of(methods.get(0));
  }
}
