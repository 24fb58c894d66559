package tenure;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.event.Level;

/** A thread that runs Rust's calls in order, with at most one connection. */
final class Lane {
  private static final ThreadLocal<Lane> CURRENT = new ThreadLocal<>();

  private final Plan plan;
  private final Values values;
  private final Reserved reserved;
  private final BlockingQueue<Call> calls = new LinkedBlockingQueue<>();
  private final Thread thread;

  /** The reserved connection, from the start of a script until its transaction has ended. */
  private volatile @Nullable JdbcTransaction borrowed;

  private volatile @Nullable Attempt attempt;
  private volatile boolean isClosing;
  private volatile @Nullable Thread aborter;

  /** Whether closing must interrupt the thread. Guarded by this. */
  private boolean isBusy;

  /** The running call. Only the lane's thread uses it. */
  private @Nullable Call running;

  /** The call that the last response has caused. Only the lane's thread uses it. */
  private @Nullable Call following;

  /** Whether it has run one of Tenure's own transactions. Only the lane's thread uses it. */
  private boolean usesReserved;

  /** What the connection of the last such transaction received at its login. */
  private int processId;

  /** The record of the running call, or the name of its batch, for the log. */
  private volatile Object subject = "";

  /** Whether a decoder runs, for the log. Only the lane's thread uses it. */
  private boolean isDecoding;

  private Lane(Plan plan, Values values, Reserved reserved) {
    this.plan = plan;
    this.values = values;
    this.reserved = reserved;
    thread = plan.newThread(this::serve);
  }

  static Lane start(Plan plan, Values values, Reserved reserved) {
    Lane lane = new Lane(plan, values, reserved);
    lane.thread.start();
    return lane;
  }

  static boolean isCurrentThread() {
    return CURRENT.get() != null;
  }

  /** Whether the call on this thread has been cancelled. */
  static boolean isCancelled() {
    Lane lane = CURRENT.get();
    return lane != null && lane.isClosing;
  }

  /** Returns an outage if the call on this thread has been cancelled. */
  static Optional<SQLException> cancellation() {
    return isCancelled()
        ? Optional.of(new SQLException("the call was cancelled", Failure.CONNECTION_FAILURE))
        : Optional.empty();
  }

  /** Logs a commit callback that has failed, and counts it if a lane runs it. */
  static void noteFailedCallback(Throwable error) {
    Lane lane = CURRENT.get();
    if (lane != null && lane.running != null) {
      lane.running.noteFailedCallback();
    }
    logFailure(Level.ERROR, "a commit callback failed, and is not retried", error);
  }

  /** Logs a failure. On a lane, a repetition is only counted. */
  static void logFailure(Level level, String message, Throwable error) {
    String text = Log.escape(message + ": " + Failure.describe(error, null));
    Lane lane = CURRENT.get();
    if (lane == null) {
      Log.LOGGER.atLevel(level).setCause(error).log("{}", text);
    } else {
      Log.failure(level, lane.plan.group, message, text, error);
    }
  }

  /**
   * Returns whether a statement has no response yet. The stack also shows those that bypass the
   * guard, such as {@code COPY}.
   */
  boolean isWaiting() {
    return Arrays.stream(thread.getStackTrace())
        .anyMatch(frame -> frame.getClassName().startsWith("org.postgresql.core."));
  }

  void submit(Call call) {
    calls.add(call);
  }

  /** Interrupts the running call. The lane responds to {@code call} when it has ended. */
  synchronized void close(Call call) {
    isClosing = true;
    calls.add(call);
    if (!isBusy) {
      return;
    }

    // A blocked socket ignores the interrupt. Closing a TLS socket can block too, so another thread
    // does it.
    Connection connection = connection();
    if (connection != null) {
      Thread aborting = Plan.daemon(() -> Sql.abort(connection));
      aborter = aborting;
      aborting.start();
    }
    thread.interrupt();
  }

  boolean hasEnded() {
    return !thread.isAlive();
  }

  /** The service has ended without waiting for this lane. */
  void logUnfinishedCallbacks() {
    Attempt open = attempt;
    if (open != null && open.isCommitted() && !hasEnded()) {
      Log.LOGGER.error(
          "the commit callbacks of {} have not finished, and are lost if the process exits",
          Log.escape(subject.toString()));
    }
  }

  void join(long nanos) throws InterruptedException {
    TimeUnit.NANOSECONDS.timedJoin(thread, nanos);
  }

