package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.kafka.annotation.KafkaListener;

/** The documented ways to store a row that guards an external call against retries. */
class ExternalCallTest extends World {
  private static final String CLAIM = "INSERT INTO account VALUES (7, 0) ON CONFLICT DO NOTHING";

  private static final AtomicInteger CHARGES = new AtomicInteger();
  private static final AtomicInteger ATTEMPTS = new AtomicInteger();

  static class OwnConnection {
    @Autowired DataSource dataSource;

    @KafkaListener(topics = NAME, groupId = NAME)
    public void on(String order) throws SQLException {
      try (var connection = dataSource.getConnection();
          var statement = connection.createStatement()) {
        chargeIfClaimed(statement.executeUpdate(CLAIM));
      }
      failTwice();
      insert(order);
    }
  }

  static class Step {
    String charge(String order) {
      chargeIfClaimed(JDBC.update(CLAIM));
      failTwice();
      return order;
    }

    @TenureListener(topics = NAME, groupId = NAME, before = "charge")
    void on(String order, @BeforeResult String charged) {
      insert(charged);
    }
  }

  @BeforeEach
  void reset() {
    CHARGES.set(0);
    ATTEMPTS.set(0);
  }

  @ParameterizedTest
  @ValueSource(classes = {OwnConnection.class, Step.class})
  void guardingRowSurvivesTheAttemptsThatFail(Class<?> listener) throws Exception {
    createTopics();
    var groups = listener == Step.class ? "" : name;
    refresh(child(KafkaBeans.class, listener), "tenure.listener-groups=" + groups);

    send("order");
    awaitCommitted(1);

    assertThat(ATTEMPTS).hasValue(3);
    assertThat(CHARGES).hasValue(1);
    assertThat(notes()).containsExactly("order");
  }

  private static void chargeIfClaimed(int rowCount) {
    if (rowCount == 1) {
      CHARGES.incrementAndGet();
    }
  }

  private static void failTwice() {
    if (ATTEMPTS.incrementAndGet() < 3) {
      throw new IllegalStateException("the receipt cannot be sent");
    }
  }
}
