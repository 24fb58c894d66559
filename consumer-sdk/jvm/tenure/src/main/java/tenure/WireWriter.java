package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/** Writes a request in the format of {@code wire.rs}. */
final class WireWriter {
  private ByteBuffer buffer = ByteBuffer.allocate(64);

  WireWriter integer(int value) {
    reserve(Integer.BYTES).putInt(value);
    return this;
  }

  WireWriter wide(long value) {
    reserve(Long.BYTES).putLong(value);
    return this;
  }

  WireWriter flag(boolean value) {
    reserve(1).put((byte) (value ? 1 : 0));
    return this;
  }

  WireWriter bytes(byte @Nullable [] value) {
    if (value == null) {
      return integer(-1);
    }
    reserve(Integer.BYTES + value.length).putInt(value.length).put(value);
    return this;
  }

  WireWriter text(@Nullable String value) {
    return bytes(value == null ? null : value.getBytes(UTF_8));
  }

  WireWriter pairs(Collection<Map.Entry<String, String>> pairs) {
    return list(pairs, (out, pair) -> out.text(pair.getKey()).text(pair.getValue()));
  }

  <T extends @Nullable Object> WireWriter list(
      Collection<T> items, BiConsumer<WireWriter, T> write) {
    integer(items.size());
    items.forEach(item -> write.accept(this, item));
    return this;
  }

  @SuppressWarnings("ByteBufferBackingArray")
  byte[] toBytes() {
    return Arrays.copyOf(buffer.array(), buffer.position());
  }

  private ByteBuffer reserve(int size) {
    if (buffer.remaining() < size) {
      int capacity = Math.max(buffer.position() + size, 2 * buffer.capacity());
      buffer = ByteBuffer.allocate(capacity).put(buffer.flip());
    }
    return buffer;
  }
}
