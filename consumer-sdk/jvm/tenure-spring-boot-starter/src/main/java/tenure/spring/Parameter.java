package tenure.spring;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.MethodParameter;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedMethod;
import org.springframework.core.convert.ConversionException;
import org.springframework.kafka.listener.adapter.AdapterUtils;
import org.springframework.kafka.listener.adapter.ConsumerRecordMetadata;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.KafkaNull;
import org.springframework.kafka.support.converter.BatchMessagingMessageConverter;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessageHandlingException;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Headers;
import org.springframework.messaging.handler.annotation.Payload;
import org.springframework.messaging.handler.annotation.support.HeaderMethodArgumentResolver;
import org.springframework.messaging.handler.annotation.support.HeadersMethodArgumentResolver;
import org.springframework.messaging.handler.invocation.HandlerMethodArgumentResolver;
import org.springframework.messaging.support.GenericMessage;
import org.springframework.validation.annotation.ValidationAnnotationUtils;
import tenure.Reject;

/** One parameter of a listener, and how it gets its argument. */
final class Parameter {
  enum Kind {
    PAYLOAD,
    RECORD,
    METADATA,
    SPRING_MESSAGE,
    TENURE_MESSAGE,
    BEFORE_RESULT,
    HEADER
  }

  private static final HandlerMethodArgumentResolver ALL_HEADERS =
      new HeadersMethodArgumentResolver();
  private static final BatchMessagingMessageConverter BATCHES =
      new BatchMessagingMessageConverter();

  final Kind kind;

  /** The parameter's type, or in a batch listener that of its elements. */
  final ResolvableType element;

  private final MethodParameter declared;
  private final boolean takesBatches;
  private final HandlerMethodArgumentResolver headers;

  Parameter(ConfigurableBeanFactory beans, MethodParameter declared, boolean takesBatches) {
    this.declared = declared;
    this.takesBatches = takesBatches;
    this.headers =
        declared.hasParameterAnnotation(Header.class)
            ? new HeaderMethodArgumentResolver(Conversions.SERVICE, beans)
            : ALL_HEADERS;
    check(declared);

    var type = ResolvableType.forMethodParameter(declared);
    element = takesBatches ? type.asCollection().getGeneric(0) : type;
    // Spring Kafka passes the record to any parameter that can take it, even with @Payload.
    var takesRecord = !takesBatches && declared.getParameterType() == Object.class;
    kind = annotated(declared).orElseGet(() -> takesRecord ? Kind.RECORD : typed(element));
    if (takesBatches && kind != Kind.HEADER && declared.getParameterType() != List.class) {
      throw new IllegalArgumentException(
          "it takes batches, so its parameter of type " + type + " must be a List");
    }
  }

  /** Includes the annotations of the interface methods that the method implements. */
  static List<MethodParameter> declared(Class<?> type, Method method) {
    var parameters = new ArrayList<MethodParameter>();
    for (var each : new AnnotatedMethod(method).getMethodParameters()) {
      var parameter = each.withContainingClass(type);
      parameter.initParameterNameDiscovery(new DefaultParameterNameDiscoverer());
      parameters.add(parameter);
    }
    return parameters;
  }

  /** Returns the kind of a parameter whose type does not determine it. */
  static Optional<Kind> annotated(MethodParameter declared) {
    if (declared.hasParameterAnnotation(Header.class)
        || declared.hasParameterAnnotation(Headers.class)
        || declared.getParameterType() == MessageHeaders.class) {
      return Optional.of(Kind.HEADER);
    }
    return Optional.of(Kind.BEFORE_RESULT)
        .filter(any -> declared.hasParameterAnnotation(BeforeResult.class));
  }

  static Kind typed(ResolvableType type) {
    var raw = type.toClass();
    if (raw == ConsumerRecord.class) {
      return Kind.RECORD;
    }
    if (raw == ConsumerRecordMetadata.class) {
      return Kind.METADATA;
    }
    if (raw == Message.class) {
      return Kind.SPRING_MESSAGE;
    }
    return raw == tenure.Message.class ? Kind.TENURE_MESSAGE : Kind.PAYLOAD;
  }

