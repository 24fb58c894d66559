package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.stream.Collectors;

/** Keeps a copy of standard error, to which the logger writes. */
final class Output {
  private static final ByteArrayOutputStream COPY = new ByteArrayOutputStream();
  private static boolean isCaptured;

  private Output() {}

  static synchronized void capture() {
    if (isCaptured) {
      return;
    }

    isCaptured = true;
    System.setErr(
        new PrintStream(System.err, true, UTF_8) {
          @Override
          public void write(byte[] bytes, int offset, int length) {
            COPY.write(bytes, offset, length);
            super.write(bytes, offset, length);
          }
        });
  }

  /** Returns the lines of all tests that contain {@code text}. */
  static String linesWith(String text) {
    return COPY.toString(UTF_8)
        .lines()
        .filter(line -> line.contains(text))
        .collect(Collectors.joining("\n"));
  }
}
