package tenure.spring.internal.support;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.internals.ProducerInterceptors;
import org.jspecify.annotations.Nullable;
import org.springframework.core.task.TaskDecorator;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.config.AbstractKafkaListenerEndpoint;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.BackOffHandler;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.FailedBatchProcessor;
import org.springframework.kafka.listener.FailedRecordProcessor;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.kafka.listener.RecoveryStrategy;
import org.springframework.messaging.handler.annotation.support.MessageHandlerMethodFactory;
import org.springframework.messaging.handler.invocation.HandlerMethodArgumentResolver;
import org.springframework.messaging.handler.invocation.InvocableHandlerMethod;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Every field of another library that the starter uses without an accessor.
 *
 * <p>A feature reads or {@linkplain #check checks} its fields at startup. A version that lacks one
 * is therefore refused only in an application that uses the feature.
 */
@SuppressWarnings("ImmutableEnumChecker") // A field does not change once it is accessible.
public enum PrivateField {
  CONSUMER_FACTORY(
      AbstractMessageListenerContainer.class,
      "consumerFactory",
      ConsumerFactory.class,
      "a @KafkaListener"),
  METHOD_FACTORY(
      MethodKafkaListenerEndpoint.class,
      "messageHandlerMethodFactory",
      MessageHandlerMethodFactory.class,
      "a @KafkaListener"),
  LISTENER_ERROR_HANDLER(
      MethodKafkaListenerEndpoint.class,
      "errorHandler",
      KafkaListenerErrorHandler.class,
      "a @KafkaListener"),
  REPLY_TEMPLATE(
      AbstractKafkaListenerEndpoint.class, "replyTemplate", KafkaTemplate.class, "@SendTo"),
  CONFIGURES_DESERIALIZERS(
      DefaultKafkaConsumerFactory.class,
      "configureDeserializers",
      boolean.class,
      "an instance of a deserializer"),
  ARGUMENT_RESOLVERS(
      InvocableHandlerMethod.class,
      "resolvers",
      HandlerMethodArgumentResolver.class,
      "a header parameter"),

  FAILURE_TRACKER(
      FailedRecordProcessor.class,
      "failureTracker",
      RecoveryStrategy.class,
      "a DefaultErrorHandler"),
  FAILURES(Owners.TRACKER, "failures", Map.class, "a DefaultErrorHandler"),
  /** Since Spring Kafka 4.2. */
  RECOVERY_FAILURES(Owners.TRACKER, "recoveryFailures", Map.class, "a DefaultErrorHandler"),
  BACK_OFF_HANDLER(Owners.TRACKER, "backOffHandler", BackOffHandler.class, "a DefaultErrorHandler"),
  RECOVERER(Owners.TRACKER, "recoverer", Object.class, "a DefaultErrorHandler"),
  BATCH_FALLBACK(
      FailedBatchProcessor.class,
      "fallbackBatchHandler",
      CommonErrorHandler.class,
      "a DefaultErrorHandler for batches"),
  DESTINATION_RESOLVER(
      DeadLetterPublishingRecoverer.class,
      "destinationResolver",
      BiFunction.class,
      "a DeadLetterPublishingRecoverer"),
  TEMPLATE_RESOLVER(
      DeadLetterPublishingRecoverer.class,
      "templateResolver",
      Function.class,
      "a DeadLetterPublishingRecoverer"),

  PRODUCER_CONFIG(KafkaProducer.class, "producerConfig", ProducerConfig.class, "publishing"),
  PRODUCER_INTERCEPTORS(
      KafkaProducer.class, "interceptors", ProducerInterceptors.class, "publishing"),
  /** Kafka 4 keeps a serializer in a plugin, which is a {@code Supplier}. */
  KEY_SERIALIZER(
      KafkaProducer.class, "keySerializer|keySerializerPlugin", Object.class, "publishing"),
  VALUE_SERIALIZER(
      KafkaProducer.class, "valueSerializer|valueSerializerPlugin", Object.class, "publishing"),

  PRODUCER_DELEGATE(
      DefaultKafkaProducerFactory.class.getName() + "$CloseSafeProducer",
      "delegate",
      Producer.class,
      "a Producer bean from a factory"),

  MANAGER_INITIALIZER(Owners.JPA_MANAGER, "entityManagerInitializer", Consumer.class, "JPA"),
  FACTORY_INITIALIZER(Owners.JPA_FACTORY, "entityManagerInitializer", Consumer.class, "JPA"),
  FACTORY_BEAN(
      Owners.JPA_FACTORY + "$ManagedEntityManagerFactoryInvocationHandler",
      "entityManagerFactoryBean",
      Object.class,
      "JPA"),

  // Without these, only a warning is missing.
  CONTAINER_CUSTOMIZER(
      AbstractKafkaListenerContainerFactory.class,
      "containerCustomizer",
      Object.class,
      "a warning"),
  TASK_DECORATOR(ThreadPoolTaskExecutor.class, "taskDecorator", TaskDecorator.class, "a warning");

  /** Classes that are not public, or that an application may lack. */
  private static final class Owners {
    static final String TRACKER = "org.springframework.kafka.listener.FailedRecordTracker";
    static final String JPA_MANAGER = "org.springframework.orm.jpa.JpaTransactionManager";
    static final String JPA_FACTORY =
        "org.springframework.orm.jpa.AbstractEntityManagerFactoryBean";
  }

  private final @Nullable Field field;
  private final String refusal;

  PrivateField(Class<?> owner, String names, Class<?> type, String feature) {
    this(owner.getName(), names, type, feature);
  }

  PrivateField(String owner, String names, Class<?> type, String feature) {
    field = find(owner, names, type);
    refusal =
        feature
            + " needs the field "
            + names
            + ", which this version of "
            + owner
            + " lacks; upgrade Tenure, or keep the earlier version of that library";
  }

  public boolean exists() {
    return field != null;
  }

  /** Throws {@link IllegalArgumentException} if the field is missing, as every access does. */
  public void check() {
    field();
  }

  /** Whether the field exists, and {@code candidate} has it. */
  public boolean isIn(Object candidate) {
    return field != null && field.getDeclaringClass().isInstance(candidate);
  }

  public @Nullable Object get(Object owner) {
    return ReflectionUtils.getField(field(), owner);
  }

  public Object require(Object owner) {
    return Objects.requireNonNull(get(owner), name());
  }

  public void set(Object owner, Object value) {
    ReflectionUtils.setField(field(), owner, value);
  }

  /** Copies the fields that two objects have in common, whatever their names. */
  public static void copyAll(Object from, Object to) {
    for (var field : accessibleFields(to.getClass())) {
      if (field.getDeclaringClass().isInstance(from) && !Modifier.isStatic(field.getModifiers())) {
        ReflectionUtils.setField(field, to, ReflectionUtils.getField(field, from));
      }
    }
  }

  /** Returns what the fields of an object refer to, for a search by type. */
  public static List<Object> valuesOf(Object owner) {
    return accessibleFields(owner.getClass()).stream()
        .map(field -> ReflectionUtils.getField(field, owner))
        .filter(Objects::nonNull)
        .toList();
  }

  /** Returns the names of the fields that hold state for each thread, and are not listed here. */
  public static List<String> unknownThreadState(Class<?> owner) {
    return accessibleFields(owner).stream()
        .filter(field -> field.getGenericType().getTypeName().contains(Thread.class.getName()))
        .filter(field -> Stream.of(values()).noneMatch(known -> field.equals(known.field)))
        .map(Field::getName)
        .toList();
  }

  private Field field() {
    if (field == null) {
      throw new IllegalArgumentException(refusal);
    }
    return field;
  }

  private static @Nullable Field find(String owner, String names, Class<?> type) {
    try {
      return accessibleFields(ClassUtils.forName(owner, PrivateField.class.getClassLoader()))
          .stream()
          .filter(field -> field.getName().matches(names) && type.isAssignableFrom(field.getType()))
          .findFirst()
          .orElse(null);
    } catch (ClassNotFoundException | LinkageError absent) {
      return null;
    }
  }

  private static List<Field> accessibleFields(Class<?> owner) {
    var fields = new ArrayList<Field>();
    for (Class<?> type = owner; type != null; type = type.getSuperclass()) {
      Stream.of(type.getDeclaredFields()).filter(Field::trySetAccessible).forEach(fields::add);
    }
    return fields;
  }
}
