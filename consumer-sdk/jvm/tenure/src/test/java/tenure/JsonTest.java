package tenure;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.DynamicTest.dynamicTest;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.type.TypeReference;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/** The cases that the JSON decoders of all languages share. Java follows Rust's results. */
class JsonTest {
  /** The cases that Rust rejects and Java reads, as {@code docs/reference/decoders.md} says. */
  private static final Map<String, String> READ_BY_JAVA =
      Map.of(
          "decimal | null", "null",
          "list | null", "null",
          "money | 0.12345678901234567890123456789", "0.12345678901234567890123456789",
          "money | \"0.12345678901234567890123456789\"", "0.12345678901234567890123456789",
          "time | 1700000000123", "2023-11-14T22:13:20.123Z",
          "any | Infinity", "Infinity",
          "any | {\"v\": {\"a\": [1, 1.000000000000000001]}}", "{a=[1, 1.000000000000000001]}",
          "tagged | {\"kind\": \"a\", \"v\": 1.000000000000000001}", "1.0");

  private enum Status {
    CREATED,
    PAID
  }

  private record Field<T>(T v) {}

  private record Envelope<T>(Field<T> payload) {}

  /** Jackson buffers the members that precede the type's name. */
  @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind")
  @JsonSubTypes(@JsonSubTypes.Type(value = Sent.class, name = "a"))
  private interface Event {}

  private record Sent(@JsonFormat(pattern = "yyyyMMddX") Instant v, Instant sent) implements Event {
    @Override
    public String toString() {
      return v + " " + sent;
    }
  }

  @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind")
  @JsonSubTypes(@JsonSubTypes.Type(value = A.class, name = "a"))
  private interface Tagged {}

  private record A(double v) implements Tagged {}

  @TestFactory
  Stream<DynamicTest> recordsAreDecodedExactlyOrRejected() throws IOException {
    return Files.readAllLines(Path.of(Fixture.variable("JSON_CASES"))).stream()
        .filter(line -> !line.isEmpty() && !line.startsWith("#"))
        .map(line -> dynamicTest(line, () -> check(line.split(" \\| "))));
  }

  @Test
  void missingMemberIsNullUnlessItIsPrimitive() throws Exception {
    record Amount(long cents) {}
    RawRecord empty = recordOf("{}".getBytes(UTF_8));

    assertNull(field(empty, new TypeReference<Field<String>>() {}));
    assertThrows(Reject.class, () -> Decoder.json(Amount.class).decode(empty));
  }

  private static RawRecord recordOf(byte[] json) {
    return new RawRecord("orders", "id", 0, 0, null, null, json, List.of());
  }

  private static void check(String[] columns) throws Exception {
    String type = columns[0];
    boolean isWhole = columns[1].startsWith("{") || columns[1].startsWith("\\x");
    byte[] json = unescape(isWhole ? columns[1] : "{\"v\":" + columns[1] + "}");
    RawRecord record = recordOf(json);
    String expected = expected(type, columns[1], columns[2]);

    if (expected.startsWith("!")) {
      assertThrows(Reject.class, () -> decode(type, record));
    } else {
      assertEquals(parse(type, new String(unescape(expected), UTF_8)), decode(type, record));
    }
  }

  /** An untyped field keeps every digit, where Rust has a double. */
  private static String expected(String type, String input, String resultInRust) {
    String usual =
        type.equals("any") && Character.isDigit(input.charAt(0))
            ? new BigDecimal(input).toPlainString()
            : resultInRust;
    return READ_BY_JAVA.getOrDefault(type + " | " + input, usual);
  }

  private static Object decode(String type, RawRecord record) throws Exception {
    return switch (type) {
      case "int" -> field(record, new TypeReference<Field<Long>>() {});
      case "optional" ->
          Objects.toString(field(record, new TypeReference<Field<Long>>() {}), "none");
      case "wide" -> field(record, new TypeReference<Field<BigInteger>>() {});
      case "float" -> field(record, new TypeReference<Field<Double>>() {});
      case "single" -> field(record, new TypeReference<Field<Float>>() {});
      case "string" -> field(record, new TypeReference<Field<String>>() {});
      case "time" -> field(record, new TypeReference<Field<Instant>>() {});
      case "local" -> field(record, new TypeReference<Field<LocalDateTime>>() {}).toString();
      case "date" -> field(record, new TypeReference<Field<LocalDate>>() {}).toString();
      case "clock" -> field(record, new TypeReference<Field<LocalTime>>() {});
      case "span" -> field(record, new TypeReference<Field<Duration>>() {});
      case "times" -> plain(field(record, new TypeReference<Field<List<Instant>>>() {}));
      case "pairs" -> plain(field(record, new TypeReference<Field<List<List<Instant>>>>() {}));
      case "dates" ->
          plain(
              List.copyOf(
                  field(record, new TypeReference<Field<Map<String, LocalDate>>>() {}).values()));
      case "any" -> plain(field(record, new TypeReference<Field<Object>>() {}));
      case "money", "decimal" -> plain(field(record, new TypeReference<Field<BigDecimal>>() {}));
      case "list" -> plain(field(record, new TypeReference<Field<List<BigDecimal>>>() {}));
      case "enum" -> field(record, new TypeReference<Field<Status>>() {}).name();
      case "bool" -> field(record, new TypeReference<Field<Boolean>>() {}).toString();
      case "ints" -> Arrays.toString(field(record, new TypeReference<Field<long[]>>() {}));
      case "floats" -> Arrays.toString(field(record, new TypeReference<Field<double[]>>() {}));
      case "envelope" -> enveloped(record, new TypeReference<Envelope<Long>>() {});
      case "enveloped time" -> enveloped(record, new TypeReference<Envelope<Instant>>() {});
      case "event" -> Decoder.json(Event.class).decode(record).toString();
      case "tagged" -> ((A) Decoder.json(Tagged.class).decode(record)).v();
      default -> throw new IllegalArgumentException("unknown type " + type);
    };
  }

  private static Object parse(String type, String text) {
    return switch (type) {
      case "int", "envelope" -> Long.valueOf(text);
      case "wide" -> new BigInteger(text);
      case "float", "tagged" -> Double.valueOf(text.replace("inf", "Infinity"));
      case "single" -> Float.valueOf(text);
      case "time", "enveloped time" -> Instant.parse(text);
      case "clock" -> LocalTime.parse(text);
      case "span" -> Duration.parse(text);
      default -> text;
    };
  }

  private static <T> T field(RawRecord record, TypeReference<Field<T>> type) throws Exception {
    return Decoder.json(type).decode(record).v();
  }

  private static <T> T enveloped(RawRecord record, TypeReference<Envelope<T>> type)
      throws Exception {
    return Decoder.json(type).decode(record).payload().v();
  }

  private static String plain(Object value) {
    if (value instanceof List<?> items) {
      return items.stream().map(JsonTest::plain).collect(Collectors.joining(" "));
    }
    return value instanceof BigDecimal number ? number.toPlainString() : String.valueOf(value);
  }

  /** Replaces each {@code \xHH} by its byte. */
  private static byte[] unescape(String text) {
    return Pattern.compile("\\\\x(..)")
        .matcher(new String(text.getBytes(UTF_8), ISO_8859_1))
        .replaceAll(
            found ->
                Matcher.quoteReplacement(Character.toString(Integer.parseInt(found.group(1), 16))))
        .getBytes(ISO_8859_1);
  }
}
