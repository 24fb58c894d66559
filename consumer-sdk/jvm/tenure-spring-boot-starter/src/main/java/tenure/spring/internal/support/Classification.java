package tenure.spring.internal.support;

import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.springframework.util.Assert;
import org.springframework.util.ObjectUtils;

/**
 * How Tenure treats each setting of a Kafka client or a container.
 *
 * <p>The methods that build it take names that are separated by white space. In {@code
 * name=pattern}, the pattern matches the values that make no difference.
 */
public final class Classification {
  /** What becomes of a setting. */
  public enum Treatment {
    HONORED,
    /** It has no effect, and the application cannot depend on one. */
    HARMLESS,
    DIFFERENT,
    REFUSED
  }

  private record Rule(Treatment treatment, Pattern harmlessValues, String note) {}

  private final String prefix;
  private final Map<String, Rule> rules = new TreeMap<>();

  /** Takes what precedes the name of a setting in the report. */
  public Classification(String prefix) {
    this.prefix = prefix;
  }

  public static Set<String> split(String names) {
    return Set.of(names.strip().split("\\s+"));
  }

  public Classification honored(String names) {
    return add(Treatment.HONORED, names, "");
  }

  public Classification harmless(String names) {
    return add(Treatment.HARMLESS, names, "");
  }

  /** The note follows the name in the report, and ends with the remedy. */
  public Classification different(String names, String note) {
    return add(Treatment.DIFFERENT, names, note);
  }

  public Classification refused(String names, String note) {
    return add(Treatment.REFUSED, names, note);
  }

  public Optional<Treatment> treatment(String name) {
    return Optional.ofNullable(rules.get(name)).map(Rule::treatment);
  }

  /** Reports a setting that the application has set. A later library may have unclassified ones. */
  public void check(String name, @Nullable Object value, Findings findings) {
    var rule = rules.get(name);
    if (value == null || ObjectUtils.isEmpty(value) || (rule != null && rule.note().isEmpty())) {
      return;
    }

    var text = value instanceof Class<?> type ? type.getName() : value.toString().strip();
    if (rule == null) {
      findings.warn(
          prefix
              + name
              + " is unknown to this version of Tenure, and may not apply; upgrade Tenure, or"
              + " remove it");
    } else if (!rule.harmlessValues().matcher(text).matches()) {
      findings.warnIf(rule.treatment() == Treatment.DIFFERENT, prefix + name + " " + rule.note());
      findings.refuseIf(rule.treatment() == Treatment.REFUSED, prefix + name + " " + rule.note());
    }
  }

  private Classification add(Treatment treatment, String names, String note) {
    for (var entry : split(names)) {
      var parts = entry.split("=", 2);
      var values =
          Pattern.compile(
              parts.length == 1 ? "" : parts[1], Pattern.CASE_INSENSITIVE | Pattern.DOTALL);
      var previous = rules.put(parts[0], new Rule(treatment, values, note));
      Assert.state(previous == null, () -> parts[0] + " is classified twice");
    }
    return this;
  }
}
