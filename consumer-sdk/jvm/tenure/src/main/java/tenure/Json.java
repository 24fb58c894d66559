package tenure;

import com.fasterxml.jackson.core.JacksonException;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.StreamReadFeature;
import com.fasterxml.jackson.core.StreamWriteFeature;
import com.fasterxml.jackson.core.json.JsonReadFeature;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import com.fasterxml.jackson.databind.introspect.BeanPropertyDefinition;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The built-in JSON decoder. {@code docs/reference/decoders.md} describes what it accepts. */
final class Json<T> implements Decoder<T> {
  static final ObjectMapper MAPPER =
      JsonMapper.builder()
          .addModule(new JavaTimeModule())
          .addModule(ExactValues.module())
          .enable(JsonReadFeature.ALLOW_NON_NUMERIC_NUMBERS)
          .enable(StreamReadFeature.STRICT_DUPLICATE_DETECTION)
          .enable(StreamWriteFeature.STRICT_DUPLICATE_DETECTION)
          .enable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
          .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
          .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
          .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
          .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
          .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
          .disable(DeserializationFeature.READ_DATE_TIMESTAMPS_AS_NANOSECONDS)
          .disable(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES)
          .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
          .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
          .build();

  private final ObjectReader reader;

  /** Whether the type may describe the envelope of Kafka Connect, instead of its payload. */
  private final boolean mayBeEnvelope;

  Json(JavaType type) {
    NativeLibrary.load();
    reader = MAPPER.readerFor(type);

    List<String> names = propertiesOf(type);
    mayBeEnvelope =
        names.isEmpty()
            || type.isContainerType()
            || names.contains("schema")
            || names.contains("payload");
  }

  static byte[] encode(Object value) {
    try {
      return MAPPER.writeValueAsBytes(value);
    } catch (JsonProcessingException error) {
      throw new IllegalArgumentException(
          "cannot encode JSON: " + error.getOriginalMessage(), error);
    }
  }

  @Override
  public T decode(RawRecord record) throws IOException {
    byte[] bytes = record.requirePayload();
    WireReader parts = Native.call(Native.Operation.JSON_PARTS, 0, new WireWriter().bytes(bytes));
    String problem = parts.optionalText();
    if (problem != null) {
      throw new Reject("cannot decode JSON: " + problem);
    }

    int start = parts.integer();
    byte[] payload = parts.bytes();
    if (payload == null) {
      return read(reader, bytes, start);
    }

    List<ConnectTimes.Time> times = parts.list(ConnectTimes.Time::read);
    if (!mayBeEnvelope) {
      return read(readerOf(times, ""), payload, 0);
    }

    try {
      return read(readerOf(times, "/payload"), bytes, start);
    } catch (Reject notTheEnvelope) {
      return read(readerOf(times, ""), payload, 0);
    }
  }

  private ObjectReader readerOf(List<ConnectTimes.Time> times, String root) {
    return reader.withAttribute(ConnectTimes.class, new ConnectTimes(times, root));
  }

  private T read(ObjectReader reader, byte[] json, int start) throws InvalidDefinitionException {
    T value;
    try {
      value = reader.readValue(json, start, json.length - start);
    } catch (InvalidDefinitionException unusableType) {
      // The record is not at fault.
      throw unusableType;
    } catch (IOException | NumberFormatException invalid) {
      throw new Reject(summarize(invalid) + Failure.DETAILS + describe(invalid));
    }

    if (value == null) {
      throw new Reject("cannot decode JSON: the record is null");
    }
    return value;
  }

  private static List<String> propertiesOf(JavaType type) {
    return MAPPER.getDeserializationConfig().introspect(type).findProperties().stream()
        .map(BeanPropertyDefinition::getName)
        .toList();
  }

  private static String summarize(Exception error) {
    String place = "";
    if (error instanceof JsonMappingException mapping && !mapping.getPath().isEmpty()) {
      Stream<String> path = mapping.getPath().stream().map(Json::declaredName);
      place = " at " + path.collect(Collectors.joining("."));
    }
    return "cannot decode JSON" + place + " (" + error.getClass().getSimpleName() + ")";
  }

  /** A name that its class does not declare, such as the key of a map, is data. */
  private static String declaredName(JsonMappingException.Reference step) {
    String name = step.getFieldName();
    Object owner = step.getFrom();
    if (name == null) {
      return String.valueOf(step.getIndex());
    }
    if (owner == null || owner instanceof Map<?, ?>) {
      return "*";
    }

    Class<?> type = owner instanceof Class<?> known ? known : owner.getClass();
    return propertiesOf(MAPPER.constructType(type)).contains(name) ? name : "*";
  }

  private static String describe(Exception error) {
    String text =
        error instanceof JacksonException known
            ? known.getOriginalMessage()
            : String.valueOf(error.getMessage());
    if (!(error instanceof JsonMappingException mapping) || mapping.getPath().isEmpty()) {
      return text;
    }

    Stream<String> path =
        mapping.getPath().stream()
            .map(step -> Objects.toString(step.getFieldName(), String.valueOf(step.getIndex())));
    return path.collect(Collectors.joining(".")) + ": " + text;
  }
}
