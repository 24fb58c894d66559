package tenure;

import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/** Passes the native library's log to the SLF4J logger {@code tenure}. */
final class Log {
  static final Logger LOGGER = LoggerFactory.getLogger("tenure");

  /** In the order of {@code plan.rs}. */
  private static final List<Level> LEVELS =
      List.of(Level.ERROR, Level.WARN, Level.INFO, Level.DEBUG);

  /** The causes of an exception can form a cycle. */
  private static final int CAUSES_MAX = 10;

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

  /**
   * Logs each failure and each stack trace once. Rust counts the repetitions.
   *
   * @param message names what has failed, and is the same for every record
   * @param text the whole line
   */
  static void failure(
      Level level, String group, String message, String text, @Nullable Throwable error) {
    WireWriter request = new WireWriter().text(group).text(message).text(text);
    boolean isNew = Native.call(Native.Operation.IS_NEW_FAILURE, 0, request).flag();

    if (error != null && isNewStackTrace(group, error)) {
      LOGGER.atLevel(level).setCause(error).log("{}", text);
    } else if (isNew) {
      LOGGER.atLevel(level).log("{}", text);
    } else {
      LOGGER.debug(text, error);
    }
  }

  /** Compares types and frames, because messages may quote a record. */
  private static boolean isNewStackTrace(String group, Throwable error) {
    StringBuilder frames = new StringBuilder();
    Throwable link = error;
    for (int depth = 0; link != null && depth < CAUSES_MAX; depth++) {
      frames.append(link.getClass().getName());
      for (StackTraceElement frame : link.getStackTrace()) {
        // Java 17 replaces these frames after 15 calls of a method.
        if (!frame.getClassName().startsWith("jdk.internal.reflect.")) {
          frames.append(frame);
        }
      }
      link = link.getCause();
    }

    WireWriter request = new WireWriter().text(group).text(frames.toString());
    return Native.call(Native.Operation.IS_NEW_TRACEBACK, 0, request).flag();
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
