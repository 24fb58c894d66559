package tenure;

import org.jspecify.annotations.Nullable;

/**
 * A header of a record.
 *
 * @param name its name, which may occur repeatedly
 * @param value its value, if any
 */
@SuppressWarnings("ArrayRecordComponent")
public record Header(String name, byte @Nullable [] value) {}
