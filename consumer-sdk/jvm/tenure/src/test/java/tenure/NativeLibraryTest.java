package tenure;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static tenure.Fixture.assertContains;

import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** A library that cannot be loaded is reported with the next step. */
class NativeLibraryTest {
  @Test
  void unsupportedSystemIsNamed() {
    assertContains(
        refusal(() -> NativeLibrary.resource("Windows 11", "amd64")),
        "not on Windows 11",
        "use a Linux container");
  }

  @Test
  void platformWithoutALibraryIsNamed() {
    assertContains(
        refusal(() -> NativeLibrary.loadResource(NativeLibrary.resource("Linux", "riscv64"))),
        "linux-riscv64",
        "build it on this platform");
  }

  @Test
  void unloadableFileNamesTheOverride() {
    assertContains(
        refusal(() -> NativeLibrary.loadFile(Path.of("missing.so"))),
        "missing.so",
        "noexec",
        "-Dtenure.library=FILE");
  }

  private static String refusal(Executable load) {
    return assertThrows(TenureException.class, load).getMessage();
  }
}
