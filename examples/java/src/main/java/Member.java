import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;

/** Acquires the partitions that Kafka assigns and writes their records through the fence. */
final class Member implements ConsumerRebalanceListener {
    private final Consumer<byte[], byte[]> consumer;
    private final Fence fence;
    private final String prefix;
    private final Map<TopicPartition, Fence.Claim> claims = new HashMap<>();
    private final Map<TopicPartition, Instant> retryAt = new HashMap<>();

    Member(Consumer<byte[], byte[]> consumer, Fence fence, String prefix) {
        this.consumer = consumer;
        this.fence = fence;
        this.prefix = prefix;
    }

    void run(String topic) {
        consumer.subscribe(List.of(topic), this);

        var mirrorAt = Instant.now();
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            for (var partition : consumer.assignment()) {
                advance(partition, records.records(partition));
            }

            if (Instant.now().isAfter(mirrorAt)) {
                mirror();
                mirrorAt = Instant.now().plusSeconds(1);
            }
        }
    }

    /** A partition waits at its end until it is acquired. */
    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        // An empty collection would move all partitions.
        if (!partitions.isEmpty()) {
            consumer.seekToEnd(partitions);
        }
        partitions.forEach(claims::remove);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        partitions.forEach(claims::remove);
    }

    private void advance(TopicPartition partition, List<ConsumerRecord<byte[], byte[]>> records) {
        var claim = claims.get(partition);
        try {
            if (claim == null && Instant.now().isAfter(retryAt.getOrDefault(partition, Instant.MIN))) {
                claims.put(partition, acquire(partition));
            } else if (claim != null && !records.isEmpty()) {
                claims.put(partition, fence.write(claim, records));
            }
        } catch (SQLException | CommitFailedException | RebalanceInProgressException | RetriableException error) {
            // Acquiring again resumes at the stored offset, which also resolves a lost COMMIT response.
            System.err.printf("partition %d: %s%n", partition.partition(), error.getMessage());
            claims.remove(partition);
            retryAt.put(partition, Instant.now().plusMillis(ThreadLocalRandom.current().nextLong(200, 600)));
        }
    }

    private Fence.Claim acquire(TopicPartition partition) throws SQLException {
        var committed = consumer.committed(Set.of(partition)).get(partition);
        long start = committed != null ? committed.offset() : consumer.beginningOffsets(Set.of(partition)).get(partition);

        // Kafka refuses the commit of an expired member, which would otherwise fence the real owner.
        consumer.commitSync(Map.of(partition, new OffsetAndMetadata(start)));

        var claim = fence.take(prefix + "/" + partition.partition(), start);
        consumer.seek(partition, claim.next());
        return claim;
    }

    /** Copies the stored offsets to Kafka for lag monitoring. */
    private void mirror() {
        var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
        claims.forEach((partition, claim) -> offsets.put(partition, new OffsetAndMetadata(claim.next())));
        consumer.commitAsync(offsets, null);
    }
}
