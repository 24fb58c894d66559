package com.example.billing;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import tenure.Reject;
import tenure.spring.TenureListener;
import tenure.spring.TenureTemplate;

@Component
public class OrderListener {
  private final BillRepository bills;
  private final TenureTemplate template;
  private final String invoices;

  public OrderListener(
      BillRepository bills,
      TenureTemplate template,
      @Value("${billing.invoices}") String invoices) {
    this.bills = bills;
    this.template = template;
    this.invoices = invoices;
  }

  @TenureListener(topics = "${billing.orders}", publishes = "${billing.invoices}")
  @Transactional
  public void bill(Order order) {
    if (order.amount().signum() < 0) {
      throw new Reject("the amount is negative");
    }

    bills.save(new Bill(order.number(), order.customer(), order.amount()));
    template.send(invoices, order.customer(), new Invoice(order.number(), order.amount()));
  }
}
