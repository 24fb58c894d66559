package tenure;

/**
 * A record that was rejected.
 *
 * @param id the argument of {@link Service#retryDeadLetter}
 * @param reason the message of the rejection
 * @param record the record
 */
public record DeadLetter(String id, String reason, RawRecord record) {}
