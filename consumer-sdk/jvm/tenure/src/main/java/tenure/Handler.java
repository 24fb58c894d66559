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
   * @param tx the fenced transaction, which Tenure commits together with the offset
   * @throws Exception {@link Reject}, {@link RetryAfter} or {@link Skip}; anything else is retried
   */
  void handle(Message<T> message, Connection tx) throws Exception;
}
