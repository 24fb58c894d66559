package tenure.spring.internal.transaction;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.springframework.transaction.TransactionStatus;
import tenure.spring.internal.support.Rejections;

/**
 * What a transaction shows of a failure that the listener has caught. Spring does not pass the
 * exception to a transaction manager.
 */
public final class CaughtFailure {
  private final Connection connection;

  /** The last transaction of the application that has rolled back. */
  private @Nullable String rolledBack;

  CaughtFailure(Connection connection) {
    this.connection = connection;
  }

  void noteRollback(TransactionStatus status) {
    var name = status.getTransactionName();
    rolledBack = name.isEmpty() ? "a transaction" : name;
  }

  void clear() {
    rolledBack = null;
  }

  /** Describes the failure for operators, if there was one. */
  public Optional<String> describe() {
    var message = serverMessage();
    if (rolledBack == null && message.isEmpty()) {
      return Optional.empty();
    }

    var subject = rolledBack == null ? "a statement" : rolledBack;
    return Optional.of(
        subject + " failed" + message.map(text -> Rejections.DETAILS + text).orElse(""));
  }

  /** In an aborted transaction, pgJDBC makes the first error the cause of each later one. */
  private Optional<String> serverMessage() {
    try {
      var physical = connection.unwrap(BaseConnection.class);
      if (physical.getTransactionState() == TransactionState.FAILED) {
        physical.execSQLQuery("SELECT").close();
      }
      return Optional.empty();
    } catch (SQLException error) {
      return Optional.ofNullable(error.getCause()).flatMap(Rejections::serverMessage);
    }
  }
}
