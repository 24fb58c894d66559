package tenure;

import java.sql.SQLException;
import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * A thread that exchanges the reserved connection, because a pool retires only those that it has
 * got back. It borrows before it returns, so a full pool leaves the service its connection.
 *
 * <p>Unlike a lane, it waits as long as the pool does. HikariCP reports a refused login only then.
 */
final class Renewal {
  private static final Duration PERIOD = Duration.ofSeconds(5);

  /** The SQLSTATEs of a refused login. PgBouncer reports each as a protocol violation. */
  private static final Set<String> REFUSALS = Set.of("28000", "28P01", "3D000", "42501", "08P01");

  private final Plan plan;
  private volatile @Nullable Lane holder;
  private volatile @Nullable Refusal refusal;
  private volatile boolean isClosed;

  /** Guarded by this. */
  private @Nullable Thread thread;

  private record Refusal(SQLException error, long expiresAtNanos) {}

  Renewal(Plan plan) {
    this.plan = plan;
  }

  /** Renews the reserved connection of {@code lane} from now on. */
  synchronized void follow(Lane lane) {
    holder = lane;
    if (thread == null && !isClosed) {
      Thread created = plan.newThread(this::serve);
      created.start();
      thread = created;
    }
  }

  /** Throws the reason why the pool has no connection, if that is a refused login. */
  void checkLogin() throws SQLException {
    Refusal known = refusal;
    if (known != null && System.nanoTime() - known.expiresAtNanos() < 0) {
      throw known.error();
    }
  }

  synchronized void close() {
    isClosed = true;
    if (thread != null) {
      thread.interrupt();
    }
  }

  private void serve() {
    long started = System.nanoTime();
    while (!isClosed) {
      try {
        TimeUnit.NANOSECONDS.sleep(started + PERIOD.toNanos() - System.nanoTime());
        started = System.nanoTime();
        Objects.requireNonNull(holder).exchange(borrow()).rollback();
      } catch (Exception | OutOfMemoryError error) {
        Log.LOGGER.debug("cannot renew the reserved connection", error);
      }
    }
  }

  private JdbcTransaction borrow() throws SQLException {
    long started = System.nanoTime();
    Refusal found = null;
    try {
      return JdbcTransaction.begin(plan.dataSource);
    } catch (SQLException error) {
      // It must outlast the next request. If the pool fails at once, lanes see the error
      // themselves.
      long now = System.nanoTime();
      if (REFUSALS.contains(String.valueOf(error.getSQLState()))) {
        found = new Refusal(error, now + 2 * (now - started));
      }
      throw error;
    } finally {
      refusal = found;
    }
  }
}
