package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.HikariDataSource;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Reject;

/** Records that are sent after their transaction has ended. */
class PublishingTest extends World {
  record Handled(String value) {}

  /** Returning a connection to this pool rolls back what the callbacks have written. */
  static class WithoutAutocommit {
    @Bean
    DataSource dataSource() {
      var pool = new HikariDataSource();
      pool.setJdbcUrl(URL);
      pool.setUsername(Servers.SUPERUSER);
      pool.setMinimumIdle(0);
      pool.setAutoCommit(false);
      return pool;
    }
  }

  static class Late {
    @Autowired TenureTemplate template;
    @Autowired ApplicationEventPublisher events;
    @Autowired PlatformTransactionManager manager;

    @Value(OUTPUT)
    String output;

    @TenureListener(topics = NAME, groupId = NAME, publishes = OUTPUT)
    @Transactional
    public void handle(String value) {
      template.send(output, value + ": inside");
      events.publishEvent(new Handled(value));
      TransactionSynchronizationManager.registerSynchronization(
          new TransactionSynchronization() {
            @Override
            public void afterCommit() {
              template.send(output, value + ": synchronization");
            }
          });
      if (value.startsWith("invalid")) {
        throw new Reject("invalid");
      }
    }

    @TransactionalEventListener
    public void afterCommit(Handled event) {
      new TransactionTemplate(manager)
          .executeWithoutResult(status -> template.send(output, event.value() + ": joined"));
      template.send(output, event.value() + ": committed");
    }

    @TransactionalEventListener(phase = TransactionPhase.AFTER_ROLLBACK)
    public void afterRollback(Handled event) {
      template.send(output, event.value() + ": rolled back");
    }
  }

  static class Reading {
    @Autowired KafkaTemplate<Object, Object> template;

    @Value(OUTPUT)
    String output;

    @KafkaListener(topics = NAME, groupId = NAME, errorHandler = "swallowing")
    @Transactional(readOnly = true)
    public void handle(String value) {
      var mode = JDBC.queryForObject("SHOW transaction_read_only", String.class);
      template.send(output, value + ": read-only " + mode);
      if (value.equals("invalid")) {
        throw new IllegalStateException("invalid");
      }
    }
  }

  @Test
  void sendOfAReadOnlyListenerIsStoredIfItsTransactionCommits() throws Exception {
    createTopics();
    var context = child(KafkaBeans.class, Reading.class);
    context.registerBean(
        "swallowing", KafkaListenerErrorHandler.class, () -> (message, error) -> null);
    refresh(context, "tenure.listener-groups=" + name, "tenure.publishes=" + name + "_output");

    send("invalid", "valid");

    await(() -> published(name + "_output"), List.of("valid: read-only on"));
  }

  static Stream<Arguments> configurations() {
    return Stream.of(
        Arguments.of(WithoutAutocommit.class, Jdbc.class), Arguments.of(Jpa.class, Jpa.class));
  }

  @ParameterizedTest
  @MethodSource("configurations")
  void recordsOfCallbacksArrive(Class<?> pool, Class<?> manager) throws Exception {
    var listener = start(Late.class, pool, manager).getBean(Late.class);
    listener.handle("request");
    assertThatThrownBy(() -> listener.handle("invalid request")).isInstanceOf(Reject.class);
    send("record", "invalid record");

    var values = new ArrayList<String>();
    try (var reader = Servers.reader(name + "_output")) {
      await(
          () -> {
            reader.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
            assertThat(values)
                .containsExactlyInAnyOrder(
                    "request: inside",
                    "request: synchronization",
                    "request: joined",
                    "request: committed",
                    "invalid request: rolled back",
                    "record: inside",
                    "record: synchronization",
                    "record: joined",
                    "record: committed",
                    "invalid record: rolled back");
          });
    }
  }
}
