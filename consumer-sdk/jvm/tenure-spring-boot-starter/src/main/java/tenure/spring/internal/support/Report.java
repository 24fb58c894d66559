package tenure.spring.internal.support;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tenure.spring.internal.support.Findings.Finding;

/** Lists all that is refused or different in one application, in one message. */
public final class Report {
  private static final Logger LOG = LoggerFactory.getLogger(Report.class);

  private final Set<Finding> logged = ConcurrentHashMap.newKeySet();

  /** Throws if anything is refused. Otherwise logs the differences that it has not logged yet. */
  public void publish(Findings findings) {
    findings.throwIfRefused();

    var added = findings.all().stream().filter(logged::add).toList();
    if (!added.isEmpty()) {
      LOG.warn("{}", format(added));
    }
  }

  static String format(List<Finding> findings) {
    var refusals = lines(findings, true);
    var differences = lines(findings, false);
    return "Tenure's report: "
        + refusals.size()
        + " refused, "
        + differences.size()
        + " different"
        + String.join("", refusals)
        + String.join("", differences);
  }

  /** The listeners of one factory have the same findings, which share a line. */
  private static List<String> lines(List<Finding> findings, boolean isRefusal) {
    var subjectsByText = new LinkedHashMap<String, Set<String>>();
    for (var finding : findings) {
      if (finding.isRefusal() == isRefusal) {
        subjectsByText
            .computeIfAbsent(finding.text(), any -> new TreeSet<>())
            .add(finding.subject());
      }
    }

    var lines = new ArrayList<String>();
    subjectsByText.forEach(
        (text, subjects) -> {
          var refused = subjects.size() == 1 ? " is refused: " : " are refused: ";
          lines.add("\n  - " + String.join(", ", subjects) + (isRefusal ? refused : ": ") + text);
        });
    return lines;
  }
}
