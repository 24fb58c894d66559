package tenure;

import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * A command for a lane, as {@code call.rs} writes it. {@code tenure_host::Command} describes the
 * kinds.
 */
record Call(
    long id,
    long lane,
    Kind kind,
    String sql,
    @Nullable Link link,
    int route,
    List<Entry> entries) {
  enum Kind {
    RUN,
    BEGIN,
    EXECUTE,
    COMMIT,
    ROLL_BACK,
    CLOSE,
    DECODE,
    BEFORE,
    HANDLE,
    IS_WAITING,
    CHAIN,
    RENEW_POOL,
    PROCESS_ID;

    /** Whether it runs only Tenure's statements. Any other can fail in the application's data. */
    boolean isOwn() {
      return switch (this) {
        case RUN, BEGIN, EXECUTE, ROLL_BACK, CLOSE, IS_WAITING, RENEW_POOL, PROCESS_ID -> true;
        case DECODE, BEFORE, HANDLE, COMMIT, CHAIN -> false;
      };
    }
  }

  private static final List<Kind> KINDS = List.of(Kind.values());

  /** A record, with what earlier calls have returned for it. */
  record Entry(
      RawRecord record,
      int attempt,
      boolean isTrial,
      boolean isSampled,
      String resource,
      long epoch,
      @Nullable String token,
      Values.@Nullable Slot decoded,
      Values.@Nullable Slot result) {
    @SuppressWarnings("NullAway") // It does not follow the nullness of type arguments.
    Message<@Nullable Object> message(@Nullable Object value) {
      return new Message<>(value, record, attempt, resource, epoch, token);
    }
  }

  /** The decoder's result for one record: the number of a value, or a failure. */
  record Decoded(long value, @Nullable Failure failure) {}

  static Call read(WireReader in, Values values) {
    return new Call(
        in.wide(),
        in.wide(),
        KINDS.get(in.integer()),
        in.text(),
        in.flag() ? Link.read(in) : null,
        in.integer(),
        in.list(each -> readEntry(each, values)));
  }

  /** Starts the call for the next message. Returns false if the rest must come again instead. */
  boolean startCall() {
    return !Native.call(Native.Operation.START_CALL, id, null).hasMore();
  }

  void returnRows(List<List<@Nullable String>> rows) {
    respond(success(false, rows).flag(false).integer(0));
  }

  /**
   * Responds to a step of a transaction, and returns the lane's next call if that follows at once.
   */
  @Nullable Call returnAndContinue(
      boolean canChain, List<List<@Nullable String>> rows, Values values) {
    WireReader next =
        Native.call(Native.Operation.RESPOND, id, success(canChain, rows).flag(false).integer(0));
    return next.hasMore() ? read(next, values) : null;
  }

  void returnValue(long value) {
    respond(success(false, List.of()).flag(true).wide(value).integer(0));
  }

  void returnDecoded(List<Decoded> results) {
    respond(success(false, List.of()).flag(false).list(results, Call::writeDecoded));
  }

  void fail(Failure failure) {
    WireWriter response = new WireWriter().flag(true);
    failure.write(response);
    respond(response);
  }

  /** Fails the call unless it has a response. */
  void abandon() {
    Native.signal(Native.Operation.ABANDON, id);
  }

  /**
   * Returns whether the error of a statement must fail the handler, even if the handler catches it.
   */
  boolean isImposed(String sqlState) {
    return Native.call(Native.Operation.IS_IMPOSED, id, new WireWriter().text(sqlState)).flag();
  }

  /** Reports that the transaction has committed, and that its next callback starts. */
  void noteCallback() {
    Native.signal(Native.Operation.NOTE_CALLBACK, id);
  }

  /** Reports how many callbacks wait for the commit. */
  void notePendingCallbacks(int count) {
    Native.call(Native.Operation.NOTE_PENDING_CALLBACKS, id, new WireWriter().integer(count));
  }

  void noteFailedCallback() {
    Native.signal(Native.Operation.NOTE_FAILED_CALLBACK, id);
  }

  /** Reports that rows of these entries may have committed outside the fence. */
  void noteUnfenced(int first, int count) {
    Native.call(Native.Operation.NOTE_UNFENCED, id, new WireWriter().integer(first).integer(count));
  }

  void noteAbsorbed(RawRecord record, String error) {
    var request = new WireWriter().text(record.idempotencyKey()).text(error);
    Native.call(Native.Operation.NOTE_ABSORBED, id, request);
  }

  private void respond(WireWriter response) {
    Native.call(Native.Operation.RESPOND, id, response);
  }

  private static Entry readEntry(WireReader in, Values values) {
    return new Entry(
        Records.read(in),
        in.integer(),
        in.flag(),
        in.flag(),
        in.text(),
        in.wide(),
        in.optionalText(),
        values.find(in.wide()),
        values.find(in.wide()));
  }

  private static WireWriter success(boolean canChain, List<List<@Nullable String>> rows) {
    return new WireWriter()
        .flag(false)
        .flag(canChain)
        .list(rows, (out, row) -> out.list(row, WireWriter::text));
  }

  private static void writeDecoded(WireWriter out, Decoded decoded) {
    Failure failure = decoded.failure();
    if (failure == null) {
      out.flag(false).wide(decoded.value());
    } else {
      failure.write(out.flag(true));
    }
  }
}
