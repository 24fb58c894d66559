package tenure;

import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * A topic and its handler, without their types. {@link Topic} and {@link Service} ensure that these
 * match.
 */
record Route(Topic<?> topic, boolean takesBatches, BatchHandler<@Nullable Object> handler) {
  private static final UnknownSchemas UNKNOWN_SCHEMAS = new UnknownSchemas();

  @SuppressWarnings("unchecked")
  static <T extends @Nullable Object> Route of(
      Topic<T> topic, boolean takesBatches, BatchHandler<T> handler) {
    return new Route(
        Objects.requireNonNull(topic, "topic"),
        takesBatches,
        (BatchHandler<@Nullable Object>) handler);
  }

  void write(WireWriter out) {
    out.text(topic.name).pairs(topic.headers).pairs(topic.fields).flag(takesBatches);
    out.integer(topic.shares == null ? -1 : Boolean.compare(topic.shares, false));
    out.integer(topic.concurrency).integer(topic.parallelKeys).integer(topic.deadlineMs);
    out.flag(topic.decoder instanceof OptionalDecoder);
  }

  @Nullable Object decode(Call.Entry entry) throws Exception {
    try {
      return topic.decoder.decode(entry.record());
    } catch (Exception error) {
      UNKNOWN_SCHEMAS.rejectIfExpired(error, entry.record(), System.nanoTime());
      throw error;
    }
  }

  /** The step gets a value of its own, so that it cannot change the handler's. */
  @SuppressWarnings("unchecked")
  @Nullable Object before(Call.Entry entry) throws Exception {
    var step = (BeforeStep<@Nullable Object, ?>) Objects.requireNonNull(topic.step);
    return step.run(entry.message(decode(entry)));
  }

  /** Decodes again if an earlier attempt has had the value, and may have changed it. */
  @SuppressWarnings("NullAway") // It does not follow the nullness of type arguments.
  Message<@Nullable Object> message(Call.Entry entry) throws Exception {
    Values.Slot decoded = entry.decoded();
    Object value = decoded != null && decoded.claim() ? decoded.value() : decode(entry);
    if (topic.step == null) {
      return entry.message(value);
    }
    return entry.message(new Prepared<>(value, unusedResult(entry)));
  }

  /** An earlier attempt may have consumed an iterator, or given an entity its ID. */
  private @Nullable Object unusedResult(Call.Entry entry) throws Exception {
    Values.Slot result = Objects.requireNonNull(entry.result());
    return result.claim() || Immutables.contains(result.value()) ? result.value() : before(entry);
  }
}
