package tenure;

import java.util.Map;

/**
 * The result of retrying all dead letters.
 *
 * @param handled the number of letters that were handled and deleted
 * @param failed the error of each remaining letter, by ID
 */
public record RetryReport(int handled, Map<String, String> failed) {}
