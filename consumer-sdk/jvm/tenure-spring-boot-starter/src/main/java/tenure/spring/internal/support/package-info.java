/** What the other packages share. It is not part of the API. */
@NullMarked
package tenure.spring.internal.support;

import org.jspecify.annotations.NullMarked;
