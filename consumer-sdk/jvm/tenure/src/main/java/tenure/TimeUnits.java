package tenure;

import static com.fasterxml.jackson.annotation.JsonFormat.Feature.READ_DATE_TIMESTAMPS_AS_NANOSECONDS;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.deser.std.DelegatingDeserializer;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.IOException;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZonedDateTime;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** Reads a number in a time field with the unit of its schema, and refuses an ambiguous one. */
final class TimeUnits extends DelegatingDeserializer {
  private static final long serialVersionUID = 1;

  private static final Set<Class<?>> CIVIL =
      Set.of(
          LocalDate.class,
          LocalTime.class,
          LocalDateTime.class,
          java.sql.Date.class,
          java.sql.Time.class);

  /**
   * Plain Jackson reads an integer as seconds for these, and as milliseconds for a {@code Date}.
   */
  private static final Set<Class<?>> INSTANTS =
      Set.of(Instant.class, OffsetDateTime.class, ZonedDateTime.class);

  private final JsonFormat.Value format;

  TimeUnits(JsonDeserializer<?> delegate, JsonFormat.Value format) {
    super(delegate);
    this.format = format;
  }

  @Override
  protected JsonDeserializer<?> newDelegatingInstance(JsonDeserializer<?> delegate) {
    return new TimeUnits(delegate, format);
  }

  @Override
  public JsonDeserializer<?> createContextual(
      DeserializationContext context, @Nullable BeanProperty property) throws JsonMappingException {
    return new TimeUnits(
        super.createContextual(context, property).getDelegatee(),
        findFormatOverrides(context, property, handledType()));
  }

  @Override
  public Object deserialize(JsonParser parser, DeserializationContext context) throws IOException {
    ConnectTimes.Time time =
        context.getAttribute(ConnectTimes.class) instanceof ConnectTimes all
            ? all.at(parser)
            : null;
    if (time != null) {
      return read(time, context);
    }

    if (expectsMilliseconds(parser.currentToken()) && Times.mayBeSeconds(parser.getText())) {
      return context.reportInputMismatch(
          this,
          "%s may be seconds or milliseconds: for seconds, add @JsonFormat(with = %s); for"
              + " milliseconds, name that feature in `without`",
          parser.getText(),
          READ_DATE_TIMESTAMPS_AS_NANOSECONDS);
    }
    return _delegatee.deserialize(parser, context);
  }

  private Object read(ConnectTimes.Time time, DeserializationContext context) throws IOException {
    String text = CIVIL.contains(handledType()) ? time.civil() : time.absolute();
    if (text == null) {
      return context.reportInputMismatch(
          this, "%s is out of range for its field", ExactValues.shown(time.literal()));
    }
    return context.readTreeAsValue(TextNode.valueOf(text), handledType());
  }

  /** Whether digits would be read as milliseconds, although the field does not declare that. */
  private boolean expectsMilliseconds(JsonToken token) {
    return INSTANTS.contains(handledType())
        && format.getFeature(READ_DATE_TIMESTAMPS_AS_NANOSECONDS) == null
        && (token.isNumeric() || !format.hasPattern());
  }
}
