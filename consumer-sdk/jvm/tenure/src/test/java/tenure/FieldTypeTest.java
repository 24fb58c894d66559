package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.DynamicTest.dynamicTest;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonSetter;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.annotation.Nulls;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.annotation.JsonDeserialize;
import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.sql.Timestamp;
import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.Month;
import java.time.OffsetDateTime;
import java.time.Period;
import java.time.Year;
import java.time.YearMonth;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.util.Calendar;
import java.util.Date;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TimeZone;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/**
 * A field of any type gets what its JSON means, or the record is rejected.
 *
 * <p>A case is {@code TYPE | JSON | RESULT}. The type is a component of {@link Fields}, and the
 * result is the value as JSON, or {@code !}.
 */
class FieldTypeTest {
  private static final String ID = "\"123e4567-e89b-12d3-a456-426614174000\"";

  private enum Status {
    CREATED,
    PAID,
    @JsonAlias("2")
    REFUNDED
  }

  private enum Coded {
    CREATED,
    PAID;

    @JsonValue
    int code() {
      return ordinal() + 1;
    }
  }

  private enum Named {
    CREATED,
    PAID;

    @JsonValue
    String label() {
      return name().toLowerCase(Locale.ROOT);
    }
  }

  private enum Created {
    LOW,
    HIGH;

    @JsonCreator
    static Created of(int level) {
      return level > 9 ? HIGH : LOW;
    }
  }

  @JsonFormat(shape = JsonFormat.Shape.NUMBER)
  private enum Numbered {
    CREATED,
    PAID
  }

  public static final class Weight {
    public final double grams;

    public Weight(double grams) {
      this.grams = grams;
    }
  }

  private static final class NonZero extends JsonDeserializer<Boolean> {
    @Override
    public Boolean deserialize(JsonParser parser, DeserializationContext context)
        throws IOException {
      return parser.getIntValue() != 0;
    }
  }

  private record ByPosition(@JsonFormat(shape = JsonFormat.Shape.NUMBER) Status v) {}

  private record Custom(@JsonDeserialize(using = NonZero.class) boolean v) {}

  private record Seconds(@JsonFormat(pattern = "SECONDS") Duration v) {}

  private record Local(@JsonFormat(pattern = "yyyy-MM-dd'T'HH:mm", timezone = "UTC") Date v) {}

  private record UnixSeconds(
      @JsonFormat(with = JsonFormat.Feature.READ_DATE_TIMESTAMPS_AS_NANOSECONDS) Instant v) {}

  private record UnixMillis(
      @JsonFormat(without = JsonFormat.Feature.READ_DATE_TIMESTAMPS_AS_NANOSECONDS) Instant v) {}

  private record AnyNumber(@JsonFormat(shape = JsonFormat.Shape.NUMBER) Instant v) {}

  private record Compact(@JsonFormat(pattern = "yyyyMMddHH", timezone = "UTC") Instant v) {}

  private record Sparse(@JsonSetter(contentNulls = Nulls.SKIP) int[] v) {}

  private record Filtered(@JsonIgnoreProperties("2") Map<Integer, String> v) {}

