package tenure;

import java.sql.Connection;
import org.postgresql.ds.PGSimpleDataSource;

/** A program whose handler harms its JVM. The argument is {@code heap} or {@code exit}. */
final class FaultyService {
  private static Object[] leak;
  private static boolean isReleased;

  private FaultyService() {}

  public static void main(String[] arguments) {
    PGSimpleDataSource database = new PGSimpleDataSource();
    database.setUrl(Fixture.variable("JDBC_URL"));

    try {
      new Service(Fixture.variable("GROUP"), database)
          .on(
              Topic.of(Fixture.variable("TOPICS"), Decoder.bytes()),
              (message, tx) -> harm(arguments[0], message.record(), tx))
          .run();
    } finally {
      // If main ends with a full heap, HotSpot exits without stopping its threads, and can abort.
      releaseHeap();
    }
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
        allocate(size);
      } catch (OutOfMemoryError full) {
        if (size == 1) {
          Thread.sleep(20);
        }
        size = Math.max(1, size / 16);
      }
    }
  }

  private static synchronized void allocate(int size) {
    if (!isReleased) {
      Object[] next = new Object[size];
      next[0] = leak;
      leak = next;
    }
  }

  private static synchronized void releaseHeap() {
    isReleased = true;
    leak = null;
  }
}
