package tenure.spring.internal.group;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import tenure.spring.internal.transaction.ListenerTransaction;

/** The container of a listener, as a part of its group's service. */
public interface Endpoint {
  /** The annotation of a listener. */
  enum Kind {
    KAFKA_LISTENER,
    TENURE_LISTENER
  }

  /**
   * What the group must know of a listener.
   *
   * @param group empty if the listener has none, and is refused
   * @param topics names, or one pattern in Tenure's notation
   * @param requiresTopics the container's {@code missingTopicsFatal}
   */
  record Description(
      Kind kind,
      String name,
      String group,
      List<String> topics,
      boolean requiresTopics,
      List<String> publishes,
      Map<String, Object> consumerProperties,
      int concurrency,
      ListenerTransaction transaction) {}

  /** Returns a pattern in Tenure's notation. Kafka matches a whole name, and Tenure its start. */
  static String topicsOf(String pattern) {
    return "^(?:" + pattern + ")$";
  }

  Description description();

  /** Whether it starts with the other listeners. */
  boolean startsAutomatically();

  /** Whether the service of its group should include it. */
  boolean isEnabled();

  /** Takes effect at the next {@link Services#refresh}. */
  void setEnabled(boolean isEnabled);

  /** Returns how many of its keys may run at once, if it has requested that. */
  Optional<Integer> parallelKeys();

  boolean hasErrorHandler();

  /** Returns the topics to which its error handler is known to send. */
  Set<String> recoveryTopics();

  /** Returns those of them that a send has found undeclared. */
  Set<String> discoveredTopics();

  void addTo(Outputs outputs);
}
