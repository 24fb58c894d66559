package tenure.spring.internal.method;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.jspecify.annotations.Nullable;
import org.springframework.core.MethodParameter;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedMethod;
import org.springframework.kafka.listener.adapter.ConsumerRecordMetadata;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.messaging.handler.annotation.Headers;
import org.springframework.messaging.handler.annotation.Payload;
import org.springframework.util.ClassUtils;
import org.springframework.validation.annotation.ValidationAnnotationUtils;
import tenure.spring.BeforeResult;

/**
 * What the parameters of a {@code @TenureListener} or of its {@code before} step take. It throws
 * {@link IllegalArgumentException} for any that cannot get an argument.
 */
final class Signature {
  enum Kind {
    PAYLOAD,
    RECORD,
    METADATA,
    SPRING_MESSAGE,
    TENURE_MESSAGE,
    BEFORE_RESULT,
    HEADER
  }

  final Method method;
  final boolean takesBatches;

  private final List<MethodParameter> parameters;

  Signature(Class<?> type, Method method, boolean takesBatches) {
    this.method = method;
    this.takesBatches = takesBatches;
    parameters = parameters(type, method);

    parameters.forEach(this::check);
    if (parameters.stream().filter(each -> kind(each) == Kind.PAYLOAD).count() > 1) {
      throw new IllegalArgumentException(
          method.getName()
              + " has several parameters for the payload; mark the others with @Header");
    }
  }

  /** Whether a method takes batches if neither its annotation nor its factory decides that. */
  static boolean impliesBatches(Class<?> type, Method method) {
    var lists =
        parameters(type, method).stream()
            .filter(each -> annotated(each).isEmpty() && each.getParameterType() == List.class)
            .map(each -> typed(ResolvableType.forMethodParameter(each).getGeneric(0)))
            .toList();
    if (!lists.isEmpty() && lists.stream().allMatch(Kind.PAYLOAD::equals)) {
      throw new IllegalArgumentException(
          "its List can be a batch or one record's value; set batch = \"true\" or batch ="
              + " \"false\"");
    }
    return !lists.isEmpty();
  }

  boolean takesHeaders() {
    return parameters.stream().anyMatch(each -> kind(each) == Kind.HEADER);
  }

  Kind kind(int index) {
    return kind(parameters.get(index));
  }

  /** Returns what the method declares about the value, if it takes that. */
  Optional<Payloads.Target> payload() {
    var targets = parameters.stream().flatMap(each -> payload(each).stream()).toList();
    return targets.stream()
        .filter(each -> each.type().toClass() != Object.class)
        .findFirst()
        .or(() -> targets.stream().findFirst());
  }

  void checkStep(@Nullable Signature step) {
    for (var parameter : parameters) {
      var wanted = element(parameter);
      if (kind(parameter) == Kind.BEFORE_RESULT
          && (step == null
              || !ClassUtils.isAssignable(wanted.toClass(), step.method.getReturnType()))) {
        throw new IllegalArgumentException(
            "@BeforeResult needs a before step that returns " + wanted);
      }
    }

    var own = payload();
    var steps = Optional.ofNullable(step).flatMap(Signature::payload);
    if (own.isPresent()
        && steps.isPresent()
        && !steps.get().type().toClass().isAssignableFrom(own.get().type().toClass())) {
      throw new IllegalArgumentException(
          "its before step must take the payload as " + own.get().type());
    }
  }

  private Kind kind(MethodParameter parameter) {
    // Spring Kafka passes the record to any parameter that can take it, even with @Payload.
    var takesRecord = !takesBatches && parameter.getParameterType() == Object.class;
    return annotated(parameter)
        .orElseGet(() -> takesRecord ? Kind.RECORD : typed(element(parameter)));
  }

  /** Returns the parameter's type, or in a batch listener that of its elements. */
  private ResolvableType element(MethodParameter parameter) {
    var type = ResolvableType.forMethodParameter(parameter);
    return takesBatches ? type.asCollection().getGeneric(0) : type;
  }

  private Optional<Payloads.Target> payload(MethodParameter parameter) {
    var groups = validationGroups(parameter);
    return switch (kind(parameter)) {
      case PAYLOAD -> {
        var annotation = parameter.getParameterAnnotation(Payload.class);
        var isRequired =
            !takesBatches
                && !parameter.isOptional()
                && (annotation == null || annotation.required());
        yield Optional.of(new Payloads.Target(element(parameter), isRequired, groups));
      }
      case SPRING_MESSAGE, TENURE_MESSAGE ->
          Optional.of(new Payloads.Target(element(parameter).getGeneric(0), false, groups));
      case RECORD, METADATA, BEFORE_RESULT, HEADER -> Optional.empty();
    };
  }

  private void check(MethodParameter parameter) {
    var type = parameter.getParameterType();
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

    var payload = parameter.getParameterAnnotation(Payload.class);
    if (payload != null && !payload.expression().isEmpty()) {
      throw new IllegalArgumentException("remove the expression from its @Payload");
    }
    if (takesBatches && kind(parameter) != Kind.HEADER && type != List.class) {
      throw new IllegalArgumentException(
          "it takes batches, so its parameter of type " + type.getName() + " must be a List");
    }
  }

  /** Includes the annotations of the interface methods that the method implements. */
  private static List<MethodParameter> parameters(Class<?> type, Method method) {
    return Arrays.stream(new AnnotatedMethod(method).getMethodParameters())
        .map(each -> each.withContainingClass(type))
        .toList();
  }

  /** Returns the kind of a parameter whose type does not determine it. */
  private static Optional<Kind> annotated(MethodParameter parameter) {
    if (parameter.hasParameterAnnotation(Header.class)
        || parameter.hasParameterAnnotation(Headers.class)
        || parameter.getParameterType() == MessageHeaders.class) {
      return Optional.of(Kind.HEADER);
    }
    return Optional.of(Kind.BEFORE_RESULT)
        .filter(any -> parameter.hasParameterAnnotation(BeforeResult.class));
  }

  private static Kind typed(ResolvableType type) {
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

  private static @Nullable List<Object> validationGroups(MethodParameter parameter) {
    for (var annotation : parameter.getParameterAnnotations()) {
      var groups = ValidationAnnotationUtils.determineValidationHints(annotation);
      if (groups != null) {
        return Arrays.asList(groups);
      }
    }
    return null;
  }
}
