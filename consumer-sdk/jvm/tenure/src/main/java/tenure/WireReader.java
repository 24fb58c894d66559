package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Reads a response in the format of {@code wire.rs}. */
final class WireReader {
  private final ByteBuffer buffer;

  WireReader(byte[] bytes) {
    buffer = ByteBuffer.wrap(bytes);
  }

  boolean hasMore() {
    return buffer.hasRemaining();
  }

  int integer() {
    return buffer.getInt();
  }

  long wide() {
    return buffer.getLong();
  }

  boolean flag() {
    return buffer.get() != 0;
  }

  byte @Nullable [] bytes() {
    int size = integer();
    if (size < 0) {
      return null;
    }

    byte[] bytes = new byte[size];
    buffer.get(bytes);
    return bytes;
  }

  String text() {
    return Objects.requireNonNull(optionalText());
  }

  @Nullable String optionalText() {
    byte[] bytes = bytes();
    return bytes == null ? null : new String(bytes, UTF_8);
  }

  <T> List<T> list(Function<WireReader, T> read) {
    int count = integer();
    List<T> items = new ArrayList<>(count);
    while (items.size() < count) {
      items.add(read.apply(this));
    }
    return Collections.unmodifiableList(items);
  }
}
