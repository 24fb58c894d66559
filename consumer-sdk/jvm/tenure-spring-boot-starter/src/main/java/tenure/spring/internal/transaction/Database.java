package tenure.spring.internal.transaction;

import java.util.Optional;
import java.util.Set;
import javax.sql.DataSource;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.TransactionManagementConfigurer;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.util.ClassUtils;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.Proxies;

/** The transaction manager of a group, and the database that holds its fence. */
public final class Database {

  private static final boolean HAS_SPRING_ORM =
      isPresent("org.springframework.orm.jpa.JpaTransactionManager");
  private static final boolean HAS_HIBERNATE = isPresent("org.hibernate.Session");

  private static final Set<Class<?>> JDBC_MANAGERS =
      Set.of(JdbcTransactionManager.class, DataSourceTransactionManager.class);

  public final PlatformTransactionManager manager;

  /** The manager without its proxies. */
  final PlatformTransactionManager target;

  public final DataSource dataSource;
  public final Routing routing;

  final DeferredConstraints constraints = new DeferredConstraints();

  private final PersistenceContexts.Factory contexts;

  /** Whether the manager is Spring's own for JDBC, without the application's aspects. */
  private final boolean isUnmodified;

  /** Throws {@link IllegalArgumentException} if Tenure cannot use the manager. */
  public Database(PlatformTransactionManager manager) {
    this.manager = manager;
    target = Proxies.target(manager, PlatformTransactionManager.class);
    dataSource =
        dataSource(target)
            .orElseThrow(
                () ->
                    new IllegalArgumentException(
                        "its "
                            + target.getClass().getSimpleName()
                            + " has no DataSource; name a JPA or JDBC manager in the @Transactional"
                            + " of its listeners"));
    routing = new Routing(dataSource);
    contexts = contexts(target, FenceChecks.intercepts(manager));

    isUnmodified =
        JDBC_MANAGERS.contains(target.getClass()) && !FenceChecks.hasOtherAdvice(manager);
  }

  /** Selects the same manager as {@code @Transactional}. */
  public static PlatformTransactionManager manager(
      ConfigurableApplicationContext context, String qualifier) {
    if (!qualifier.isEmpty()) {
      return BeanFactoryAnnotationUtils.qualifiedBeanOfType(
          context.getBeanFactory(), PlatformTransactionManager.class, qualifier);
    }

    var configurer = context.getBeanProvider(TransactionManagementConfigurer.class).getIfUnique();
    if (configurer != null
        && configurer.annotationDrivenTransactionManager()
            instanceof PlatformTransactionManager configured) {
      return configured;
    }

    var manager = context.getBeanProvider(PlatformTransactionManager.class).getIfUnique();
    if (manager == null) {
      throw new IllegalArgumentException(
          "it needs one transaction manager; set spring.datasource.url, or name a manager in the"
              + " @Transactional of its listeners; to run without a fence, set"
              + " tenure.service.database=none");
    }
    return manager;
  }

  public static Optional<DataSource> dataSource(Object manager) {
    var properties = new BeanWrapperImpl(manager);
    return properties.isReadableProperty("dataSource")
            && properties.getPropertyValue("dataSource") instanceof DataSource found
        ? Optional.of(found)
        : Optional.empty();
  }

  /** Refuses code that could prepare a listener's connection for the tenant of its thread. */
  public void refuseConnectionHooks(Findings findings) {
    ConnectionHooks.refuse(target, dataSource, findings);
  }

  /** Returns the timeout that the manager gives a transaction, in seconds, or -1. */
  int timeoutOf(TransactionDefinition definition) {
    return definition.getTimeout() == TransactionDefinition.TIMEOUT_DEFAULT
            && target instanceof AbstractPlatformTransactionManager known
        ? known.getDefaultTimeout()
        : definition.getTimeout();
  }

  /** Whether no code of the application or of an ORM runs when the manager begins or commits. */
  boolean hasPlainCommit() {
    return isUnmodified
        && ((DataSourceTransactionManager) target)
            .getTransactionExecutionListeners().stream()
                .allMatch(TransactionEnds.Marker.class::isInstance);
  }

  PersistenceContexts persistenceContexts(FencedTransaction transaction) {
    return contexts.create(transaction);
  }

  private static PersistenceContexts.Factory contexts(Object manager, boolean isIntercepted) {
    if (!HAS_SPRING_ORM || !(manager instanceof JpaTransactionManager)) {
      return transaction -> PersistenceContexts.UNCHANGED;
    }
    if (!HAS_HIBERNATE) {
      throw new IllegalArgumentException("its JPA provider must be Hibernate");
    }
    return HibernateSessions.factory(manager, isIntercepted);
  }

  private static boolean isPresent(String name) {
    return ClassUtils.isPresent(name, Database.class.getClassLoader());
  }
}
