/**
 * Runs the methods of a Spring Boot application as handlers of a Tenure service.
 *
 * <p>Annotate a method with {@link tenure.spring.TenureListener}, and publish from it with {@link
 * tenure.spring.TenureTemplate}.
 */
@NullMarked
package tenure.spring;

import org.jspecify.annotations.NullMarked;
