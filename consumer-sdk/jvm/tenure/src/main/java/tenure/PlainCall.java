package tenure;

import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** One call of a handler without a database. If it returns, it has committed. */
final class PlainCall extends Handling {
  private static final Connection NO_CONNECTION =
      (Connection)
          Proxy.newProxyInstance(
              PlainCall.class.getClassLoader(),
              new Class<?>[] {Connection.class},
              PlainCall::refuse);

  /** Runs the handler, and then its callbacks. */
  static void run(
      Call call, BatchHandler<@Nullable Object> handler, List<Message<@Nullable Object>> messages)
      throws Exception {
    PlainCall running = new PlainCall();
    running.enter(call);
    try {
      handler.handle(messages, NO_CONNECTION);
    } finally {
      leave();
    }

    // The record of a cancelled call comes again, and its callbacks with it.
    if (!Lane.isCancelled()) {
      running.runCallbacks(call);
    }
  }

  @Override
  Optional<SQLException> outage(@Nullable Throwable failure) {
    return Lane.cancellation();
  }

  private static Object refuse(Object proxy, Method method, @Nullable Object[] arguments) {
    return switch (method.getName()) {
      case "toString" -> "no connection";
      case "hashCode" -> System.identityHashCode(proxy);
      case "equals" -> proxy == arguments[0];
      default ->
          throw new TenureException(
              "the service has no database: to use tx, create it with a DataSource");
    };
  }
}
