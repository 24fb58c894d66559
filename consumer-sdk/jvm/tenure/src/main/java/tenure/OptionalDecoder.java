package tenure;

import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** The result of {@link Decoder#optional}, by which a handler declares that it takes tombstones. */
record OptionalDecoder<T extends @Nullable Object>(Decoder<T> present)
    implements Decoder<Optional<T>> {
  @Override
  public Optional<T> decode(RawRecord record) throws Exception {
    return record.payload() == null
        ? Optional.empty()
        : Optional.ofNullable(present.decode(record));
  }
}
