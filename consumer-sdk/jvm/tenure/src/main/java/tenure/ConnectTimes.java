package tenure;

import com.fasterxml.jackson.core.JsonParser;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** The numbers of a record whose unit of time is named by Kafka Connect's schema. */
final class ConnectTimes {
  private final Map<String, Time> byPointer = new HashMap<>();

  /** {@code root} is the JSON Pointer of the payload in the text that is decoded. */
  ConnectTimes(List<Time> times, String root) {
    times.forEach(time -> byPointer.put(root + time.pointer(), time));
  }

  /** Returns the time at which {@code parser} stands, if there is one. */
  @Nullable Time at(JsonParser parser) throws IOException {
    if (byPointer.isEmpty() || !parser.currentToken().isNumeric()) {
      return null;
    }

    // A deserializer of the user's may parse a subtree, whose pointers have another root.
    Time time = byPointer.get(parser.getParsingContext().pathAsPointer().toString());
    return time != null && time.literal().equals(parser.getText()) ? time : null;
  }

  /** As {@code TimeValue} in Rust. */
  record Time(String pointer, String literal, @Nullable String civil, @Nullable String absolute) {
    static Time read(WireReader in) {
      return new Time(in.text(), in.text(), in.optionalText(), in.optionalText());
    }
  }
}
