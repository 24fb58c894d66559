package com.example.billing;

import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ContainerPostProcessor;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;

/** Bills orders with Spring Kafka, for Tenure's tests of crashes. */
@Component
@ConditionalOnProperty("billing.kafka-group")
class KafkaOrderListener {
  private final BillRepository bills;

  KafkaOrderListener(BillRepository bills) {
    this.bills = bills;
  }

  /** The example's error handler would forward valid orders during an outage. */
  @Bean
  static ContainerPostProcessor<Object, Object, AbstractMessageListenerContainer<Object, Object>>
      patient() {
    return container ->
        container.setCommonErrorHandler(
            new DefaultErrorHandler(new FixedBackOff(100, FixedBackOff.UNLIMITED_ATTEMPTS)));
  }

  /** The customer marks the row as this listener's. */
  @KafkaListener(
      topics = "${billing.orders}",
      groupId = "${billing.kafka-group}",
      concurrency = "1",
      containerPostProcessor = "patient")
  @Transactional
  public void bill(Order order) {
    bills.save(new Bill(order.number(), "spring-kafka", order.amount()));
  }
}