  private void serve() {
    Call call = next();
    for (; call.kind() != Call.Kind.CLOSE; call = next()) {
      try {
        // Inside the try, because it allocates at first.
        CURRENT.set(this);
        respond(call);
      } catch (Throwable unreported) {
        // Describing the failure has failed too, as when the heap is full. Rust replaces the lane.
        call.abandon();
      }
    }

    try {
      disconnect();

      // While its task runs, Rust closes this lane only if connections have failed.
      if (usesReserved && call.id() != 0) {
        reserved.discard();
      }
    } finally {
      call.abandon();
      CURRENT.remove();
    }
  }

  private Call next() {
    Call caused = following;
    if (caused != null) {
      following = null;
      return caused;
    }

    while (true) {
      try {
        return calls.take();
      } catch (InterruptedException | OutOfMemoryError ignored) {
        // Only a call ends a lane; otherwise Rust would wait for it.
      }
    }
  }

  private void respond(Call call) {
    setBusy(true);
    running = call;
    isDecoding = call.kind() == Call.Kind.DECODE;
    try {
      checkOpen();
      perform(call);
    } catch (Throwable error) {
      call.fail(describe(call, error));
    } finally {
      running = null;
      setBusy(false);
    }
  }

  private void perform(Call call) throws Exception {
    switch (call.kind()) {
      case RUN -> following = call.returnAndContinue(false, run(call.sql()), values);
      case DECODE -> call.returnDecoded(decode(call));
      case BEFORE ->
          call.returnValue(values.add(route(call).before(select(call.entries().get(0)))));
      case PROCESS_ID -> call.returnRows(List.of(List.of(String.valueOf(processId))));
      case RENEW_POOL -> {
        plan.renewPool();
        reserved.discard();
        call.returnRows(List.of());
      }
      case BEGIN, EXECUTE, HANDLE, COMMIT, CHAIN, ROLL_BACK, CLOSE, IS_WAITING -> {
        transact(call);
        boolean canChain =
            call.kind() == Call.Kind.HANDLE && plan.hasDatabase() && open().canChain();
        following = call.returnAndContinue(canChain, List.of(), values);
      }
    }
  }

  private void transact(Call call) throws Exception {
    switch (call.kind()) {
      case BEGIN -> begin(call.sql());
      case EXECUTE -> open().execute(call.sql());
      case HANDLE -> handle(call);
      case COMMIT -> commit(call);
      case CHAIN -> attempt = open().chain(call);
      case ROLL_BACK -> rollBack();
      case RUN, DECODE, BEFORE, RENEW_POOL, PROCESS_ID, CLOSE, IS_WAITING ->
          throw new IllegalStateException(call.kind() + " is not part of a transaction");
    }
  }

  private List<List<@Nullable String>> run(String sql) throws SQLException {
    usesReserved = true;
    JdbcTransaction transaction = reserved.take();
    borrowed = transaction;
    checkOpen();

    processId = Sql.physical(transaction.connection()).getBackendPID();
    Pooler.adapt(Sql.physical(transaction.connection()));
    List<List<@Nullable String>> rows = Sql.run(transaction.connection(), sql);
    transaction.connection().commit();
    returnReserved();
    return rows;
  }

  private void begin(String sql) throws Exception {
    reserved.checkLogin();
    Attempt begun = Attempt.begin(plan.transactions);
    attempt = begun;
    checkOpen();
    begun.start(sql);
  }

  /** Decodes up to the first failure that is no decision about its record. */
  private List<Call.Decoded> decode(Call call) {
    List<Call.Decoded> results = new ArrayList<>();
    for (Call.Entry entry : call.entries()) {
      try {
        checkOpen();
        results.add(new Call.Decoded(values.add(route(call).decode(select(entry))), null));
      } catch (Throwable error) {
        Failure failure = describe(call, error);
        results.add(new Call.Decoded(0, failure));
        if (!failure.isDecision()) {
          break;
        }
      }
    }
    return results;
  }

