package tenure.spring;

import org.jspecify.annotations.Nullable;
import tenure.Message;

/** Everything that the parameters of a listener can take from one record. */
record Input(Message<?> message, Decoded decoded, @Nullable Object beforeResult) {}
