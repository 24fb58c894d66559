package tenure.spring.internal.container;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import tenure.Message;

/** A record with its delivery, and the result of its {@code before} step. */
public record Input(
    Message<?> message, ConsumerRecord<Object, Object> record, @Nullable Object prepared) {
  /** Stands for the result of a step that a filter or an interceptor has prevented. */
  public enum Unprepared {
    FILTERED
  }

  public Input with(@Nullable Object result) {
    return new Input(message, record, result);
  }
}
