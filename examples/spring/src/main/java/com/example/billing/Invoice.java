package com.example.billing;

import java.math.BigDecimal;

public record Invoice(long number, BigDecimal amount) {}
