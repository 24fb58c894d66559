package com.example.billing;

import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import tools.jackson.databind.ObjectMapper;

/** Bills orders with Spring Kafka, for Tenure's tests of a migration and of crashes. */
@Component
@ConditionalOnProperty("billing.kafka-group")
class KafkaOrderListener {
  private final BillRepository bills;
  private final ObjectMapper mapper;

  KafkaOrderListener(BillRepository bills, ObjectMapper mapper) {
    this.bills = bills;
    this.mapper = mapper;
  }

  /** The customer marks the row as this listener's. */
  @KafkaListener(
      topics = "${billing.orders}",
      groupId = "${billing.kafka-group}",
      concurrency = "1")
  @Transactional
  public void bill(String json) {
    var order = mapper.readValue(json, Order.class);
    bills.save(new Bill(order.number(), "spring-kafka", order.amount()));
  }
}
