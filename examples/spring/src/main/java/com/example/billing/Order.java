package com.example.billing;

import java.math.BigDecimal;

public record Order(long number, String customer, BigDecimal amount) {}
