package tenure;

import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** One call of a handler without a database. If it returns, it has committed. */
final class PlainCall implements Handling {
  private static final ThreadLocal<PlainCall> CURRENT = new ThreadLocal<>();

  private static final Connection NO_CONNECTION =
      (Connection)
          Proxy.newProxyInstance(
              PlainCall.class.getClassLoader(),
              new Class<?>[] {Connection.class},
              PlainCall::refuse);

  private final boolean isTrial;
  private final List<Runnable> callbacks = new ArrayList<>();

  private PlainCall(boolean isTrial) {
    this.isTrial = isTrial;
  }

  static Optional<Handling> current() {
    return Optional.ofNullable(CURRENT.get());
  }

  /** Runs the handler, and then its callbacks. */
  static void run(
      Call call, BatchHandler<@Nullable Object> handler, List<Message<@Nullable Object>> messages)
      throws Exception {
    PlainCall running = new PlainCall(call.entries().get(0).isTrial());
    CURRENT.set(running);
    try {
      handler.handle(messages, NO_CONNECTION);
    } finally {
      CURRENT.remove();
    }

    // The record of a cancelled call comes again, and its callbacks with it.
    if (!Lane.isCancelled()) {
      running.callbacks.forEach(callback -> Attempt.runCallback(call, callback));
    }
  }

  @Override
  public boolean isTrial() {
    return isTrial;
  }

  @Override
  public void afterCommit(Runnable callback) {
    callbacks.add(callback);
  }

  @Override
  public Optional<SQLException> outage(@Nullable Throwable failure) {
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
