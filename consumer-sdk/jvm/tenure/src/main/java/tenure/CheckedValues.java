package tenure;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonIncludeProperties;
import com.fasterxml.jackson.annotation.Nulls;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonStreamContext;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.util.JsonParserDelegate;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.DeserializationConfig;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.KeyDeserializer;
import com.fasterxml.jackson.databind.deser.BeanDeserializer;
import com.fasterxml.jackson.databind.deser.BeanDeserializerModifier;
import com.fasterxml.jackson.databind.deser.std.DelegatingDeserializer;
import com.fasterxml.jackson.databind.deser.std.StdScalarDeserializer;
import com.fasterxml.jackson.databind.node.TextNode;
import com.fasterxml.jackson.databind.type.ArrayType;
import com.fasterxml.jackson.databind.type.MapType;
import java.io.IOException;
import java.lang.reflect.Array;
import java.time.DateTimeException;
import java.time.temporal.TemporalAccessor;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Wraps Jackson's deserializers, and refuses a result that does not mean what the JSON does.
 *
 * <p>A type or a property that declares its form with an annotation is left to Jackson.
 */
final class CheckedValues extends BeanDeserializerModifier {
  private static final long serialVersionUID = 1;

  @Override
  public JsonDeserializer<?> modifyDeserializer(
      DeserializationConfig config, BeanDescription type, JsonDeserializer<?> jackson) {
    if (jackson instanceof BeanDeserializer bean
        && bean.getValueInstantiator().canCreateFromDouble()
        && !bean.getValueInstantiator().canCreateFromLong()
        && !declaresForm(type)) {
      return new Checked(jackson, CheckedValues::readWrappedDouble);
    }

    if (!isOfJdk(type.getType())) {
      return jackson;
    }

    boolean isLenient =
        jackson instanceof StdScalarDeserializer && !(jackson instanceof ExactValues.Scalar);
    JsonDeserializer<?> checked =
        isLenient ? new Checked(jackson, CheckedValues::readScalar) : jackson;
    return Times.isTime(type.getBeanClass())
        ? new TimeUnits(checked, JsonFormat.Value.empty())
        : checked;
  }

  @Override
  public JsonDeserializer<?> modifyEnumDeserializer(
      DeserializationConfig config,
      JavaType type,
      BeanDescription description,
      JsonDeserializer<?> jackson) {
    return declaresForm(description) ? jackson : new Checked(jackson, CheckedValues::readScalar);
  }

  @Override
  public JsonDeserializer<?> modifyArrayDeserializer(
      DeserializationConfig config,
      ArrayType type,
      BeanDescription description,
      JsonDeserializer<?> jackson) {
    if (!type.getContentType().isPrimitive()) {
      return jackson;
    }
    return new Checked(
        jackson,
        type.hasRawClass(char[].class) ? CheckedValues::readScalar : CheckedValues::readPrimitives);
  }

  @Override
  public JsonDeserializer<?> modifyMapDeserializer(
      DeserializationConfig config,
      MapType type,
      BeanDescription description,
      JsonDeserializer<?> jackson) {
    return isOfJdk(type) && isParsed(type.getKeyType())
        ? new Checked(jackson, CheckedValues::readMap)
        : jackson;
  }

  @Override
  public KeyDeserializer modifyKeyDeserializer(
      DeserializationConfig config, JavaType type, KeyDeserializer jackson) {
    return isParsed(type) ? new CheckedKey(type, jackson) : jackson;
  }

  private static boolean isOfJdk(JavaType type) {
    return type.getRawClass().getName().matches("javax?\\..*") || type.isPrimitive();
  }

  /** Whether Jackson converts the text of such a key by its own rules. */
  private static boolean isParsed(JavaType key) {
    return isOfJdk(key) && !key.isTypeOrSuperTypeOf(String.class);
  }

  private static boolean declaresForm(BeanDescription type) {
    return type.getClassAnnotations().has(JsonFormat.class)
        || Stream.concat(type.getConstructors().stream(), type.getFactoryMethods().stream())
            .anyMatch(creator -> creator.hasAnnotation(JsonCreator.class));
  }

  private static boolean declaresForm(BeanProperty property, Class<?> type) {
    boolean omitsContent =
        property.getMetadata().getContentNulls() == Nulls.SKIP
            || property.getAnnotation(JsonIgnoreProperties.class) != null
            || property.getAnnotation(JsonIncludeProperties.class) != null;
    return property.getAnnotation(JsonFormat.class) != null
        || (omitsContent && (type.isArray() || Map.class.isAssignableFrom(type)));
  }

  private static Object readScalar(
      JsonDeserializer<?> jackson, JsonParser parser, DeserializationContext context)
      throws IOException {
    JsonToken token = parser.currentToken();
    String literal = parser.getText();
    Watched watched = new Watched(parser);

    try {
      Object value = jackson.deserialize(watched, context);
      if (watched.hasFraction && value instanceof TemporalAccessor) {
        return context.reportInputMismatch(jackson, "a part of a date or time is not an integer");
      }
      return Meanings.check(token, literal, value);
    } catch (IllegalArgumentException | DateTimeException | ArithmeticException invalid) {
      return context.reportInputMismatch(jackson, "%s", describe(literal, invalid));
    }
  }

