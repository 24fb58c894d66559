package tenure.spring.internal.transaction;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.interceptor.NoRollbackRuleAttribute;
import org.springframework.transaction.interceptor.RuleBasedTransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import tenure.Topic;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.Proxies;

/**
 * What a listener's own {@code @Transactional} requests of the transaction that it joins.
 *
 * @param name the listener, for messages
 * @param isDeclared whether it has that annotation
 * @param manager the qualifier of the transaction manager, or empty for the default
 * @param timeoutSeconds the listener's deadline, or not positive for that of the service
 */
public record ListenerTransaction(
    String name, boolean isDeclared, String manager, int isolation, int timeoutSeconds) {

  /** For a listener that writes nothing, and so agrees with every other. */
  public static final ListenerTransaction UNUSED =
      new ListenerTransaction("", false, "", TransactionDefinition.ISOLATION_DEFAULT, 0);

  /** The longest that {@link Topic#deadline} accepts. */
  private static final Duration DEADLINE_MAX = Duration.ofHours(24);

  private static final Set<Integer> JOINING =
      Set.of(
          TransactionDefinition.PROPAGATION_REQUIRED,
          TransactionDefinition.PROPAGATION_SUPPORTS,
          TransactionDefinition.PROPAGATION_MANDATORY);

  private static final Set<Integer> BEGINNING =
      Set.of(
          TransactionDefinition.PROPAGATION_REQUIRED,
          TransactionDefinition.PROPAGATION_REQUIRES_NEW);

  /** For a {@code @TenureListener}, which need not have the annotation. */
  public static ListenerTransaction of(
      ConfigurableApplicationContext context,
      String name,
      Class<?> type,
      Method method,
      Findings findings) {
    var attribute = attribute(context, type, method);
    if (attribute == null) {
      findings.warn(
          "it is not @Transactional, so the transactions that it calls commit only when it returns,"
              + " and a lock or another thread around them sees no commit; annotate it");
      var timeout = defaultTimeout(context, "");
      return new ListenerTransaction(
          name, false, "", TransactionDefinition.ISOLATION_DEFAULT, timeout);
    }

    if (attribute.isReadOnly()) {
      throw new IllegalArgumentException(
          "its transaction stores the offset; remove readOnly from its @Transactional");
    }
    return declared(context, name, method, attribute, JOINING, findings);
  }

  /** For a {@code @KafkaListener}, that has the annotation. */
  public static ListenerTransaction required(
      ConfigurableApplicationContext context,
      String name,
      Class<?> type,
      Method method,
      Findings findings) {
    var attribute = Objects.requireNonNull(attribute(context, type, method));
    return declared(context, name, method, attribute, BEGINNING, findings);
  }

  /** For a {@code @KafkaListener} without a transaction, to which no default timeout applies. */
  public static ListenerTransaction none(String name) {
    return new ListenerTransaction(name, false, "", TransactionDefinition.ISOLATION_DEFAULT, 0);
  }

  public static boolean isAnnotated(
      ConfigurableApplicationContext context, Class<?> type, Method method) {
    return attribute(context, type, method) != null;
  }

  /** Returns the transaction for two methods of one service. It has the longer timeout. */
  public ListenerTransaction merge(ListenerTransaction other) {
    if (equals(UNUSED) || other.equals(UNUSED)) {
      return equals(UNUSED) ? other : this;
    }
    if (!manager.equals(other.manager) || isolation != other.isolation) {
      throw new IllegalArgumentException(
          (name.equals(other.name) ? "its methods" : name + " and " + other.name)
              + " must agree on the transaction manager and the isolation, or have different"
              + " groups");
    }

    var hasTimeouts = timeoutSeconds > 0 && other.timeoutSeconds > 0;
    var timeout = hasTimeouts ? Math.max(timeoutSeconds, other.timeoutSeconds) : 0;
    return new ListenerTransaction(name, isDeclared, manager, isolation, timeout);
  }

  public TransactionDefinition definition(String group) {
    var definition = new DefaultTransactionDefinition();
    definition.setName("tenure/" + group);
    definition.setIsolationLevel(isolation);
    return definition;
  }

  /** Makes the timeout the deadline of a handler. */
  public <T> Topic<T> limit(Topic<T> topic) {
    var deadline = Duration.ofSeconds(Math.min(timeoutSeconds, DEADLINE_MAX.toSeconds()));
    return timeoutSeconds > 0 ? topic.deadline(deadline) : topic;
  }

  private static @Nullable TransactionAttribute attribute(
      ConfigurableApplicationContext context, Class<?> type, Method method) {
    return context
        .getBeanProvider(TransactionAttributeSource.class)
        .getIfUnique(() -> new AnnotationTransactionAttributeSource(false))
        .getTransactionAttribute(method, type);
  }

  private static ListenerTransaction declared(
      ConfigurableApplicationContext context,
      String name,
      Method method,
      TransactionAttribute attribute,
      Set<Integer> propagations,
      Findings findings) {
    if (!propagations.contains(attribute.getPropagationBehavior())) {
      throw new IllegalArgumentException(
          "it runs in Tenure's transaction; remove the propagation of its @Transactional");
    }
    if (attribute instanceof RuleBasedTransactionAttribute rules
        && rules.getRollbackRules().stream().anyMatch(NoRollbackRuleAttribute.class::isInstance)) {
      throw new IllegalArgumentException(
          "every exception rolls back its transaction; remove noRollbackFor, and catch the"
              + " exception to keep the writes");
    }
    if (declaresCheckedException(method) && !attribute.rollbackOn(new Exception())) {
      findings.warn(
          "a checked exception of "
              + name
              + " rolls back its transaction, although @Transactional would"
              + " commit; set rollbackFor = Exception.class to confirm that");
    }

    var manager = Objects.requireNonNullElse(attribute.getQualifier(), "");
    var timeout =
        attribute.getTimeout() > 0 ? attribute.getTimeout() : defaultTimeout(context, manager);
    return new ListenerTransaction(name, true, manager, attribute.getIsolationLevel(), timeout);
  }

  private static boolean declaresCheckedException(Method method) {
    return Stream.of(method.getExceptionTypes())
        .anyMatch(
            type ->
                !RuntimeException.class.isAssignableFrom(type)
                    && !Error.class.isAssignableFrom(type));
  }

  private static int defaultTimeout(ConfigurableApplicationContext context, String qualifier) {
    var manager = Proxies.target(Database.manager(context, qualifier), Object.class);
    return manager instanceof AbstractPlatformTransactionManager known
        ? known.getDefaultTimeout()
        : 0;
  }
}
