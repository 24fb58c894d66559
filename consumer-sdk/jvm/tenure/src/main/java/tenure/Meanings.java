package tenure;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.core.JsonToken;
import java.io.File;
import java.util.List;
import java.util.Locale;
import java.util.TimeZone;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Compares a value that Jackson has read with its JSON. */
final class Meanings {
  private static final Pattern BOOLEAN = Pattern.compile("(?i)true|false|0|1");
  private static final Pattern ORDINAL = Pattern.compile("-?\\d+");
  private static final Pattern REGION = Pattern.compile("([A-Z]{2}|\\d{3})?");
  private static final Pattern HEX_UUID =
      Pattern.compile("\\p{XDigit}{8}(-\\p{XDigit}{4}){3}-\\p{XDigit}{12}");

  private Meanings() {}

  /**
   * Returns {@code value}, which was read from JSON that starts with {@code token}.
   *
   * @throws IllegalArgumentException if it is a guess, or lacks a part of the JSON. The message
   *     continues a sentence that starts with the literal.
   */
  static Object check(JsonToken token, String literal, @Nullable Object value) {
    if (value == null) {
      throw new IllegalArgumentException("would be read as null");
    }

    String text = literal.trim();
    if (value instanceof Boolean || value instanceof AtomicBoolean) {
      require(BOOLEAN.matcher(text).matches(), "is not a Boolean");
    } else if (value instanceof Enum<?> constant) {
      require(
          !ORDINAL.matcher(text).matches() || isNameOf(constant, text),
          "is not the name of a constant: declare an enum's numbers with @JsonValue");
    } else if (Times.isTime(value.getClass())) {
      Times.check(token, text, value);
    } else if (!(value instanceof Number)) {
      require(!token.isNumeric() && !token.isBoolean(), "is not a string");
      checkText(literal, value);
    }
    return value;
  }

  static void require(boolean isSatisfied, String problem) {
    if (!isSatisfied) {
      throw new IllegalArgumentException(problem);
    }
  }

  private static void checkText(String literal, Object value) {
    ExactValues.text(value instanceof char[] characters ? new String(characters) : literal);

    String text = literal.trim();
    if (value instanceof UUID) {
      // Jackson reads any 22 or 24 characters as Base64, in a byte order that .NET does not use.
      require(HEX_UUID.matcher(text).matches(), "is not a UUID of 36 characters");
    } else if (value instanceof TimeZone zone) {
      require(!zone.getID().equals("GMT") || text.equals("GMT"), "is not a time zone");
    } else if (value instanceof Locale locale) {
      // Jackson reads the script of "zh-Hant-TW" as its country.
      require(REGION.matcher(locale.getCountry()).matches(), "has no country in second place");
    } else if (value instanceof File) {
      require(text.equals(literal), "would lose its outer spaces");
    }
  }

  /** Whether an annotation gives the constant this number. Its position depends on the reader. */
  private static boolean isNameOf(Enum<?> constant, String number) {
    if (Json.MAPPER.valueToTree(constant).asText().equals(number)) {
      return true;
    }

    try {
      JsonAlias aliases =
          constant.getDeclaringClass().getField(constant.name()).getAnnotation(JsonAlias.class);
      return aliases != null && List.of(aliases.value()).contains(number);
    } catch (NoSuchFieldException impossible) {
      throw new LinkageError("an enum has a field for each constant", impossible);
    }
  }
}
