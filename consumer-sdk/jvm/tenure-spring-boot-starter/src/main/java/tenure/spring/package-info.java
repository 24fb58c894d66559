/**
 * Runs the methods of a Spring Boot application as handlers of a Tenure service.
 *
 * <p>Name the groups of {@code @KafkaListener} methods in the property {@code
 * tenure.listener-groups}, or annotate a method with {@link tenure.spring.TenureListener}.
 */
@NullMarked
package tenure.spring;

import org.jspecify.annotations.NullMarked;
