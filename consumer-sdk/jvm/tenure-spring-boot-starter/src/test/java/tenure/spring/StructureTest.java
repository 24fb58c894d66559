package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import org.springframework.core.io.support.PathMatchingResourcePatternResolver;

/** The rules for the starter's packages, checked in its class files. */
class StructureTest {
  /** Each package uses only those before it, so there is no cycle. */
  private static final List<String> LAYERS =
      List.of(
          "declarations",
          "support",
          "kafka",
          "transaction",
          "group",
          "container",
          "method",
          "root");

  /** These public types cannot move to a package of their own. */
  private static final Set<String> DECLARATIONS =
      Set.of("BeforeResult", "TenureListener", "TenureProperties");

  private static final Pattern CLASS_NAME =
      Pattern.compile("tenure/spring/(?:internal/(\\w+)/)?([A-Z]\\w*)");

  @Test
  void packagesFormNoCycle() throws IOException {
    var upward = new TreeSet<String>();
    classFiles()
        .forEach(
            (name, content) ->
                CLASS_NAME
                    .matcher(content)
                    .results()
                    .map(MatchResult::group)
                    .filter(used -> layer(used) > layer(name))
                    .forEach(used -> upward.add(name + " uses " + used)));

    assertThat(upward).isEmpty();
  }

  @Test
  void onlyOneClassReachesPrivateFields() throws IOException {
    var access = Pattern.compile("reflect/Field|FieldAccess|shallowCopyFieldState|privateLookupIn");
    var files = classFiles();

    assertThat(files.keySet())
        .filteredOn(name -> access.matcher(files.get(name)).find())
        .containsExactly("tenure/spring/internal/support/PrivateField");
  }

  /** Returns the bytes of each class and its nested ones, as text. */
  private static Map<String, String> classFiles() throws IOException {
    var root =
        TenureListener.class
            .getResource("TenureListener.class")
            .toString()
            .replace("TenureListener.class", "");
    var files = new TreeMap<String, String>();
    for (var file : new PathMatchingResourcePatternResolver().getResources(root + "**/*.class")) {
      var name = CLASS_NAME.matcher(file.getURL().toString());
      if (name.find()) {
        files.merge(
            name.group(), file.getContentAsString(StandardCharsets.ISO_8859_1), String::concat);
      }
    }

    assertThat(files).isNotEmpty();
    return files;
  }

  private static int layer(String className) {
    var parts = CLASS_NAME.matcher(className).results().findFirst().orElseThrow();
    var outer = DECLARATIONS.contains(parts.group(2)) ? "declarations" : "root";
    var layer = Objects.requireNonNullElse(parts.group(1), outer);

    assertThat(LAYERS).contains(layer);
    return LAYERS.indexOf(layer);
  }
}
