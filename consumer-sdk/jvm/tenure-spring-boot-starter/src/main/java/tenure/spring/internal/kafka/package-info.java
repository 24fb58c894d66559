/** Applies the settings of the application's Kafka clients. It is not part of the API. */
@NullMarked
package tenure.spring.internal.kafka;

import org.jspecify.annotations.NullMarked;
