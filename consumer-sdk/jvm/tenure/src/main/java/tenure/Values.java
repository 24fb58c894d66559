package tenure;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/**
 * The decoded values and the results of steps, which Rust refers to by number until it releases
 * them.
 */
final class Values {
  private final Map<Long, Slot> slots = new ConcurrentHashMap<>();
  private final AtomicLong lastId = new AtomicLong();

  long add(@Nullable Object value) {
    long id = lastId.incrementAndGet();
    slots.put(id, new Slot(value, new AtomicBoolean()));
    return id;
  }

  @Nullable Slot find(long id) {
    return slots.get(id);
  }

  void release(long id) {
    slots.remove(id);
  }

  record Slot(@Nullable Object value, AtomicBoolean isUsed) {
    /** Returns true only once. */
    boolean claim() {
      return !isUsed.getAndSet(true);
    }
  }
}
