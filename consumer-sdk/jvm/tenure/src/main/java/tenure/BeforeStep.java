package tenure;

import org.jspecify.annotations.Nullable;

/**
 * Slow work, such as an HTTP request, that runs before a message's transaction. It runs at least
 * once.
 *
 * @param <T> the value of the message
 * @param <B> the result
 */
@FunctionalInterface
public interface BeforeStep<T extends @Nullable Object, B extends @Nullable Object> {
  /**
   * Returns the result for the handler. If the transaction is repeated, the step runs again inside
   * it, unless the result is a string, a number, an enum, a time, or a record of these.
   *
   * @throws Exception as {@link Handler#handle}
   */
  B run(Message<T> message) throws Exception;
}
