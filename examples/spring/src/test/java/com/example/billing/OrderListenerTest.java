package com.example.billing;

import java.math.BigDecimal;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import tenure.Drill;
import tenure.spring.TenureServices;

@SpringBootTest(properties = "tenure.auto-startup=false")
class OrderListenerTest {
  @Autowired TenureServices services;
  @Autowired BillRepository bills;

  @Test
  void billsEachValidOrderOnce() {
    bills.deleteAll();

    new Drill()
        .send("orders", "c3", new Order(1, "c3", new BigDecimal("12.50")))
        .send("orders", "c3", new Order(2, "c3", new BigDecimal("-1")))
        .expect("SELECT order_number, amount FROM bill", "1|12.50")
        .expectPublished("invoices", "c3|{\"number\":1,\"amount\":12.50}")
        .expectPublished("rejected-orders", "c3|{\"number\":2,\"customer\":\"c3\",\"amount\":-1}")
        .run(services.create("billing"));
  }
}
