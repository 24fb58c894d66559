package tenure;

import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** A task that runs in Rust. The thread in {@link #serve} passes its calls to lanes. */
final class Task {
  /** How long an ended task waits for its lanes to return their connections. */
  private static final Duration CLOSE_MAX = Duration.ofSeconds(1);

  private final long id;
  private final Plan plan;
  private final Reserved reserved;
  private final Values values = new Values();
  private final Map<Long, Lane> lanes = new HashMap<>();

  /** Those that Rust no longer waits for, such as one whose callback hangs. */
  private final List<Lane> closing = new ArrayList<>();

  record Status(boolean hasStarted, boolean isReady, String rolloutHalt) {}

  record Outcome(boolean wasStalled, WireReader result) {}

  private Task(long id, Plan plan, Reserved reserved) {
    this.id = id;
    this.plan = plan;
    this.reserved = reserved;
  }

  static Task start(Plan plan, WireWriter request) {
    if (plan.hasDatabase()) {
      generateProxies();
    }

    Reserved reserved = Reserved.join(plan);
    try {
      long id = Native.call(Native.Operation.START, reserved.number, request).wide();
      return new Task(id, plan, reserved);
    } catch (Throwable error) {
      reserved.leave();
      throw error;
    }
  }

  /** A JVM generates the proxies of {@link Guard} once, which would otherwise delay a handoff. */
  private static void generateProxies() {
    for (Class<?> type : List.of(Connection.class, PreparedStatement.class, ResultSet.class)) {
      Proxy.newProxyInstance(
          Task.class.getClassLoader(), new Class<?>[] {type}, (proxy, method, arguments) -> null);
    }
  }

  /** Runs a task to its end, and returns its result. */
  static WireReader perform(Plan plan, WireWriter request) {
    return start(plan, request).serve().result();
  }

  /** Returns when the task has ended. Whatever this throws also ends the task. */
  Outcome serve() {
    try {
      Outcome outcome = null;
      while (outcome == null) {
        if (Thread.currentThread().isInterrupted()) {
          throw new TenureException("the thread was interrupted");
        }
        outcome = dispatch(Native.call(Native.Operation.TAKE, id, null));
      }
      return outcome;
    } finally {
      release();
      closeLanes();
    }
  }

  void stop() {
    Native.signal(Native.Operation.STOP, id);
  }

  void release() {
    Native.signal(Native.Operation.RELEASE, id);
    reserved.leave();
  }

  Status status() {
    WireReader status = Native.call(Native.Operation.STATUS, id, null);
    return new Status(status.flag(), status.flag(), status.text());
  }

  /** Reads the events in the order of {@code task.rs}. */
  private @Nullable Outcome dispatch(WireReader events) {
    events.list(in -> Call.read(in, values)).forEach(this::submit);
    events.list(WireReader::wide).forEach(values::release);
    Log.forward(events);
    if (!events.flag()) {
      return null;
    }

    String error = events.optionalText();
    if (error != null) {
      throw new TenureException(error);
    }
    return new Outcome(events.flag(), events);
  }

  private void submit(Call call) {
    if (call.kind() == Call.Kind.IS_WAITING) {
      Lane busy = lanes.get(call.lane());
      call.returnRows(busy != null && busy.isWaiting() ? List.of(List.of()) : List.of());
      return;
    }
    if (call.kind() != Call.Kind.CLOSE) {
      lanes.computeIfAbsent(call.lane(), unused -> Lane.start(plan, values, reserved)).submit(call);
      return;
    }

    Lane lane = lanes.remove(call.lane());
    if (lane == null) {
      call.returnRows(List.of());
    } else {
      lane.close(call);
      closing.removeIf(Lane::hasEnded);
      closing.add(lane);
    }
  }

  private void closeLanes() {
    Call close = new Call(0, 0, Call.Kind.CLOSE, "", null, 0, List.of());
    lanes.values().forEach(lane -> lane.close(close));

    long deadline = System.nanoTime() + CLOSE_MAX.toNanos();
    try {
      for (Lane lane : lanes.values()) {
        lane.join(deadline - System.nanoTime());
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }

    lanes.values().forEach(Lane::logUnfinishedCallbacks);
    closing.forEach(Lane::logUnfinishedCallbacks);
  }
}