  /** Jackson's own loop bypasses the deserializer of the elements. */
  private static Object readPrimitives(
      JsonDeserializer<?> jackson, JsonParser parser, DeserializationContext context)
      throws IOException {
    Class<?> type = jackson.handledType();
    if (!parser.isExpectedStartArrayToken()) {
      // Only bytes have a form in Base64 that does not depend on a byte order.
      return type == byte[].class
          ? readScalar(jackson, parser, context)
          : context.handleUnexpectedToken(type, parser);
    }

    JsonDeserializer<Object> element =
        context.findRootValueDeserializer(context.constructType(type.getComponentType()));
    List<Object> values = new ArrayList<>();
    try {
      while (parser.nextToken() != JsonToken.END_ARRAY) {
        values.add(
            parser.hasToken(JsonToken.VALUE_NULL)
                ? element.getNullValue(context)
                : element.deserialize(parser, context));
      }
    } catch (JsonMappingException invalid) {
      throw JsonMappingException.wrapWithPath(invalid, type, values.size());
    }

    Object array = Array.newInstance(type.getComponentType(), values.size());
    for (int index = 0; index < values.size(); index++) {
      Array.set(array, index, values.get(index));
    }
    return array;
  }

  /** With the keys "7" and "07", the second entry would replace the first. */
  private static Object readMap(
      JsonDeserializer<?> jackson, JsonParser parser, DeserializationContext context)
      throws IOException {
    Watched watched = new Watched(parser);
    Object value = jackson.deserialize(watched, context);
    if (value instanceof Map<?, ?> map && map.size() < watched.memberCount) {
      return context.reportInputMismatch(jackson, "two keys have the same value");
    }
    return value;
  }

  /** Jackson would round a large integer for a class that has a constructor with a double. */
  private static Object readWrappedDouble(
      JsonDeserializer<?> jackson, JsonParser parser, DeserializationContext context)
      throws IOException {
    if (parser.currentToken().isNumeric()) {
      context.readValue(parser, double.class);
    }
    return jackson.deserialize(parser, context);
  }

  private static String describe(String literal, RuntimeException invalid) {
    boolean isOwn = invalid.getClass() == IllegalArgumentException.class;
    return "\"%s\" %s%s"
        .formatted(ExactValues.shown(literal), isOwn ? "" : "is invalid: ", invalid.getMessage());
  }

  private interface Reading {
    Object read(JsonDeserializer<?> jackson, JsonParser parser, DeserializationContext context)
        throws IOException;
  }

  private static final class Checked extends DelegatingDeserializer {
    private static final long serialVersionUID = 1;

    private final transient Reading reading;

    Checked(JsonDeserializer<?> jackson, Reading reading) {
      super(jackson);
      this.reading = reading;
    }

    @Override
    protected JsonDeserializer<?> newDelegatingInstance(JsonDeserializer<?> jackson) {
      return new Checked(jackson, reading);
    }

    @Override
    public JsonDeserializer<?> createContextual(
        DeserializationContext context, @Nullable BeanProperty property)
        throws JsonMappingException {
      JsonDeserializer<?> checked = super.createContextual(context, property);
      return property != null && declaresForm(property, handledType())
          ? checked.getDelegatee()
          : checked;
    }

    @Override
    public Object deserialize(JsonParser parser, DeserializationContext context)
        throws IOException {
      return reading.read(_delegatee, parser, context);
    }
  }

  private static final class CheckedKey extends KeyDeserializer {
    private final JavaType type;
    private final KeyDeserializer jackson;

    CheckedKey(JavaType type, KeyDeserializer jackson) {
      this.type = type;
      this.jackson = jackson;
    }

    @Override
    public Object deserializeKey(String key, DeserializationContext context) throws IOException {
      if (type.isTypeOrSubTypeOf(Number.class)) {
        return context.readTreeAsValue(TextNode.valueOf(key), type);
      }

      try {
        return Meanings.check(JsonToken.VALUE_STRING, key, jackson.deserializeKey(key, context));
      } catch (IllegalArgumentException | DateTimeException invalid) {
        return context.reportInputMismatch(type, "the key %s", describe(key, invalid));
      }
    }
  }

  /** Observes the content of the array or object at which a parser stands. */
  private static final class Watched extends JsonParserDelegate {
    private final JsonStreamContext container;
    private int memberCount;
    private boolean hasFraction;

    Watched(JsonParser parser) {
      super(parser);
      container = parser.getParsingContext();
      // The parser is past the start of an object whose type ID has been read.
      memberCount = parser.hasToken(JsonToken.FIELD_NAME) ? 1 : 0;
    }

    @Override
    public @Nullable JsonToken nextToken() throws IOException {
      JsonToken token = super.nextToken();
      if (container.equals(getParsingContext())) {
        memberCount += token == JsonToken.FIELD_NAME ? 1 : 0;
        hasFraction |=
            container.inArray()
                && token == JsonToken.VALUE_NUMBER_FLOAT
                && getDoubleValue() % 1 != 0;
      }
      return token;
    }
  }
}
