package tenure.spring;

import java.util.Optional;
import java.util.Set;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.TransactionManagementConfigurer;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** The transaction manager of a group, and the database that holds its fence. */
final class Database {
  private static final Logger LOG = LoggerFactory.getLogger(Database.class);

  private static final boolean HAS_SPRING_ORM =
      isPresent("org.springframework.orm.jpa.JpaTransactionManager");
  private static final boolean HAS_HIBERNATE = isPresent("org.hibernate.Session");

  private static final Set<Class<?>> JDBC_MANAGERS =
      Set.of(JdbcTransactionManager.class, DataSourceTransactionManager.class);

  final PlatformTransactionManager manager;

  /** The manager without its proxies. */
  final PlatformTransactionManager target;

  final DataSource dataSource;
  final Routing routing;

  private final PersistenceContexts.Factory contexts;

  /** Whether the manager is Spring's own for JDBC, without the application's aspects. */
  private final boolean isUnmodified;

  /** Throws {@link IllegalArgumentException} if Tenure cannot use the manager. */
  Database(PlatformTransactionManager manager) {
    this.manager = manager;
    target = withoutProxies(manager, PlatformTransactionManager.class);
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
    checkOverrides(target.getClass());
    isUnmodified =
        JDBC_MANAGERS.contains(target.getClass()) && !FenceChecks.hasOtherAdvice(manager);
  }

  /** Selects the same manager as {@code @Transactional}. */
  static PlatformTransactionManager manager(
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
              + " @Transactional of its listeners");
    }
    return manager;
  }

  static <T> T withoutProxies(T bean, Class<T> type) {
    var target = AopProxyUtils.getSingletonTarget(bean);
    return target == null ? bean : withoutProxies(type.cast(target), type);
  }

  static Optional<DataSource> dataSource(Object manager) {
    var properties = new BeanWrapperImpl(manager);
    return properties.isReadableProperty("dataSource")
            && properties.getPropertyValue("dataSource") instanceof DataSource found
        ? Optional.of(found)
        : Optional.empty();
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

  /** Such methods usually prepare a transaction for the thread's tenant. */
  private static void checkOverrides(Class<?> manager) {
    ReflectionUtils.doWithMethods(
        manager,
        method ->
            LOG.warn(
                "{}.{} runs once before each listener call, and not for its @Transactional methods;"
                    + " move work that depends on the thread's context into those methods",
                method.getDeclaringClass().getSimpleName(),
                method.getName()),
        method ->
            !method.getDeclaringClass().getName().startsWith("org.springframework.")
                && method
                    .getName()
                    .matches(
                        "doBegin|prepareTransactionalConnection|createEntityManagerForTransaction"));
  }

  private static boolean isPresent(String name) {
    return ClassUtils.isPresent(name, Database.class.getClassLoader());
  }
}
