package tenure;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Locale;

/**
 * Loads the native library, from the jar {@code tenure-native} or from the file that a system
 * property names.
 */
final class NativeLibrary {
  private static final String PROPERTY = "tenure.library";
  private static final String VERSION = "0.1.8";

  private static volatile boolean isLoaded;

  /** An image with glibc. */
  private static final String IMAGE = "eclipse-temurin:21-jre";

  private NativeLibrary() {}

  /** Not a static initializer, whose error would hide the message from later callers. */
  static void load() {
    if (!isLoaded) {
      loadOnce();
    }
  }

  /** Returns the library's name within the jar. */
  static String resource(String system, String processor) {
    String name = system.toLowerCase(Locale.ROOT);
    if (!name.equals("linux") && !name.startsWith("mac")) {
      throw new TenureException(
          "Tenure runs on Linux and macOS, not on "
              + system
              + ": use a Linux container such as "
              + IMAGE);
    }

    String platform = processor.equals("amd64") ? "x86_64" : processor;
    return "/tenure/native/"
        + (name.equals("linux")
            ? "linux-" + platform + "/libtenure_jvm.so"
            : "macos-" + platform + "/libtenure_jvm.dylib");
  }

  /**
   * Each class loader needs a file of its own. It is deleted at once, so that a crash leaves
   * nothing behind.
   */
  static void loadResource(String resource) {
    try (InputStream content = NativeLibrary.class.getResourceAsStream(resource)) {
      if (content == null) {
        throw new TenureException(
            "the jar tenure-native has no library for this platform ("
                + resource
                + "): use the image "
                + IMAGE
                + " for the jar's processor, build it on this platform, or name a library with -D"
                + PROPERTY
                + "=FILE");
      }

      Path directory = Files.createTempDirectory("tenure");
      Path file = directory.resolve(resource.substring(resource.lastIndexOf('/') + 1));
      try {
        Files.copy(content, file);
        loadFile(file);
      } finally {
        Files.deleteIfExists(file);
        Files.delete(directory);
      }
    } catch (IOException error) {
      throw new TenureException(
          "cannot extract the native library: "
              + error
              + "; make java.io.tmpdir writable, or extract it and set -D"
              + PROPERTY
              + "=FILE",
          error);
    }
  }

  @SuppressWarnings("restricted")
  static void loadFile(Path file) {
    try {
      System.load(file.toAbsolutePath().toString());
    } catch (UnsatisfiedLinkError error) {
      throw new TenureException(
          "cannot load the native library: "
              + error.getMessage()
              + "; on Linux it needs glibc and a directory without noexec; instead of Alpine, use "
              + IMAGE
              + ", or name another file with -D"
              + PROPERTY
              + "=FILE",
          error);
    }
  }

  private static synchronized void loadOnce() {
    if (isLoaded) {
      return;
    }

    String file = System.getProperty(PROPERTY, "");
    if (file.isEmpty()) {
      loadResource(resource(System.getProperty("os.name"), System.getProperty("os.arch")));
    } else {
      loadFile(Path.of(file));
    }

    String found = Native.call(Native.Operation.VERSION, 0, null).text();
    if (!found.equals(VERSION)) {
      throw new TenureException(
          "the native library has version " + found + ": use that of version " + VERSION);
    }
    isLoaded = true;
  }
}
