package tenure;

import org.jspecify.annotations.Nullable;

/** Calls the crate {@code tenure-jvm}. */
final class Native {
  /** The ordinals are those of {@code lib.rs}. */
  enum Operation {
    VERSION,
    SETTING_NAMES,
    START,
    TAKE,
    STOP,
    RELEASE,
    STATUS,
    RESPOND,
    ABANDON,
    IS_IMPOSED,
    NOTE_CALLBACK,
    CLASSIFY,
    METRICS,
    PUBLISH_SQL,
    JSON_PARTS,
    NOTE_PENDING_CALLBACKS,
    NOTE_FAILED_CALLBACK,
    IS_OUTAGE,
    SCAN_SCRIPT,
    IS_NEW_FAILURE,
    IS_NEW_TRACEBACK,
    NOTE_UNFENCED,
    NOTE_ABSORBED,
    START_CALL
  }

  private Native() {}

  /** Performs an operation on the task, call or pool {@code id}. */
  static WireReader call(Operation operation, long id, @Nullable WireWriter request) {
    byte[] bytes = perform(number(operation), id, request == null ? null : request.toBytes());
    WireReader response = new WireReader(bytes == null ? new byte[1] : bytes);
    if (response.flag()) {
      throw new TenureException(response.text());
    }
    return response;
  }

  /**
   * Performs an operation without data. It allocates nothing, so it works when the heap is full.
   */
  static void signal(Operation operation, long id) {
    perform(number(operation), id, null);
  }

  @SuppressWarnings("EnumOrdinal")
  private static int number(Operation operation) {
    return operation.ordinal();
  }

  private static native byte @Nullable [] perform(
      int operation, long id, byte @Nullable [] request);
}
