package tenure.spring.internal.transaction;

import java.util.Optional;

/** What decides whether the offset may pass the records of a listener's call. */
public interface CallTransaction {
  /** Whether a failure of the listener undoes nothing that it has completed. */
  boolean isIndependent();

  /** Returns the refusal or the outage that fails the attempt, even if the listener caught it. */
  Optional<RuntimeException> failure();

  /** Returns the failure that Spring Kafka would not have had, which no error handler may see. */
  Optional<RuntimeException> ownFailure();

  /** Sends buffered writes, and throws unless the call can commit. */
  void flush();

  /** Fails the attempt, even if the application catches the exception that this returns. */
  RuntimeException refusal(String message);

  /** As {@link #refusal}, but throws the exception. */
  @SuppressWarnings("DoNotCallSuggester") // Throwing is its purpose.
  default void refuse(String message) {
    throw refusal(message);
  }
}