  private void handle(Call call) throws Exception {
    Route route = route(call);
    int size = route.takesBatches() ? call.entries().size() : 1;

    for (int start = 0; start < call.entries().size() && call.startCall(); start += size) {
      List<Message<@Nullable Object>> messages = new ArrayList<>(size);
      isDecoding = route.topic().step == null;
      for (Call.Entry entry : call.entries().subList(start, start + size)) {
        messages.add(route.message(size == 1 ? select(entry) : entry));
      }
      isDecoding = false;
      if (size > 1) {
        subject = "a batch of " + call.entries().get(0).record().topic();
      }

      if (plan.hasDatabase()) {
        handleInTransaction(call, messages, start);
      } else {
        PlainCall.run(call, route.handler(), messages);
      }
      checkOpen();
    }
  }

  private void handleInTransaction(Call call, List<Message<@Nullable Object>> messages, int start)
      throws Exception {
    Attempt running = open();
    try {
      running.handle(call, route(call).handler(), messages);
    } catch (Throwable error) {
      running.reportUnfenced(call, start, messages.size());
      throw error;
    }
  }

  private void commit(Call call) throws Exception {
    // The records will not be handled again, so closing the lane must not interrupt their
    // callbacks.
    open().commit(call, () -> setBusy(false));
    attempt = null;
  }

  private void rollBack() throws Exception {
    Attempt ended = attempt;
    JdbcTransaction kept = borrowed;
    try {
      if (ended != null) {
        ended.rollBack();
      }
      if (kept != null) {
        kept.connection().rollback();
        returnReserved();
      }
    } finally {
      attempt = null;
    }
  }

  /** A lane that is closing keeps the connection, because it may be aborted. */
  private void returnReserved() {
    JdbcTransaction returned;
    synchronized (this) {
      returned = isClosing ? null : borrowed;
      if (returned == null) {
        return;
      }
      borrowed = null;
    }
    reserved.keep(returned);
  }

  private void disconnect() {
    Attempt ended = attempt;
    JdbcTransaction kept = borrowed;
    Thread aborting = aborter;
    if (aborting != null) {
      awaitAbort(aborting);
    }

    try {
      if (ended != null) {
        ended.rollBack();
      }
      if (kept != null) {
        kept.rollback();
      }
    } catch (Exception error) {
      // An aborted connection cannot roll back; the server does that.
      if (aborting == null) {
        Log.LOGGER.debug("cannot close a connection", error);
      }
    }
  }

  /** A pool evicts an aborted connection only if a later call on it fails. */
  private static void awaitAbort(Thread aborting) {
    try {
      aborting.join(TimeUnit.SECONDS.toMillis(5));
    } catch (InterruptedException ignored) {
      // The connection must be returned all the same.
    }
  }

  /** Also logs a failure of the application's code. */
  private Failure describe(Call call, Throwable error) {
    Connection connection = connection();
    Failure failure =
        Failure.of(
            error,
            connection != null && call.kind() != Call.Kind.COMMIT && Sql.isClosed(connection));
    Failure reported = call.kind().isOwn() ? failure : failure.withSummary(error);
    if (call.entries().isEmpty() || failure.isDecision() || isClosing) {
      return reported;
    }

    String code =
        isDecoding ? "decoder" : call.kind() == Call.Kind.BEFORE ? "before step" : "handler";
    String message = "the " + code + " failed";
    String text = Log.escape(message + " at " + subject + ": " + failure.message());
    if (call.kind() == Call.Kind.HANDLE
        && call.entries().size() == 1
        && failure.isSerializationFailure()) {
      // Under a strict isolation level these are routine, so Rust logs only the first.
      Log.LOGGER.debug("{}; retrying", text);
    } else if (failure.isTransient()) {
      Log.failure(Level.WARN, plan.group, message, text + "; retrying", null);
    } else {
      Log.failure(Level.ERROR, plan.group, message, text, error);
    }
    return reported;
  }

  private Call.Entry select(Call.Entry entry) {
    subject = entry.record();
    return entry;
  }

  private Route route(Call call) {
    return plan.routes.get(call.route());
  }

  private Attempt open() {
    return Objects.requireNonNull(attempt, "Rust opens a transaction first");
  }

  private @Nullable Connection connection() {
    Attempt open = attempt;
    JdbcTransaction kept = borrowed;
    if (open != null) {
      return open.connection();
    }
    return kept == null ? null : kept.connection();
  }

  private void checkOpen() {
    if (isClosing) {
      throw new TenureException("the call was cancelled");
    }
  }

  /** Also clears an interrupt, which belongs to the code that has just run. */
  private synchronized void setBusy(boolean isBusy) {
    this.isBusy = isBusy;
    Thread.interrupted();
  }
}
