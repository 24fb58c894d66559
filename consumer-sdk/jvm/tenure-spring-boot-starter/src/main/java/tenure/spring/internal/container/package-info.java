/**
 * The container that runs every listener, with its error handler and its sends. It is not part of
 * the API.
 */
@NullMarked
package tenure.spring.internal.container;

import org.jspecify.annotations.NullMarked;
