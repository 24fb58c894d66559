package com.example.billing;

import org.apache.kafka.common.TopicPartition;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.converter.RecordMessageConverter;
import org.springframework.kafka.support.converter.StringJacksonJsonMessageConverter;
import org.springframework.util.backoff.FixedBackOff;

@Configuration
class KafkaConfiguration {
  @Bean
  RecordMessageConverter converter() {
    return new StringJacksonJsonMessageConverter();
  }

  /** Forwards an invalid order at once, and any other after its third failure. */
  @Bean
  DefaultErrorHandler errorHandler(
      KafkaTemplate<String, String> template, @Value("${billing.rejected}") String rejected) {
    var recoverer =
        new DeadLetterPublishingRecoverer(
            template, (record, error) -> new TopicPartition(rejected, -1));
    var handler = new DefaultErrorHandler(recoverer, new FixedBackOff(1000, 2));
    handler.addNotRetryableExceptions(IllegalArgumentException.class);
    return handler;
  }
}
