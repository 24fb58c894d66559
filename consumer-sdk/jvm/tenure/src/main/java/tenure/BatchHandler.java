package tenure;

import java.sql.Connection;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Writes several messages to the database.
 *
 * @param <T> the value of a message
 */
@FunctionalInterface
public interface BatchHandler<T extends @Nullable Object> {
  /**
   * Handles a batch, which is never empty. After a failure, Tenure passes smaller batches to find
   * the record.
   *
   * @param tx the fenced transaction, which Tenure commits together with the offsets
   * @throws Exception as {@link Handler#handle}
   */
  void handle(List<Message<T>> messages, Connection tx) throws Exception;
}
