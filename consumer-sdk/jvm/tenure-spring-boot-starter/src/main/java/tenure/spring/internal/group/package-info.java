/**
 * Forms a service from the listeners of each group, and starts and stops it. It is not part of the
 * API.
 */
@NullMarked
package tenure.spring.internal.group;

import org.jspecify.annotations.NullMarked;
