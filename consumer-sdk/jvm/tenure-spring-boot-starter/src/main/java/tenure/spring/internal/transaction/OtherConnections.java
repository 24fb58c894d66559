package tenure.spring.internal.transaction;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ForkJoinTask;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Warns when a listener, or a thread that works for it, takes a connection that is not fenced. */
public final class OtherConnections {
  private static final Logger LOG = LoggerFactory.getLogger(OtherConnections.class);

  /** The listener for which this thread works. A thread that it starts inherits the value. */
  private static final ThreadLocal<@Nullable String> LISTENER = new InheritableThreadLocal<>();

  /** The listeners that run now, by their threads. */
  private static final Map<Thread, String> RUNNING = new ConcurrentHashMap<>();

  private final Set<String> warned = ConcurrentHashMap.newKeySet();

  public static void enter(String listener) {
    LISTENER.set(listener);
    RUNNING.put(Thread.currentThread(), listener);
  }

  static void leave() {
    LISTENER.remove();
    RUNNING.remove(Thread.currentThread());
  }

  /** Returns a task that works for the same listener as the calling thread, or for none. */
  static Runnable propagate(Runnable task) {
    return workFor(LISTENER.get(), task);
  }

  /** Returns a task that works for no listener, although its thread may have inherited one. */
  public static Runnable detach(Runnable task) {
    return workFor(null, task);
  }

  private static Runnable workFor(@Nullable String listener, Runnable task) {
    return () -> {
      var previous = LISTENER.get();
      LISTENER.set(listener);
      try {
        task.run();
      } finally {
        LISTENER.set(previous);
      }
    };
  }

  /** Warns once for each listener, because the connection may only be read from. */
  void noteConnection(String dataSource) {
    var listener = suspect();
    if (listener != null
        && !warned.contains(listener)
        && !isIdGenerator()
        && warned.add(listener)) {
      LOG.warn(
          "thread {} takes another connection of {} while {} runs; its writes are not fenced and"
              + " repeat with each retry, so write in the listener's own transaction",
          Thread.currentThread().getName(),
          dataSource,
          listener,
          new IllegalStateException("the connection was requested here"));
    }
  }

  /** Hibernate reserves IDs from a table on another connection. A retry only leaves a gap. */
  private static boolean isIdGenerator() {
    return StackWalker.getInstance()
        .walk(
            frames -> frames.anyMatch(each -> each.getClassName().startsWith("org.hibernate.id.")));
  }

  /** The threads of parallel streams and futures are shared, so any running listener counts. */
  private static @Nullable String suspect() {
    return ForkJoinTask.inForkJoinPool()
        ? RUNNING.values().stream().findAny().orElse(null)
        : LISTENER.get();
  }
}
