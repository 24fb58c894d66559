package com.example.billing;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import tools.jackson.databind.ObjectMapper;

@Component
public class OrderListener {
  private final BillRepository bills;
  private final KafkaTemplate<String, String> template;
  private final ObjectMapper json;
  private final String invoices;

  public OrderListener(
      BillRepository bills,
      KafkaTemplate<String, String> template,
      ObjectMapper json,
      @Value("${billing.invoices}") String invoices) {
    this.bills = bills;
    this.template = template;
    this.json = json;
    this.invoices = invoices;
  }

  @KafkaListener(topics = "${billing.orders}")
  @Transactional
  public void bill(Order order) {
    if (order.amount().signum() < 0) {
      throw new IllegalArgumentException("the amount is negative");
    }

    bills.save(new Bill(order.number(), order.customer(), order.amount()));
    var invoice = new Invoice(order.number(), order.amount());
    template.send(invoices, order.customer(), json.writeValueAsString(invoice));
  }
}
