package tenure;

import org.jspecify.annotations.Nullable;

/**
 * The value of a message whose topic has a {@link BeforeStep}.
 *
 * @param <T> the decoded value
 * @param <B> the result of the step
 * @param value what the decoder returned
 * @param result what the step returned
 */
public record Prepared<T extends @Nullable Object, B extends @Nullable Object>(T value, B result) {}
