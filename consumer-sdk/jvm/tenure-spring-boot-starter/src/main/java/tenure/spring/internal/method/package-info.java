/** Turns a {@code @TenureListener} into the listener of a container. It is not part of the API. */
@NullMarked
package tenure.spring.internal.method;

import org.jspecify.annotations.NullMarked;
