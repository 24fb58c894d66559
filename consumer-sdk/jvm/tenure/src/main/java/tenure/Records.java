package tenure;

import java.util.List;
import org.jspecify.annotations.Nullable;

/** Records on the wire, as in {@code record.rs}. */
final class Records {
  private Records() {}

  static RawRecord read(WireReader in) {
    return new RawRecord(
        in.text(),
        in.text(),
        in.integer(),
        in.wide(),
        timestamp(in.wide()),
        in.bytes(),
        in.bytes(),
        headers(in));
  }

  static DeadLetter readLetter(WireReader in) {
    return new DeadLetter(in.text(), in.text(), read(in));
  }

  static OutputRecord readOutput(WireReader in) {
    return new OutputRecord(in.text(), in.bytes(), in.bytes(), headers(in));
  }

  static void write(WireWriter out, OutputRecord record) {
    out.text(record.topic()).bytes(record.key()).bytes(record.value());
    out.list(record.headers(), (each, header) -> each.text(header.name()).bytes(header.value()));
  }

  private static @Nullable Long timestamp(long milliseconds) {
    return milliseconds == Long.MIN_VALUE ? null : milliseconds;
  }

  private static List<Header> headers(WireReader in) {
    return in.list(each -> new Header(each.text(), each.bytes()));
  }
}
