package tenure.spring;

import java.util.Set;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.interceptor.NoRollbackRuleAttribute;
import org.springframework.transaction.interceptor.RuleBasedTransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import tenure.spring.ListenerScanner.Found;

/**
 * What a listener's own {@code @Transactional} requests of the transaction that it joins.
 *
 * @param manager the qualifier of the transaction manager, or empty for the default
 */
record ListenerTransaction(String manager, int isolation, int timeout) {
  private static final Logger LOG = LoggerFactory.getLogger(ListenerTransaction.class);

  private static final ListenerTransaction DEFAULT =
      new ListenerTransaction(
          "", TransactionDefinition.ISOLATION_DEFAULT, TransactionDefinition.TIMEOUT_DEFAULT);

  private static final Set<Integer> JOINING =
      Set.of(
          TransactionDefinition.PROPAGATION_REQUIRED,
          TransactionDefinition.PROPAGATION_SUPPORTS,
          TransactionDefinition.PROPAGATION_MANDATORY);

  static ListenerTransaction of(ConfigurableApplicationContext context, String name, Found found) {
    var source =
        context
            .getBeanProvider(TransactionAttributeSource.class)
            .getIfUnique(() -> new AnnotationTransactionAttributeSource(false));
    var attribute = source.getTransactionAttribute(found.method(), found.type());
    if (attribute == null) {
      return DEFAULT;
    }

    check(attribute);
    if (found.method().getExceptionTypes().length > 0 && !attribute.rollbackOn(new Exception())) {
      LOG.warn(
          "a checked exception of {} rolls back its transaction, although @Transactional would"
              + " commit; set rollbackFor = Exception.class to confirm that",
          name);
    }

    var qualifier = attribute.getQualifier();
    return new ListenerTransaction(
        qualifier == null ? "" : qualifier, attribute.getIsolationLevel(), attribute.getTimeout());
  }

  TransactionDefinition definition(String group) {
    var definition = new DefaultTransactionDefinition();
    definition.setName("tenure/" + group);
    definition.setIsolationLevel(isolation);
    definition.setTimeout(timeout);
    return definition;
  }

  private static void check(TransactionAttribute attribute) {
    if (!JOINING.contains(attribute.getPropagationBehavior())) {
      throw new IllegalArgumentException(
          "it runs in Tenure's transaction; remove the propagation of its @Transactional");
    }
    if (attribute.isReadOnly()) {
      throw new IllegalArgumentException(
          "its transaction stores the offset; remove readOnly from its @Transactional");
    }
    if (attribute instanceof RuleBasedTransactionAttribute rules
        && rules.getRollbackRules().stream().anyMatch(NoRollbackRuleAttribute.class::isInstance)) {
      throw new IllegalArgumentException(
          "every exception rolls back its transaction; remove noRollbackFor, and catch the"
              + " exception to keep the writes");
    }
  }
}
