package tenure;

import java.sql.Connection;
import org.postgresql.ds.PGSimpleDataSource;

/** A program whose handler harms its JVM. The argument is {@code heap} or {@code exit}. */
final class FaultyService {
  private static volatile Object[] leak;

  private FaultyService() {}

  public static void main(String[] arguments) {
    PGSimpleDataSource database = new PGSimpleDataSource();
    database.setUrl(Fixture.variable("JDBC_URL"));

    new Service(Fixture.variable("GROUP"), database)
        .on(
            Topic.of(Fixture.variable("TOPICS"), Decoder.bytes()),
            (message, tx) -> harm(arguments[0], message.record(), tx))
        .run();
  }

  private static void harm(String fault, RawRecord record, Connection tx) throws Exception {
    Fixture.execute(
        tx,
        "INSERT INTO handled (topic, partition_index, record_offset) VALUES ('%s', %d, %d)"
            .formatted(record.topic(), record.partition(), record.offset()));

    if (fault.equals("exit")) {
      System.exit(3);
    }
    fillHeap();
  }

  /** Leaves no room for the smallest object, and takes whatever other threads release. */
  private static void fillHeap() throws InterruptedException {
    for (int size = 1 << 16; ; ) {
      try {
        Object[] next = new Object[size];
        next[0] = leak;
        leak = next;
      } catch (OutOfMemoryError full) {
        if (size == 1) {
          Thread.sleep(20);
        }
        size = Math.max(1, size / 16);
      }
    }
  }
}