  @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "kind")
  @JsonSubTypes(@JsonSubTypes.Type(value = Event.class, name = "a"))
  private interface Tagged {}

  private record Event(Status status, Map<Integer, Integer> counts) implements Tagged {}

  private record Field<T>(T v) {}

  private record Flag(boolean v) {}

  private record Fields(
      Status status,
      Coded coded,
      Named named,
      Created created,
      Numbered numbered,
      Month month,
      DayOfWeek weekday,
      List<Status> statuses,
      EnumSet<Status> statusSet,
      ByPosition byPosition,
      Tagged tagged,
      Boolean bool,
      Flag flag,
      AtomicBoolean atomicBool,
      Custom custom,
      Number number,
      AtomicLong atomicLong,
      Weight weight,
      boolean[] bools,
      byte[] bytes,
      short[] shorts,
      int[] ints,
      long[] longs,
      float[] floats,
      double[] doubles,
      double[][] matrix,
      Sparse sparse,
      Character character,
      char[] chars,
      CharSequence sequence,
      StringBuilder builder,
      List<String> strings,
      Set<String> set,
      UUID uuid,
      URI uri,
      File file,
      Locale locale,
      TimeZone zone,
      Map<String, Integer> byString,
      Map<Integer, Map<Integer, Integer>> nested,
      Map<Byte, Integer> byByte,
      Map<Double, Integer> byDouble,
      Map<UUID, Integer> byUuid,
      Map<Instant, Integer> byInstant,
      Map<Date, Integer> byDate,
      EnumMap<Status, Integer> byStatus,
      Filtered filtered,
      Instant instant,
      UnixSeconds unixSeconds,
      UnixMillis unixMillis,
      AnyNumber anyNumber,
      Compact compact,
      OffsetDateTime offsetTime,
      ZonedDateTime zonedTime,
      LocalDate day,
      LocalDateTime dayTime,
      LocalTime time,
      Year year,
      YearMonth yearMonth,
      ZoneOffset offset,
      Period period,
      Duration duration,
      Seconds seconds,
      Date date,
      Calendar calendar,
      Timestamp timestamp,
      Local local) {}

  @TestFactory
  Stream<DynamicTest> enumIsReadByItsDeclaredNames() {
    return cases(
        """
        status | "PAID" | "PAID"
        status | 1 | !
        status | "1" | !
        status | " 1" | !
        status | "2" | "REFUNDED"
        status | "paid" | !
        status | "" | !
        status | true | !
        status | null | null
        statuses | ["PAID",0] | !
        statusSet | [1] | !
        month | 1 | !
        month | "JANUARY" | "JANUARY"
        weekday | 1 | !
        tagged | {"status":1,"kind":"a"} | !
        coded | 1 | 1
        coded | "2" | 2
        coded | 0 | !
        named | "paid" | "paid"
        named | 1 | !
        created | 10 | "HIGH"
        numbered | 1 | 1
        byPosition | {"v":1} | {"v":1}
        """);
  }

  @TestFactory
  Stream<DynamicTest> booleanHasTwoValues() {
    return cases(
        """
        bool | true | true
        bool | "False" | false
        bool | 1 | true
        bool | 0 | false
        bool | 2 | !
        bool | -1 | !
        bool | 0.5 | !
        bool | "yes" | !
        bool | "" | !
        bool | "null" | !
        bool | [true] | !
        flag | {"v":2} | !
        flag | {"v":""} | !
        flag | {"v":null} | !
        flag | {} | !
        atomicBool | 2 | !
        custom | {"v":2} | {"v":true}
        """);
  }

  @TestFactory
  Stream<DynamicTest> numberIsExactInEveryContainer() {
    return cases(
        """
        number | 1.50 | 1.50
        number | "" | !
        atomicLong | "4294967297" | 4294967297
        weight | 1.5 | {"grams":1.5}
        weight | 9007199254740993 | !
        bools | [true,0] | [true,false]
        bools | [2] | !
        bools | [null] | !
        bytes | "AQI=" | "AQI="
        bytes | [1,-56] | "Acg="
        bytes | [200] | !
        bytes | [1.5] | !
        shorts | [32768] | !
        ints | [1,"2"] | [1,2]
        ints | [] | []
        ints | [1.5] | !
        ints | [null] | !
        ints | [""] | !
        ints | 1 | !
        ints | "" | !
        longs | [9223372036854775808] | !
        floats | [0.1] | [0.1]
        floats | [16777217] | !
        floats | [1e39] | !
        floats | "P4AAAA==" | !
        doubles | [0.1,3,NaN] | [0.1,3.0,"NaN"]
        doubles | [9007199254740993] | !
        doubles | [1e400] | !
        doubles | [1e-400] | !
        matrix | [[9007199254740993]] | !
        sparse | {"v":[1,null]} | {"v":[1]}
        """);
  }

  @TestFactory
  Stream<DynamicTest> textIsReadOnlyFromAString() {
    return cases(
        """
        character | "a" | "a"
        character | " " | " "
        character | 65 | !
        character | "" | !
        character | "ab" | !
        character | "\\ud83d" | !
        chars | "ab" | "ab"
        chars | ["a","b"] | "ab"
        chars | "\\ud83d" | !
        sequence | "a" | "a"
        sequence | true | !
        builder | 1 | !
        strings | [1] | !
        strings | "a" | !
        strings | "" | !
        set | ["a","a"] | ["a"]
        uuid | $ID | $ID
        uuid | "cus_0123456789abcdefgA" | !
        uuid | "" | !
        uri | "https://example.com/a" | "https://example.com/a"
        uri | 1 | !
        file | "a " | !
        locale | "de-CH" | "de_CH"
        locale | "zh-Hant-TW" | !
        zone | "Europe/Paris" | "Europe/Paris"
        zone | "Pacific Standard Time" | !
        """);
  }

  @TestFactory
  Stream<DynamicTest> keyFollowsTheRulesOfItsType() {
    return cases(
        """
        byString | {"a":1,"a":2} | !
        byString | {"\\ud83d":1} | !
        nested | {"1":{"1":1,"2":2},"02":{}} | {"1":{"1":1,"2":2},"2":{}}
        nested | {"7":{},"07":{}} | !
        nested | {"1":{"7":1,"07":2}} | !
        tagged | {"counts":{"7":1,"07":2},"kind":"a"} | !
        tagged | {"counts":{"7":1},"kind":"a"} | {"kind":"a","status":null,"counts":{"7":1}}
        byByte | {"200":1} | !
        byDouble | {"1.5":1} | {"1.5":1}
        byDouble | {"9007199254740993":1} | !
        byUuid | {$ID:1} | {$ID:1}
        byUuid | {"1-2-3-4-5":1} | !
        byInstant | {"2023-11-14T23:13:00+01:00":1} | {"2023-11-14T22:13:00Z":1}
        byInstant | {"2023-11-14T23:13:00+01:00":1,"2023-11-14T22:13:00Z":2} | !
        byDate | {"2023-02-30":1} | !
        byStatus | {"PAID":1} | {"PAID":1}
        byStatus | {"1":1} | !
        filtered | {"v":{"1":"a","2":"b"}} | {"v":{"1":"a"}}
        """);
  }

  @TestFactory
  Stream<DynamicTest> timeKeepsItsUnitAndAllItsParts() {
    return cases(
        """
        instant | "1700000000123" | "2023-11-14T22:13:20.123Z"
        instant | 1700000000.123456789 | "2023-11-14T22:13:20.123456789Z"
        instant | 1700000000.1234567891 | !
        instant | 1.700000000123E12 | !
        instant | 1e100 | !
        instant | 1700000000 | !
        instant | "1700000000" | !
        instant | 253402300799 | !
        instant | -1 | !
        instant | 0 | "1970-01-01T00:00:00Z"
        offsetTime | 1700000000 | !
        anyNumber | {"v":1700000000} | !
        unixSeconds | {"v":1700000000} | {"v":"2023-11-14T22:13:20Z"}
        unixMillis | {"v":1700000000} | {"v":"1970-01-20T16:13:20Z"}
        compact | {"v":"2023111422"} | {"v":"2023111422"}
        instant | 1700000000123456 | !
        instant | "20231114" | !
        instant | "2023-11-14T22:13:20" | !
        instant | "" | !
        offsetTime | "2023-11-14T23:13:20+01:00" | "2023-11-14T23:13:20+01:00"
        offsetTime | 1700000000123456 | !
        zonedTime | "20231114221320" | !
        day | "2023-11-14" | "2023-11-14"
        day | "2023-11-14T00:00:00" | "2023-11-14"
        day | "2023-11-14T00:00:00.000Z" | "2023-11-14"
        day | "2023-11-14T23:00:00Z" | !
        day | "2023-02-30" | !
        day | 19675 | "2023-11-14"
        day | 20231114 | !
        day | [2023,11,14] | "2023-11-14"
        day | [] | !
        dayTime | "2023-11-14T22:13:20" | "2023-11-14T22:13:20"
        dayTime | "2023-11-14T22:13:20Z" | !
        dayTime | "2023-11-14T22:13:20+01:00" | !
        dayTime | 1700000000123 | !
        dayTime | [2023,11,14,22,13,20] | "2023-11-14T22:13:20"
        dayTime | [2023,11,14,22,13,20.5] | !
        time | "22:13:20" | "22:13:20"
        time | "2023-11-14T22:13:20" | !
        year | 2023 | "2023"
        yearMonth | [2023,11.5] | !
        offset | "+01" | "+01:00"
        period | "P1D" | "P1D"
        period | "" | !
        duration | "PT90S" | "PT1M30S"
        duration | 90.000000000 | "PT1M30S"
        duration | 0 | "PT0S"
        duration | 90 | !
        duration | 1500.0 | !
        seconds | {"v":90} | {"v":"PT1M30S"}
        date | 1700000000123 | "2023-11-14T22:13:20.123+00:00"
        date | 1700000000123456 | !
        date | "2023-11-14T23:13:20.123000+0100" | "2023-11-14T22:13:20.123+00:00"
        date | "2023-11-14" | "2023-11-14T00:00:00.000+00:00"
        date | "Tue, 14 Nov 2023 22:13:20 GMT" | "2023-11-14T22:13:20.000+00:00"
        date | "Tue, 31 Nov 2023 22:13:20 GMT" | !
        date | "2023-11-14T22:13:20" | !
        date | "2023-11-14T22:13:20.123" | !
        date | "2023-11-14T25:13:20Z" | !
        date | "2023-02-30" | !
        date | "20231114" | !
        calendar | "2023-02-30T00:00:00Z" | !
        timestamp | "2023-11-14T22:13:20.123456Z" | !
        local | {"v":"2023-11-14T22:13"} | {"v":"2023-11-14T22:13"}
        """);
  }

  @Test
  void reasonNamesTheFieldAndTheValue() {
    Reject rejection = assertThrows(Reject.class, () -> decode("statuses", "[\"PAID\",1]"));

    Fixture.assertContains(rejection.getMessage(), "v.1: \"1\" is not the name of a constant");
  }

  record Wallet(Map<String, List<Integer>> cards) {}

  @Test
  void summaryOfAReasonNamesOnlyDeclaredFields() {
    RawRecord record = recordOf("{\"cards\": {\"4111\": [1, \"x\"]}}");
    Reject rejection = assertThrows(Reject.class, () -> Decoder.json(Wallet.class).decode(record));

    Fixture.assertContains(
        rejection.getMessage(), "cannot decode JSON at cards.*.1 (", "; details: cards.4111.1: ");
  }

  @Test
  void timeOutOfRangeIsRejectedOutsideAnObjectToo() {
    RawRecord record = recordOf("[2023,2,30]");

    assertThrows(Reject.class, () -> Decoder.json(LocalDate.class).decode(record));
  }

  private static Stream<DynamicTest> cases(String table) {
    return table.lines().map(line -> dynamicTest(line, () -> check(line)));
  }

  private static void check(String line) throws Exception {
    String[] columns = line.replace("$ID", ID).split(" \\| ");
    if (columns[2].equals("!")) {
      assertThrows(Reject.class, () -> decode(columns[0], columns[1]));
    } else {
      assertEquals(columns[2], decode(columns[0], columns[1]));
    }
  }

  private static String decode(String name, String json) throws Exception {
    JavaType type = Json.MAPPER.constructType(Fields.class.getDeclaredField(name).getGenericType());
    Json<Field<?>> decoder =
        new Json<>(Json.MAPPER.getTypeFactory().constructParametricType(Field.class, type));

    return new String(Json.encode(decoder.decode(recordOf("{\"v\":" + json + "}")).v()), UTF_8);
  }

  private static RawRecord recordOf(String json) {
    return new RawRecord("orders", "id", 0, 0, null, null, json.getBytes(UTF_8), List.of());
  }
}
