package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.lang.reflect.Field;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.messaging.MessageHeaders;
import org.springframework.test.util.ReflectionTestUtils;
import org.springframework.transaction.annotation.Transactional;
import tenure.spring.internal.support.PrivateField;

/** A version of a library that lacks a private field is refused only where that matters. */
class PrivateFieldTest extends World {
  static class Plain {
    @KafkaListener(topics = NAME, groupId = NAME)
    @Transactional
    public void handle(String value) {}
  }

  static class Own {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(String value) {}
  }

  static class OwnWithHeaders {
    @TenureListener(topics = NAME, groupId = NAME)
    void handle(MessageHeaders headers) {}
  }

  @Test
  void fieldsAreFewAndExist() {
    assertThat(PrivateField.values())
        .hasSizeLessThanOrEqualTo(24)
        .filteredOn(field -> !field.exists())
        .isSubsetOf(PrivateField.RECOVERY_FAILURES);
  }

  static Stream<Arguments> features() {
    var records = ContainerTest.DrilledWithRetries.class;
    return Stream.of(
        Arguments.of(PrivateField.METHOD_FACTORY, Plain.class, Own.class),
        Arguments.of(PrivateField.ARGUMENT_RESOLVERS, OwnWithHeaders.class, Own.class),
        Arguments.of(PrivateField.REPLY_TEMPLATE, ContainerTest.Sending.class, Plain.class),
        Arguments.of(PrivateField.FAILURES, records, Plain.class),
        Arguments.of(PrivateField.PRODUCER_CONFIG, records, Plain.class),
        Arguments.of(PrivateField.BATCH_FALLBACK, ContainerTest.Batches.class, records));
  }

  @ParameterizedTest
  @MethodSource("features")
  void missingFieldRefusesOnlyItsFeature(
      PrivateField missing, Class<?> refused, Class<?> accepted) {
    var field = (Field) ReflectionTestUtils.getField(missing, "field");
    ReflectionTestUtils.setField(missing, "field", null);
    try {
      check(accepted);
      assertThatThrownBy(() -> check(refused))
          .hasStackTraceContaining("needs the field " + field.getName());
    } finally {
      ReflectionTestUtils.setField(missing, "field", field);
    }
  }

  private void check(Class<?> listener) {
    refresh(
        child(KafkaBeans.class, ContainerTest.Handlers.class, listener),
        "tenure.listener-groups=*",
        "tenure.auto-startup=false");
  }
}
