package tenure;

import java.sql.Connection;
import org.jspecify.annotations.Nullable;

/**
 * Writes one message to the database.
 *
 * @param <T> the value of the message
 */
@FunctionalInterface
public interface Handler<T extends @Nullable Object> {
  /**
   * Handles a message. It may be called again for the same record, but only one call commits.
   *
   * <p>{@code tx} refuses {@code commit()}, {@code rollback()} and {@code setAutoCommit(true)}, and
   * ignores {@code close()}. Savepoints work, and the pool's isolation level applies. Another
   * thread may use {@code tx} while the handler waits for it; after the transaction, {@code tx} and
   * its statements throw.
   *
   * <p>HikariCP closes a connection after an unsupported statement or method ({@code 0A000}), so
   * that fails the attempt even if the handler catches it.
   *
   * @param tx the fenced transaction, which Tenure commits together with the offset
   * @throws Exception {@link Reject}, {@link RetryAfter} or {@link Skip}; anything else is retried
   */
  void handle(Message<T> message, Connection tx) throws Exception;
}
