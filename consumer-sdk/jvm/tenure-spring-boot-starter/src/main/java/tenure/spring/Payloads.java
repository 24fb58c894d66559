package tenure.spring;

import java.io.IOException;
import java.lang.reflect.Type;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.function.Supplier;
import org.apache.kafka.common.utils.Bytes;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.ResolvableType;
import org.springframework.core.convert.ConversionException;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.validation.BeanPropertyBindingResult;
import org.springframework.validation.SmartValidator;
import tenure.Reject;

/** Converts a deserialized value to the type that a listener takes, and validates it. */
final class Payloads {
  /**
   * What a method declares about the value.
   *
   * @param validationGroups null unless the parameter has {@code @Valid} or {@code @Validated}
   */
  record Target(ResolvableType type, boolean isRequired, @Nullable List<Object> validationGroups) {}

  private static final Target NONE = new Target(ResolvableType.forClass(Object.class), false, null);

  private final Target target;
  private final Supplier<Json> json;
  private final @Nullable SmartValidator validator;

  Payloads(BeanFactory beans, @Nullable Target declared) {
    target = declared == null ? NONE : declared;
    json = SingletonSupplier.of(() -> Json.of(beans));
    validator =
        target.validationGroups() == null
            ? null
            : beans.getBeanProvider(SmartValidator.class).getIfUnique();
    if (target.validationGroups() != null && validator == null) {
      throw new IllegalArgumentException(
          "validating its payload needs one Validator bean; add the dependency"
              + " spring-boot-starter-validation");
    }
  }

  /** Whether the listener takes the value other than in a {@code ConsumerRecord}. */
  boolean isTaken() {
    return !target.equals(NONE);
  }

  Type type() {
    return target.type().hasGenerics() ? target.type().getType() : target.type().toClass();
  }

  @Nullable Object convert(@Nullable Object value) throws IOException {
    var payload = value == null ? null : convertPresent(value);
    if (payload != null) {
      validate(payload);
    } else if (target.isRequired()) {
      throw new Reject(
          "the record has no value; to accept tombstones, use @Payload(required = false)");
    }
    return payload;
  }

  private @Nullable Object convertPresent(Object value) throws IOException {
    var type = target.type().toClass();
    if (ClassUtils.isAssignableValue(type, value)) {
      return value;
    }

    var bytes = bytes(value);
    if (bytes == null) {
      throw new Reject(
          "the value is a "
              + value.getClass().getName()
              + ", and the listener takes "
              + target.type());
    }
    if (type == byte[].class) {
      return bytes;
    }
    return BeanUtils.isSimpleValueType(type)
        ? convertSimple(value instanceof String ? value : bytes, type)
        : parse(bytes);
  }

  private static @Nullable Object convertSimple(Object value, Class<?> type) {
    try {
      return Conversions.SERVICE.convert(value, type);
    } catch (ConversionException error) {
      throw new Reject("the value is not a " + type.getSimpleName(), error);
    }
  }

  private @Nullable Object parse(byte[] bytes) throws IOException {
    try {
      return json.get().read(bytes, type());
    } catch (IOException | RuntimeException error) {
      if (Json.isInvalidData(error)) {
        throw Json.reject(error);
      }
      throw error;
    }
  }

  private void validate(Object payload) {
    var groups = target.validationGroups();
    if (validator == null || groups == null) {
      return;
    }

    var errors = new BeanPropertyBindingResult(payload, "payload");
    validator.validate(payload, errors, groups.toArray());
    if (errors.hasErrors()) {
      var field = errors.getFieldError();
      var where = field == null ? "the value" : field.getField();
      var error = field == null ? errors.getAllErrors().get(0) : field;
      throw new Reject(where + " is invalid: " + error.getDefaultMessage());
    }
  }

  private static byte @Nullable [] bytes(Object value) {
    if (value instanceof String text) {
      return text.getBytes(StandardCharsets.UTF_8);
    }
    if (value instanceof Bytes wrapped) {
      return wrapped.get();
    }
    return value instanceof byte[] bytes ? bytes : null;
  }
}
