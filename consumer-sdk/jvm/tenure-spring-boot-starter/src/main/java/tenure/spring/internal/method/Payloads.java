package tenure.spring.internal.method;

import java.io.IOException;
import java.lang.reflect.Type;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.function.Supplier;
import org.apache.kafka.common.utils.Bytes;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.convert.ApplicationConversionService;
import org.springframework.core.ResolvableType;
import org.springframework.core.convert.ConversionException;
import org.springframework.core.convert.ConversionService;
import org.springframework.core.convert.TypeDescriptor;
import org.springframework.format.support.DefaultFormattingConversionService;
import org.springframework.format.support.FormattingConversionService;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.validation.BeanPropertyBindingResult;
import org.springframework.validation.SmartValidator;
import org.springframework.validation.Validator;
import tenure.Reject;
import tenure.spring.internal.support.Json;
import tenure.spring.internal.support.Rejections;

/**
 * Converts a value to the type that a {@code @TenureListener} takes, and validates it. Unlike
 * Spring Kafka, it falls back to JSON, and treats each element of a batch in the same way.
 */
final class Payloads {
  /**
   * What a method declares about the value.
   *
   * @param validationGroups null unless the parameter has {@code @Valid} or {@code @Validated}
   */
  record Target(ResolvableType type, boolean isRequired, @Nullable List<Object> validationGroups) {}

  private static final Target NONE = new Target(ResolvableType.forClass(Object.class), false, null);

  /** Numbers, times, enums and the like, which are not JSON. */
  private static final ConversionService SIMPLE = simpleConversions();

  private final Target target;
  private final Supplier<Json> json;
  private final @Nullable Validator validator;

  /** Only the application's, because Spring's defaults would pass JSON to a constructor. */
  private final FormattingConversionService converters = new FormattingConversionService();

  /** Takes the validator of a {@code KafkaListenerConfigurer}, or else uses the bean. */
  Payloads(ListableBeanFactory beans, @Nullable Target declared, @Nullable Validator configured) {
    target = declared == null ? NONE : declared;
    json = SingletonSupplier.of(() -> Json.of(beans));
    ApplicationConversionService.addBeans(converters, beans);

    validator =
        target.validationGroups() == null || configured != null
            ? configured
            : beans.getBeanProvider(SmartValidator.class).getIfUnique();
    if (target.validationGroups() != null && validator == null) {
      throw new IllegalArgumentException(
          "validating its payload needs one Validator bean; add the dependency"
              + " spring-boot-starter-validation");
    }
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

    var from = TypeDescriptor.valueOf(value.getClass());
    var to = new TypeDescriptor(target.type(), null, null);
    if (converters.canConvert(from, to)) {
      return converters.convert(value, from, to);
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
      return SIMPLE.convert(value, type);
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
    if (validator instanceof SmartValidator smart) {
      smart.validate(payload, errors, groups.toArray());
    } else {
      validator.validate(payload, errors);
    }
    if (errors.hasErrors()) {
      throw new Reject(Rejections.violation(errors));
    }
  }

  private static ConversionService simpleConversions() {
    var service = new DefaultFormattingConversionService();
    service.addConverter(
        byte[].class, String.class, bytes -> new String(bytes, StandardCharsets.UTF_8));
    service.addConverter(byte[].class, Long.class, bytes -> ByteBuffer.wrap(bytes).getLong());
    service.addConverter(byte[].class, Integer.class, bytes -> ByteBuffer.wrap(bytes).getInt());
    service.addConverter(byte[].class, Short.class, bytes -> ByteBuffer.wrap(bytes).getShort());
    service.addConverter(byte[].class, Byte.class, bytes -> ByteBuffer.wrap(bytes).get());
    return service;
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
