package tenure;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** What a running handler can request through the static methods of {@link Service}. */
abstract class Handling {
  private static final ThreadLocal<Handling> CURRENT = new ThreadLocal<>();

  private final List<Runnable> callbacks = new ArrayList<>();
  private boolean isTrial;

  /** Returns the call of the handler that runs on this thread. */
  static Handling current() {
    Handling handling = find();
    if (handling == null) {
      throw new TenureException(
          "only a running handler can call afterCommit() or outage(), on its own thread");
    }
    return handling;
  }

  static @Nullable Handling find() {
    return CURRENT.get();
  }

  /** As {@link Service#isTrial}. */
  boolean isTrial() {
    return isTrial;
  }

  /** As {@link Service#afterCommit}. */
  void afterCommit(Runnable callback) {
    callbacks.add(callback);
  }

  /** As {@link Service#outage}. */
  abstract Optional<SQLException> outage(@Nullable Throwable failure);

  /** Makes this the current call, until {@link #leave}. */
  void enter(Call call) {
    CURRENT.set(this);
    isTrial = call.entries().get(0).isTrial();
  }

  static void leave() {
    CURRENT.remove();
  }

  int callbackCount() {
    return callbacks.size();
  }

  void runCallbacks(Call call) {
    for (Runnable callback : callbacks) {
      call.noteCallback();
      try {
        callback.run();
      } catch (Throwable error) {
        Lane.noteFailedCallback(error);
      }
    }
  }
}
