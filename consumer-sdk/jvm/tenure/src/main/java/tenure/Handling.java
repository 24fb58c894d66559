package tenure;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** What a running handler can request through the static methods of {@link Service}. */
abstract class Handling {
  private static final ThreadLocal<Handling> CURRENT = new ThreadLocal<>();

  private final List<Runnable> callbacks = new ArrayList<>();
  private @Nullable Call running;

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
    return Objects.requireNonNull(running).entries().get(0).isTrial();
  }

  /** As {@link Service#isSampled}. */
  boolean isSampled() {
    return Objects.requireNonNull(running).entries().stream().anyMatch(Call.Entry::isSampled);
  }

  /** As {@link Service#noteAbsorbed}. */
  void noteAbsorbed(RawRecord record, String error) {
    Objects.requireNonNull(running).noteAbsorbed(record, error);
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
    running = call;
  }

  static void leave() {
    current().running = null;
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
