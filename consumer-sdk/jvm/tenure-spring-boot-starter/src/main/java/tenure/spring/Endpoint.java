package tenure.spring;

import java.util.List;
import java.util.Map;
import java.util.Set;

/** A {@link TenureListener} or a {@code @KafkaListener}, as a part of its group's service. */
interface Endpoint {
  /**
   * What the group must know of a listener.
   *
   * @param topics names, or one pattern in Tenure's notation
   */
  record Description(
      String name,
      String group,
      List<String> topics,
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

  /** Takes effect at the next {@link TenureServices#refresh}. */
  void setEnabled(boolean isEnabled);

  default boolean hasErrorHandler() {
    return false;
  }

  /** Returns the topics to which its error handler is known to send. */
  default Set<String> recoveryTopics() {
    return Set.of();
  }

  /** Returns those of them that a send has found undeclared. */
  default Set<String> discoveredTopics() {
    return Set.of();
  }

  void addTo(Outputs outputs);
}
