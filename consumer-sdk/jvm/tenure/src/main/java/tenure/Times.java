package tenure;

import static tenure.Meanings.require;

import com.fasterxml.jackson.core.JsonToken;
import java.math.BigDecimal;
import java.text.ParsePosition;
import java.text.SimpleDateFormat;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.format.ResolverStyle;
import java.time.temporal.TemporalAccessor;
import java.util.Calendar;
import java.util.Date;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.xml.datatype.XMLGregorianCalendar;
import org.jspecify.annotations.Nullable;

/** The rules of {@link Meanings} for dates, times and durations. */
@SuppressWarnings("JavaUtilDate") // The application chooses the types.
final class Times {
  /** A number that leads beyond these years has a smaller unit, or is no count at all. */
  private static final Instant FIRST = Instant.parse("0001-01-01T00:00:00Z");

  private static final Instant LAST = Instant.parse("9999-12-31T23:59:59.999999999Z");

  private static final List<Class<?>> TYPES =
      List.of(
          TemporalAccessor.class,
          Duration.class,
          Date.class,
          Calendar.class,
          XMLGregorianCalendar.class);

  private static final int NANO_DIGITS = 9;
  private static final Pattern NUMBER = Pattern.compile("-?[\\d.]+");
  private static final Pattern SHORT_INTEGER = Pattern.compile("-?\\d{1,18}");
  private static final Pattern MIDNIGHT = Pattern.compile(".*T00:00(:00(\\.0*)?)?Z?");

  /** From 2023 to 20231114221320. */
  private static final Pattern COMPACT_DATE =
      Pattern.compile("(19|20)\\d\\d((0[1-9]|1[0-2])(\\d\\d){0,4})?");

  private static final Pattern ISO_DATE =
      Pattern.compile(
          "(?<date>\\d{4}-\\d\\d-\\d\\d)(T(?<time>[\\d:]+)(\\.(?<fraction>\\d+))?(?<offset>.+)?)?");

  /** Accepts 24:00, as ISO 8601 does. */
  private static final DateTimeFormatter TIME =
      DateTimeFormatter.ISO_LOCAL_TIME.withResolverStyle(ResolverStyle.SMART);

  private Times() {}

  static boolean isTime(Class<?> type) {
    for (Class<?> time : TYPES) {
      if (time.isAssignableFrom(type)) {
        return true;
      }
    }
    return false;
  }

  /** Whether {@code text} is an integer, other than 0, that as seconds is within the years. */
  static boolean mayBeSeconds(String text) {
    if (!SHORT_INTEGER.matcher(text.trim()).matches()) {
      return false;
    }

    long count = Long.parseLong(text.trim());
    return count != 0 && count >= FIRST.getEpochSecond() && count <= LAST.getEpochSecond();
  }

  static void check(JsonToken token, String text, Object value) {
    if (token.isNumeric() || NUMBER.matcher(text).matches()) {
      checkNumber(token, text, value);
    } else if (isLegacy(value)) {
      checkLegacy(text, value);
    } else if (value instanceof LocalDate) {
      require(!text.contains("T") || MIDNIGHT.matcher(text).matches(), "would lose its time");
    } else if (value instanceof LocalDateTime) {
      require(!text.endsWith("Z"), "would lose its offset: declare its field as Instant");
    } else if (value instanceof LocalTime) {
      require(!text.contains("T"), "would lose its date");
    }
  }

  private static void checkNumber(JsonToken token, String text, Object value) {
    // Jackson writes seconds with nine decimal places. Other producers count in any unit.
    if (value instanceof Duration) {
      BigDecimal number = new BigDecimal(text);
      require(
          number.signum() == 0 || number.scale() == NANO_DIGITS,
          "has no unit: declare it with @JsonFormat(pattern = \"SECONDS\"), for example");
      return;
    }

    Instant instant = instantOf(value);
    if (instant == null) {
      return;
    }

    require(
        token.isNumeric() || !COMPACT_DATE.matcher(text).matches(),
        "may be a date or a count of milliseconds: declare its form with @JsonFormat");
    require(
        !instant.isBefore(FIRST) && !instant.isAfter(LAST),
        "is outside the years 1 to 9999, so it has another unit: declare its field as long");

    // Jackson reads a number with a fraction or an exponent as seconds.
    if (token == JsonToken.VALUE_NUMBER_FLOAT || text.contains(".")) {
      BigDecimal seconds =
          BigDecimal.valueOf(instant.getEpochSecond())
              .add(BigDecimal.valueOf(instant.getNano(), NANO_DIGITS));
      require(seconds.compareTo(new BigDecimal(text)) == 0, "would be rounded");
    }
  }

  /** Jackson assumes UTC, keeps milliseconds, and reads February 30 as a day of March. */
  private static void checkLegacy(String text, Object value) {
    Matcher parts = ISO_DATE.matcher(text);
    if (!parts.matches()) {
      require(!text.contains(",") || isRfc1123(text), "is not a date");
      return;
    }

    LocalDate date = LocalDate.parse(parts.group("date"));
    if (parts.group("time") == null) {
      // West of Greenwich, midnight UTC is on the day before.
      require(
          !(value instanceof java.sql.Date day) || day.toLocalDate().equals(date),
          "is another day in this JVM's time zone: declare its field as LocalDate");
      return;
    }

    TIME.parse(parts.group("time"));
    require(parts.group("offset") != null, "has no offset: declare its field as LocalDateTime");
    require(
        parts.group("fraction") == null || parts.group("fraction").matches("\\d{1,3}0*"),
        "would be cut to milliseconds: declare its field as Instant");
  }

  private static boolean isRfc1123(String text) {
    SimpleDateFormat format = new SimpleDateFormat("EEE, dd MMM yyyy HH:mm:ss zzz", Locale.US);
    format.setLenient(false);

    ParsePosition end = new ParsePosition(0);
    return format.parse(text, end) != null && end.getIndex() == text.length();
  }

  private static boolean isLegacy(Object value) {
    return value instanceof Date
        || value instanceof Calendar
        || value instanceof XMLGregorianCalendar;
  }

  private static @Nullable Instant instantOf(Object value) {
    if (value instanceof Instant
        || value instanceof OffsetDateTime
        || value instanceof ZonedDateTime) {
      return Instant.from((TemporalAccessor) value);
    }
    if (value instanceof LocalDate date) {
      return date.atStartOfDay().toInstant(ZoneOffset.UTC);
    }
    if (value instanceof XMLGregorianCalendar calendar) {
      return calendar.toGregorianCalendar().toInstant();
    }
    if (value instanceof Calendar calendar) {
      return calendar.toInstant();
    }
    return value instanceof Date date ? Instant.ofEpochMilli(date.getTime()) : null;
  }
}
