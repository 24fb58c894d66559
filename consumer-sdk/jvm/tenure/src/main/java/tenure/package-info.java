/**
 * Kafka consumer services whose database writes are fenced and applied exactly once.
 *
 * <p>Start with {@link tenure.Service}, and test its handlers with {@link tenure.Drill}.
 */
@NullMarked
package tenure;

import org.jspecify.annotations.NullMarked;
