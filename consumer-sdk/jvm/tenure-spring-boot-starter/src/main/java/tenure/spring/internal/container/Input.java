package tenure.spring.internal.container;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import tenure.Message;

/** A record with its delivery, and the result of its {@code before} step. */
public record Input(
    Message<?> message, ConsumerRecord<Object, Object> record, @Nullable Object prepared) {
  public Input with(@Nullable Object result) {
    return new Input(message, record, result);
  }
}