  Optional<Payloads.Target> payload() {
    return switch (kind) {
      case PAYLOAD -> {
        var annotation = declared.getParameterAnnotation(Payload.class);
        var isRequired =
            !takesBatches
                && !declared.isOptional()
                && (annotation == null || annotation.required());
        yield Optional.of(new Payloads.Target(element, isRequired, validationGroups()));
      }
      case SPRING_MESSAGE, TENURE_MESSAGE ->
          Optional.of(new Payloads.Target(element.getGeneric(0), false, validationGroups()));
      case RECORD, METADATA, BEFORE_RESULT, HEADER -> Optional.empty();
    };
  }

  @Nullable Object resolve(List<Input> inputs) throws Exception {
    if (kind != Kind.HEADER && takesBatches) {
      var arguments = new ArrayList<@Nullable Object>(inputs.size());
      inputs.forEach(input -> arguments.add(resolve(input)));
      return arguments;
    }
    if (kind != Kind.HEADER) {
      return resolve(inputs.get(0));
    }

    try {
      return headers.resolveArgument(
          declared, takesBatches ? batch(inputs) : message(inputs.get(0).decoded()));
    } catch (MessageHandlingException | ConversionException error) {
      throw new Reject(
          Objects.requireNonNullElse(error.getMessage(), "a header is invalid"), error);
    }
  }

  @SuppressWarnings("NullAway") // It ignores that the type argument of the message is nullable.
  private @Nullable Object resolve(Input input) {
    var decoded = input.decoded();
    var original = input.message();
    return switch (kind) {
      case PAYLOAD -> decoded.payload();
      case RECORD -> decoded.record();
      case METADATA -> AdapterUtils.buildConsumerRecordMetadata(decoded.record());
      case SPRING_MESSAGE, HEADER -> message(decoded);
      case TENURE_MESSAGE ->
          new tenure.Message<@Nullable Object>(
              decoded.payload(),
              original.record(),
              original.attempt(),
              original.resource(),
              original.epoch(),
              original.token());
      case BEFORE_RESULT -> input.beforeResult();
    };
  }

  private static Message<?> message(Decoded decoded) {
    return new GenericMessage<>(
        Objects.requireNonNullElse(decoded.payload(), KafkaNull.INSTANCE), decoded.headers());
  }

  /** Each header of the result is a list with an element for each record. */
  private static Message<?> batch(List<Input> inputs) {
    var records = new ArrayList<ConsumerRecord<?, ?>>();
    inputs.forEach(input -> records.add(input.decoded().record()));

    var headers = new HashMap<>(BATCHES.toMessage(records, null, null, Object.class).getHeaders());
    headers.put(
        KafkaHeaders.GROUP_ID, inputs.get(0).decoded().headers().get(KafkaHeaders.GROUP_ID));
    return new GenericMessage<>(records, headers);
  }

  private @Nullable List<Object> validationGroups() {
    for (var annotation : declared.getParameterAnnotations()) {
      var groups = ValidationAnnotationUtils.determineValidationHints(annotation);
      if (groups != null) {
        return Arrays.asList(groups);
      }
    }
    return null;
  }

  private static void check(MethodParameter declared) {
    var type = declared.getParameterType();
    if (type == Acknowledgment.class) {
      throw new IllegalArgumentException(
          "the offset commits with its transaction; remove the parameter Acknowledgment");
    }
    if (type == Consumer.class) {
      throw new IllegalArgumentException(
          "there is no Kafka consumer to pass; remove the parameter Consumer");
    }
    if (type == ConsumerRecords.class) {
      throw new IllegalArgumentException(
          "replace its parameter ConsumerRecords with List<ConsumerRecord>");
    }

    var payload = declared.getParameterAnnotation(Payload.class);
    if (payload != null && !payload.expression().isEmpty()) {
      throw new IllegalArgumentException("remove the expression from its @Payload");
    }
  }
}
