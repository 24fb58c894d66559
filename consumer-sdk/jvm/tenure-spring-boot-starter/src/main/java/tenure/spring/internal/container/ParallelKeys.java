package tenure.spring.internal.container;

import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import tenure.spring.internal.kafka.ClientProperties;
import tenure.spring.internal.support.Findings;

/** Reads and checks the consumer property with which a listener runs several keys at once. */
final class ParallelKeys {
  private static final String NAME = ClientProperties.PARALLEL_KEYS;

  /** The most that {@link tenure.Topic#parallelKeys} accepts. */
  private static final int COUNT_MAX = 10_000;

  private ParallelKeys() {}

  /** Returns an empty result if the property is absent, empty or invalid. */
  static Optional<Integer> of(
      Map<String, Object> consumer, boolean takesBatches, Findings findings) {
    var text = Objects.toString(consumer.get(NAME), "").strip();
    if (text.isEmpty()) {
      return Optional.empty();
    }

    findings.refuseIf(
        takesBatches,
        "a batch is one call, so it cannot have " + NAME + "; use a record listener, or remove it");

    // The call does not know the oldest unfinished record, which is the partition's offset.
    var interceptors = ConsumerConfig.INTERCEPTOR_CLASSES_CONFIG;
    findings.refuseIf(
        !Objects.toString(consumer.get(interceptors), "").matches("\\s*|\\[]"),
        "with "
            + NAME
            + ", the onCommit of its "
            + interceptors
            + " would get offsets beyond unfinished records; move their work to a"
            + " RecordInterceptor or an aspect, and add `"
            + interceptors
            + "=` to the listener's properties");

    var count =
        Optional.of(text)
            .filter(digits -> digits.matches("[1-9][0-9]{0,4}"))
            .map(Integer::valueOf)
            .filter(number -> number <= COUNT_MAX);
    findings.refuseIf(count.isEmpty(), NAME + " must be a number from 1 to " + COUNT_MAX);
    return count;
  }
}
