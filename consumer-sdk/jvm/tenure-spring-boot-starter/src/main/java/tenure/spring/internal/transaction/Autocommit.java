package tenure.spring.internal.transaction;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import tenure.spring.internal.support.Proxies;

/** Lets each statement outside the application's transactions fail alone, through a savepoint. */
final class Autocommit {
  private static final String ACTIVE_TRANSACTION = "25001";
  private static final String READ_ONLY_TRANSACTION = "25006";

  /** The SQLSTATEs of a statement that cannot run in a transaction, and of one that ends it. */
  private static final Set<String> NEEDS_NO_TRANSACTION = Set.of(ACTIVE_TRANSACTION, "2D000");

  final Connection connection;

  private final FencedTransaction fenced;

  Autocommit(FencedTransaction fenced, Connection guarded) {
    this.fenced = fenced;
    connection = wrap(Connection.class, guarded);
  }

  private <T> T wrap(Class<T> type, Object target) {
    return Proxies.implement(
        type,
        (proxy, method, arguments) ->
            switch (method.getName()) {
              case "equals" -> proxy == arguments[0];
              case "getConnection" -> connection;
              default -> invoke(target, method, arguments);
            });
  }

  private @Nullable Object invoke(Object target, Method method, Object[] arguments)
      throws Throwable {
    var isAlone = fenced.isBetweenTransactions();
    var start = isAlone && method.getName().startsWith("execute") ? fenced.mark() : null;

    Object result;
    try {
      result = AopUtils.invokeJoinpointUsingReflection(target, method, arguments);
      if (start != null) {
        // The guard throws if the statement has ended the transaction.
        ((Statement) target).getQueryTimeout();
        fenced.checkConstraints();
        fenced.release(start);
      }
    } catch (SQLException error) {
      // Under Spring Kafka, SET TRANSACTION could have been the first statement of its transaction.
      var state = String.valueOf(error.getSQLState());
      var isTooLate = fenced.isIndependent() && state.equals(ACTIVE_TRANSACTION);
      if (isTooLate || (isAlone && NEEDS_NO_TRANSACTION.contains(state))) {
        fenced.refuse(
            "a statement ends the transaction, changes its mode or cannot run in one; move it out"
                + " of the listener");
      }

      // The service would take this error for that of a standby, and report an outage.
      if (fenced.isReading() && state.equals(READ_ONLY_TRANSACTION)) {
        fenced.refuse(
            "a statement writes or locks rows in a read-only transaction; remove readOnly from its"
                + " outermost @Transactional method, or move the statement out of it");
      }

      if (start != null) {
        fenced.rollBackTo(start);
      }
      throw error;
    }

    var type = method.getReturnType();
    return result != null && Statement.class.isAssignableFrom(type) ? wrap(type, result) : result;
  }
}
