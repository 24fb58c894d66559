package tenure.spring.internal.kafka;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.core.NestedExceptionUtils;

/** Looks up groups and topics in Kafka. */
public final class KafkaGroups {
  private KafkaGroups() {}

  /**
   * Whether the group has members or offsets. It throws if Kafka does not respond, because a wrong
   * guess would repeat the topic.
   */
  public static boolean exists(String group, Map<String, Object> properties, Duration timeout) {
    try (var admin = connect(properties, timeout)) {
      // In this order, a last member that commits and leaves in between is still noticed.
      var groups = admin.describeConsumerGroups(List.of(group)).all().get();
      return groups.values().stream().anyMatch(each -> !each.members().isEmpty())
          || !admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get().isEmpty();
    } catch (ExecutionException error) {
      if (error.getCause() instanceof GroupIdNotFoundException) {
        return false;
      }
      throw failure(group, properties, error);
    } catch (KafkaException error) {
      throw failure(group, properties, error);
    } catch (InterruptedException error) {
      Thread.currentThread().interrupt();
      throw failure(group, properties, error);
    }
  }

  /**
   * Returns those of {@code topics} that this client cannot see. The service reports other
   * failures, unless Kafka {@code mustRespond}.
   */
  public static Set<String> missingTopics(
      Set<String> topics, Map<String, Object> properties, Duration timeout, boolean mustRespond) {
    var missing = new HashSet<String>();
    try (var admin = connect(properties, timeout)) {
      for (var topic : admin.describeTopics(topics).topicNameValues().entrySet()) {
        var described = topic.getValue().toCompletionStage().toCompletableFuture();
        var failure = described.handle((any, error) -> error).join();
        if (failure instanceof UnknownTopicOrPartitionException
            || failure instanceof InvalidTopicException
            || failure instanceof TopicAuthorizationException) {
          missing.add(topic.getKey());
        } else if (mustRespond && failure instanceof RetriableException outage) {
          throw outage;
        }
      }
    }
    return missing;
  }

  /** Whether a lookup has failed without a refusal or a wrong setting. */
  public static boolean isOutage(RuntimeException error) {
    var cause = NestedExceptionUtils.getMostSpecificCause(error);

    // In Kubernetes, the name of a broker that is down may not resolve.
    return cause instanceof RetriableException
        || String.valueOf(cause.getMessage()).contains("No resolvable bootstrap");
  }

  /** Returns all partitions of the topics that {@code isIncluded} accepts. */
  public static List<TopicPartition> partitions(
      Predicate<String> isIncluded, Map<String, Object> properties, Duration timeout) {
    var partitions = new ArrayList<TopicPartition>();
    try (var admin = connect(properties, timeout)) {
      var names = admin.listTopics().names().toCompletionStage().toCompletableFuture().join();
      var topics = admin.describeTopics(names.stream().filter(isIncluded).toList()).allTopicNames();

      for (var topic : topics.toCompletionStage().toCompletableFuture().join().values()) {
        for (var partition : topic.partitions()) {
          partitions.add(new TopicPartition(topic.name(), partition.partition()));
        }
      }
    }
    return partitions;
  }

  private static Admin connect(Map<String, Object> consumerProperties, Duration timeout) {
    var properties = new HashMap<>(consumerProperties);
    properties
        .keySet()
        .removeIf(
            name ->
                !AdminClientConfig.configNames().contains(name)
                    && !name.equals(SslBundle.class.getName()));
    properties.put(AdminClientConfig.DEFAULT_API_TIMEOUT_MS_CONFIG, (int) timeout.toMillis());
    properties.put(AdminClientConfig.REQUEST_TIMEOUT_MS_CONFIG, (int) timeout.toMillis());
    return Admin.create(properties);
  }

  private static RuntimeException failure(
      String group, Map<String, Object> properties, Exception error) {
    return new IllegalStateException(
        "cannot check at "
            + properties.get(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG)
            + " whether Kafka group "
            + group
            + " exists; check spring.kafka.bootstrap-servers and the permission to describe the"
            + " group, or set tenure.succession=false if it has no offsets to take over",
        error);
  }
}
