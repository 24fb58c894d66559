package tenure.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.core.annotation.AliasFor;

/**
 * Marks a bean's method that handles Kafka records, in place of {@code @KafkaListener}. It is
 * needed only for a {@link #before} step or a {@link tenure.Message}; the property {@code
 * tenure.listener-groups} moves a {@code @KafkaListener} to Tenure as it is.
 *
 * <p>Each call runs in a transaction of the application's transaction manager, which also checks
 * the partition's owner and stores the offset. JPA, {@code JdbcTemplate} and {@code @Transactional}
 * methods join it. The transaction commits if the method returns. If the method throws, it rolls
 * back and the record is retried, unless the exception is {@link tenure.Reject}, {@link
 * tenure.RetryAfter}, {@link tenure.Skip} or one of {@link #rejectOn}.
 *
 * <p>The method can take the payload, a {@code ConsumerRecord}, its {@code ConsumerRecordMetadata},
 * Spring's {@code Message}, a {@link tenure.Message}, and {@code @Header} or {@code @Headers}
 * parameters. A parameter of type {@code Object} receives the {@code ConsumerRecord}. A batch
 * listener takes lists of them. Attributes of type {@code String} may contain property placeholders
 * and SpEL expressions.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface TenureListener {
  /** An alias of {@link #topics}. */
  @AliasFor("topics")
  String[] value() default {};

  /** The topics to read. */
  @AliasFor("value")
  String[] topics() default {};

  /** A regular expression, without look-around, for the whole name of each topic to read. */
  String topicPattern() default "";

  /**
   * The group. Listeners of one group form one service, which succeeds the Kafka group of that name
   * if it exists. The default is {@link #id}, or else {@code spring.kafka.consumer.group-id}.
   */
  String groupId() default "";

  /** The listener's name in logs and traces. */
  String id() default "";

  /** Whether {@link #id} is the default of {@link #groupId}. */
  boolean idIsGroup() default true;

  /**
   * The listener container factory whose consumer properties, deserializers, converter, filter and
   * defaults apply. The default is Spring Boot's.
   */
  String containerFactory() default "";

  /**
   * Consumer properties, each as {@code name=value}, that override those of the factory. With
   * {@code tenure.parallel-keys=16}, up to 16 calls run at once, each for another key, whatever the
   * {@link #concurrency} is.
   */
  String[] properties() default {};

  /** A {@code RecordFilterStrategy} bean, or its name, that overrides that of the factory. */
  String filter() default "";

  /** Whether a {@code List} parameter is a batch of records, rather than one record's value. */
  String batch() default "";

  /**
   * If it is 1, the process runs one call at a time of all such listeners of the group. Otherwise
   * partitions run in parallel, up to {@code tenure.service.connections-max}. The default is {@code
   * spring.kafka.listener.concurrency}, or else 1.
   */
  String concurrency() default "";

  /** Whether the service starts with the application. All listeners of a group must agree. */
  String autoStartup() default "";

  /** The topics to which the group publishes with {@link TenureTemplate}. */
  String[] publishes() default {};

  /**
   * Exceptions that make the record a dead letter, also as the cause of another. They apply to the
   * deserializers, the {@link #before} step, and the method.
   */
  Class<? extends Throwable>[] rejectOn() default {};

  /**
   * The name of a method of the same bean that runs before the transaction, for slow work. It takes
   * the same kinds of parameters, is not fenced and may repeat. The listener receives its result in
   * a {@link BeforeResult} parameter.
   */
  String before() default "";
}
