package tenure.spring;

import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.Objects;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.KafkaNull;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.kafka.support.converter.ConversionException;
import org.springframework.kafka.support.converter.MessagingMessageConverter;
import org.springframework.kafka.support.converter.RecordMessageConverter;
import org.springframework.messaging.Message;
import org.springframework.util.ReflectionUtils;
import tenure.Decoder;
import tenure.RawRecord;
import tenure.Skip;

/** Deserializes, filters and converts a record, before its transaction begins. */
final class RecordDecoder implements Decoder<Decoded> {
  /** Its parameter types differ between Spring Kafka 3 and 4. */
  private static final Method TO_MESSAGE =
      Objects.requireNonNull(
          ReflectionUtils.findMethod(RecordMessageConverter.class, "toMessage", (Class<?>[]) null));

  private final String group;
  private final Deserializers deserializers;
  private final @Nullable RecordFilterStrategy<Object, Object> filter;
  private final RecordMessageConverter converter;
  private final Payloads payloads;
  private final Rejections rejections;

  @SuppressWarnings("unchecked") // The filter belongs to the factory of the deserializers.
  RecordDecoder(
      String group,
      Deserializers deserializers,
      @Nullable RecordFilterStrategy<?, ?> filter,
      @Nullable RecordMessageConverter converter,
      Payloads payloads,
      Rejections rejections) {
    this.group = group;
    this.deserializers = deserializers;
    this.filter = (RecordFilterStrategy<Object, Object>) filter;
    this.converter =
        converter == null || !payloads.isTaken() ? new MessagingMessageConverter() : converter;
    this.payloads = payloads;
    this.rejections = rejections;
  }

  @Override
  public Decoded decode(RawRecord raw) throws Exception {
    KafkaUtils.setConsumerGroupId(group);
    try {
      var record = deserializers.read(raw);
      if (filter != null && filter.filter(record)) {
        throw new Skip();
      }

      var message = toMessage(record);
      var headers = new HashMap<>(message.getHeaders());
      headers.put(KafkaHeaders.GROUP_ID, group);
      var value = message.getPayload() instanceof KafkaNull ? null : message.getPayload();
      return new Decoded(record, payloads.convert(value), headers);
    } catch (Exception error) {
      throw rejections.decideOrAdvise(error);
    } finally {
      KafkaUtils.clearConsumerGroupId();
    }
  }

  private Message<?> toMessage(ConsumerRecord<?, ?> record) {
    try {
      var message =
          ReflectionUtils.invokeMethod(TO_MESSAGE, converter, record, null, null, payloads.type());
      return (Message<?>) Objects.requireNonNull(message);
    } catch (ConversionException error) {
      var cause = error.getCause();
      throw cause != null && Json.isInvalidData(cause) ? Json.reject(cause) : error;
    }
  }
}
