package tenure;

import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/** Passes the native library's log to the SLF4J logger {@code tenure}. */
final class Log {
  static final Logger LOGGER = LoggerFactory.getLogger("tenure");

  /** In the order of {@code plan.rs}. */
  private static final List<Level> LEVELS =
      List.of(Level.ERROR, Level.WARN, Level.INFO, Level.DEBUG);

  private Log() {}

  /** Returns the index of the most verbose level that is enabled. */
  static int level() {
    return Math.max(0, (int) LEVELS.stream().filter(LOGGER::isEnabledForLevel).count() - 1);
  }

  static void forward(WireReader events) {
    for (int count = events.integer(); count > 0; count--) {
      Level level = LEVELS.get(events.integer());
      LOGGER.atLevel(level).log("{}", escape(events.text()));
    }
  }

  /** Keeps the content of a record from forging a log line. */
  static String escape(String text) {
    StringBuilder escaped = new StringBuilder(text.length());
    for (int index = 0; index < text.length(); index++) {
      char each = text.charAt(index);
      if (Character.isISOControl(each)) {
        escaped.append(String.format("\\x%02x", (int) each));
      } else {
        escaped.append(each);
      }
    }
    return escaped.toString();
  }
}
