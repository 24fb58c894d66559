package tenure.spring.internal.support;

import com.fasterxml.jackson.core.JacksonException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import java.io.CharConversionException;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.ClassUtils;
import tenure.Reject;

/** The application's {@code ObjectMapper}, of Jackson 3 or Jackson 2. */
public interface Json {
  boolean HAS_JACKSON_3 =
      ClassUtils.isPresent("tools.jackson.databind.ObjectMapper", Json.class.getClassLoader());

  @Nullable Object read(byte[] bytes, Type type) throws IOException;

  byte[] write(Object value) throws IOException;

  static Json of(BeanFactory beans) {
    return (HAS_JACKSON_3 ? Jackson3.find(beans) : Optional.<Json>empty())
        .or(
            () ->
                Optional.ofNullable(beans.getBeanProvider(ObjectMapper.class).getIfUnique())
                    .map(Jackson2::new))
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "JSON needs one ObjectMapper bean; add the dependency spring-boot-starter-json,"
                        + " or mark one as @Primary"));
  }

  /** Whether Jackson blames the data. A class that it cannot map is the application's fault. */
  static boolean isInvalidData(Throwable error) {
    return (error instanceof JacksonException && !(error instanceof InvalidDefinitionException))
        || error instanceof CharConversionException
        || (HAS_JACKSON_3 && Jackson3.isInvalidData(error));
  }

  static Reject reject(Throwable error) {
    return new Reject(
        "invalid JSON: " + String.valueOf(error.getMessage()).lines().findFirst().orElse(""),
        error);
  }

  /** Spring Boot 3 has this version. */
  record Jackson2(ObjectMapper mapper) implements Json {
    @Override
    public @Nullable Object read(byte[] bytes, Type type) throws IOException {
      return mapper.readValue(bytes, mapper.constructType(type));
    }

    @Override
    public byte[] write(Object value) throws IOException {
      return mapper.writeValueAsBytes(value);
    }
  }

  /** Spring Boot 4 has this version. The class is loaded only if the library is present. */
  record Jackson3(tools.jackson.databind.ObjectMapper mapper) implements Json {
    static Optional<Json> find(BeanFactory beans) {
      var mapper = beans.getBeanProvider(tools.jackson.databind.ObjectMapper.class).getIfUnique();
      return Optional.ofNullable(mapper).map(Jackson3::new);
    }

    static boolean isInvalidData(Throwable error) {
      return error instanceof tools.jackson.core.JacksonException
          && !(error instanceof tools.jackson.databind.exc.InvalidDefinitionException);
    }

    @Override
    public @Nullable Object read(byte[] bytes, Type type) {
      return mapper.readValue(bytes, mapper.constructType(type));
    }

    @Override
    public byte[] write(Object value) {
      return mapper.writeValueAsBytes(value);
    }
  }
}
