/**
 * The fenced transaction, and the application's transactions within it. It is not part of the API.
 */
@NullMarked
package tenure.spring.internal.transaction;

import org.jspecify.annotations.NullMarked;
