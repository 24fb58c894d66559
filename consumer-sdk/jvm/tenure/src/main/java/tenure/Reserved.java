package tenure;

import java.sql.SQLException;
import java.time.Duration;
import java.util.IdentityHashMap;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/**
 * The connection that all services of a {@code DataSource} keep for Tenure's own statements, so
 * that epochs are registered even if stalled handlers hold the rest of the pool.
 *
 * <p>A thread exchanges it, because a pool retires only the connections that it has got back. It
 * borrows before it returns, so a full pool leaves the services their connection. Unlike a lane, it
 * waits as long as the pool does, and HikariCP reports a refused login only then.
 */
final class Reserved {
  private static final Duration PERIOD_MAX = Duration.ofSeconds(5);

  /** The SQLSTATEs of a refused login. PgBouncer reports each as a protocol violation. */
  private static final Set<String> REFUSALS = Set.of("28000", "28P01", "3D000", "42501", "08P01");

  /** Guarded by the class, as are {@link #lastNumber} and {@link #userCount}. */
  private static final IdentityHashMap<DataSource, Reserved> IN_USE = new IdentityHashMap<>();

  private static long lastNumber;

  /** Names the pool in Rust, where the services take turns with the connection. 0: none. */
  final long number;

  private final Plan plan;
  private int userCount;
  private volatile @Nullable Refusal refusal;
  private volatile boolean isClosed;

  /** Null while a lane has it. Guarded by this, as is {@link #thread}. */
  private @Nullable JdbcTransaction idle;

  private @Nullable Thread thread;

  private record Refusal(SQLException error, long expiresAtNanos) {}

  private Reserved(Plan plan, long number) {
    this.plan = plan;
    this.number = number;
  }

  /** The caller must {@link #leave}. */
  static synchronized Reserved join(Plan plan) {
    if (!plan.hasDatabase()) {
      return new Reserved(plan, 0);
    }

    Reserved reserved =
        IN_USE.computeIfAbsent(plan.dataSource(), unused -> new Reserved(plan, ++lastNumber));
    reserved.userCount++;
    return reserved;
  }

  /** The last user returns the connection to the pool. */
  void leave() {
    synchronized (Reserved.class) {
      if (!plan.hasDatabase() || --userCount > 0) {
        return;
      }
      IN_USE.remove(plan.dataSource());
    }

    synchronized (this) {
      isClosed = true;
      if (thread != null) {
        thread.interrupt();
      }
    }
    discard();
  }

  /** Lends the connection to a lane, which passes it to {@link #keep} unless it has failed. */
  JdbcTransaction take() throws SQLException {
    startRenewal();
    JdbcTransaction kept = exchange(null);
    if (kept != null) {
      return kept;
    }

    checkLogin();
    return JdbcTransaction.begin(plan.dataSource());
  }

  /** Keeps a connection, unless a newer one has arrived while a lane had it. */
  void keep(JdbcTransaction returned) {
    synchronized (this) {
      if (idle == null && !isClosed) {
        idle = returned;
        return;
      }
    }
    close(returned);
  }

  /** Returns the idle connection to the pool, because it may have failed. */
  void discard() {
    close(exchange(null));
  }

  /** Throws the reason why the pool has no connection, if that is a refused login. */
  void checkLogin() throws SQLException {
    Refusal known = refusal;
    if (known != null && System.nanoTime() - known.expiresAtNanos() < 0) {
      throw known.error();
    }
  }

  /** Returns the connection that it does not keep. */
  private synchronized @Nullable JdbcTransaction exchange(@Nullable JdbcTransaction offered) {
    if (isClosed && offered != null) {
      return offered;
    }

    JdbcTransaction previous = idle;
    idle = offered;
    return previous;
  }

  private synchronized void startRenewal() {
    if (thread == null && !isClosed) {
      Thread created = plan.newThread(this::renew);
      created.start();
      thread = created;
    }
  }

  private void renew() {
    // HikariCP reports a connection as leaked if it is borrowed for longer than its threshold.
    long thresholdMs = plan.poolSetting("getLeakDetectionThreshold");
    long periodMs =
        Math.min(PERIOD_MAX.toMillis(), thresholdMs > 0 ? thresholdMs / 3 : Long.MAX_VALUE);

    long started = System.nanoTime();
    while (!isClosed) {
      try {
        TimeUnit.NANOSECONDS.sleep(
            started + TimeUnit.MILLISECONDS.toNanos(periodMs) - System.nanoTime());
        started = System.nanoTime();
        close(exchange(borrow()));
      } catch (Exception | OutOfMemoryError error) {
        Log.LOGGER.debug("cannot renew the reserved connection", error);
      }
    }
  }

  private JdbcTransaction borrow() throws SQLException {
    long started = System.nanoTime();
    Refusal found = null;
    try {
      return JdbcTransaction.begin(plan.dataSource());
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

  private static void close(@Nullable JdbcTransaction transaction) {
    try {
      if (transaction != null) {
        transaction.rollback();
      }
    } catch (SQLException error) {
      Log.LOGGER.debug("cannot return the reserved connection", error);
    }
  }
}
