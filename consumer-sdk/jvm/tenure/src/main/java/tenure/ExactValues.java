package tenure;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.deser.std.StdScalarDeserializer;
import com.fasterxml.jackson.databind.module.SimpleModule;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.math.MathContext;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * Deserializes numbers and text without changing them. Jackson would truncate, round or convert.
 */
final class ExactValues {
  /** Expanding a larger exponent would take too long. */
  private static final int DIGITS_MAX = 1000;

  /** A number of this length without an exponent is in the range of a long and of a float. */
  private static final int SHORT_LENGTH_MAX = 18;

  private static final int SHOWN_MAX = 60;
  private static final Set<String> NON_FINITE = Set.of("NaN", "Infinity", "-Infinity");

  private ExactValues() {}

  static SimpleModule module() {
    SimpleModule module = new SimpleModule();
    add(module, ExactValues::whole, Long.class, long.class);
    add(module, literal -> Math.toIntExact(whole(literal)), Integer.class, int.class);
    add(module, literal -> integer(literal).shortValueExact(), Short.class, short.class);
    add(module, literal -> integer(literal).byteValueExact(), Byte.class, byte.class);
    add(module, literal -> binary(literal, Double::valueOf), Double.class, double.class);
    add(module, literal -> binary(literal, Float::valueOf), Float.class, float.class);

    add(module, ExactValues::integer, BigInteger.class);
    add(module, ExactValues::decimal, BigDecimal.class);
    add(module, ExactValues::text, String.class);
    add(module, literal -> new AtomicLong(integer(literal).longValueExact()), AtomicLong.class);
    add(
        module,
        literal -> new AtomicInteger(integer(literal).intValueExact()),
        AtomicInteger.class);

    module.setDeserializerModifier(new CheckedValues());
    return module;
  }

  private static <T> void add(
      SimpleModule module, Function<String, T> parse, Class<T> boxed, Class<T> primitive) {
    add(module, parse, boxed);
    add(module, parse, primitive);
  }

  private static <T> void add(SimpleModule module, Function<String, T> parse, Class<T> type) {
    module.addDeserializer(type, new Scalar<>(type, parse));
  }

  private static BigDecimal decimal(String literal) {
    try {
      if (literal.length() <= 3 * DIGITS_MAX) {
        return new BigDecimal(literal);
      }
    } catch (NumberFormatException invalid) {
      throw new IllegalArgumentException(
          "is not a finite number; if Kafka Connect wrote it in Base64, set decimal.format=NUMERIC",
          invalid);
    }
    throw new ArithmeticException();
  }

  /** Whether {@code literal} is a short number with this many decimal points and no exponent. */
  private static boolean isShort(String literal, int pointCount) {
    int first = literal.startsWith("-") ? 1 : 0;
    int foundCount = 0;
    for (int at = first; at < literal.length(); at++) {
      char each = literal.charAt(at);
      if (each == '.') {
        foundCount++;
      } else if (each < '0' || each > '9') {
        return false;
      }
    }

    boolean hasDigit = literal.length() > first + foundCount;
    return hasDigit && foundCount == pointCount && literal.length() <= SHORT_LENGTH_MAX;
  }

  private static long whole(String literal) {
    return isShort(literal, 0) ? Long.parseLong(literal) : integer(literal).longValueExact();
  }

  private static BigInteger integer(String literal) {
    BigDecimal number = decimal(literal).stripTrailingZeros();
    if (number.scale() > 0) {
      throw new IllegalArgumentException("is not an integer");
    }
    if (number.scale() < -DIGITS_MAX) {
      throw new ArithmeticException();
    }
    return number.toBigIntegerExact();
  }

  /** A fraction is rounded, as its producer expects. An integer must not change. */
  private static <T extends Number> T binary(String literal, Function<String, T> parse) {
    if (isShort(literal, 1) || NON_FINITE.contains(literal)) {
      return parse.apply(literal);
    }

    BigDecimal number = decimal(literal);
    T value = parse.apply(literal);
    if (Double.isInfinite(value.doubleValue())
        || (value.doubleValue() == 0 && number.signum() != 0)) {
      throw new ArithmeticException();
    }

    boolean isInteger =
        literal.chars().noneMatch(each -> each == '.' || each == 'e' || each == 'E');
    if (isInteger && !isNotationOf(number, value)) {
      throw new IllegalArgumentException(
          "would be rounded: declare its field as long or BigDecimal");
    }
    return value;
  }

  /**
   * Whether {@code number} is {@code value} as Java prints it, or rounded to as many digits as it
   * has.
   */
  private static boolean isNotationOf(BigDecimal number, Number value) {
    MathContext digits = new MathContext(number.stripTrailingZeros().precision());
    return new BigDecimal(value.doubleValue()).round(digits).compareTo(number) == 0
        || new BigDecimal(value.toString()).compareTo(number) == 0;
  }

  /** A driver would store an unpaired surrogate as a question mark. */
  static String text(String literal) {
    for (int at = 0; at < literal.length(); at++) {
      if (Character.isSurrogate(literal.charAt(at))) {
        if (Character.isBmpCodePoint(literal.codePointAt(at))) {
          throw new IllegalArgumentException("has a hex escape that is half of a character");
        }
        at++;
      }
    }
    return literal;
  }

  static String shown(String literal) {
    return literal.length() > SHOWN_MAX ? literal.substring(0, SHOWN_MAX) + "..." : literal;
  }

  /**
   * Parses a value from its literal. An {@code ArithmeticException} means that it is out of range.
   */
  static final class Scalar<T> extends StdScalarDeserializer<T> {
    private static final long serialVersionUID = 1;

    private final transient Function<String, T> parse;

    Scalar(Class<T> type, Function<String, T> parse) {
      super(type);
      this.parse = parse;
    }

    @Override
    public T deserialize(JsonParser parser, DeserializationContext context) throws IOException {
      boolean isText = handledType() == String.class;
      JsonToken token = parser.currentToken();
      if (token != JsonToken.VALUE_STRING && (isText || !token.isNumeric())) {
        return context.reportInputMismatch(
            this, "expected a %s, not %s", isText ? "string" : "number", shown(parser.getText()));
      }

      String literal = parser.getText();
      try {
        return parse.apply(literal);
      } catch (ArithmeticException overflow) {
        return context.reportInputMismatch(
            this, "%s is out of range for %s", shown(literal), handledType().getSimpleName());
      } catch (IllegalArgumentException invalid) {
        return context.reportInputMismatch(this, "%s %s", shown(literal), invalid.getMessage());
      }
    }

    @Override
    public @Nullable T getNullValue(DeserializationContext context) throws JsonMappingException {
      return handledType().isPrimitive()
          ? context.reportInputMismatch(this, "expected a number, but it is null or missing")
          : null;
    }
  }
}
