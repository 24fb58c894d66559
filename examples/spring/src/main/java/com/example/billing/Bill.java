package com.example.billing;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import java.math.BigDecimal;

@Entity
public class Bill {
  @Id
  @GeneratedValue(strategy = GenerationType.IDENTITY)
  private Long id;

  private long orderNumber;
  private String customer;
  private BigDecimal amount;

  protected Bill() {}

  public Bill(long orderNumber, String customer, BigDecimal amount) {
    this.orderNumber = orderNumber;
    this.customer = customer;
    this.amount = amount;
  }
}
