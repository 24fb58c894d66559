package tenure.spring;

import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;

/**
 * A record after its deserializers and converters.
 *
 * @param payload the value as the listener's type, or null for a tombstone
 */
record Decoded(
    ConsumerRecord<Object, Object> record, @Nullable Object payload, Map<String, Object> headers) {}
