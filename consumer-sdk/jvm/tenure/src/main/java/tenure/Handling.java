package tenure;

import java.sql.SQLException;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** What a running handler can request through the static methods of {@link Service}. */
interface Handling {
  /** Returns the call of the handler that runs on this thread. */
  static Handling current() {
    return PlainCall.current().orElseGet(Attempt::current);
  }

  /** As {@link Service#isTrial}. */
  boolean isTrial();

  /** As {@link Service#afterCommit}. */
  void afterCommit(Runnable callback);

  /** As {@link Service#outage}. */
  Optional<SQLException> outage(@Nullable Throwable failure);
}
