package tenure.spring.internal.transaction;

import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import javax.sql.DataSource;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.PrivateField;

/**
 * Finds the application's code that runs when a transaction takes its connection.
 *
 * <p>Such code often selects the schema, the role or a setting of the thread's tenant. Under Tenure
 * it runs before the listener can set a tenant. Its effect cannot be checked instead, because
 * PostgreSQL does not list custom settings.
 */
final class ConnectionHooks {
  /** The packages of pools, drivers and tracers, which treat all threads alike. */
  private static final List<String> LIBRARIES =
      List.of(
          "com.alibaba.druid.",
          "com.github.gavlyukovskiy.",
          "com.mchange.",
          "com.p6spy.",
          "com.vladmihalcea.flexypool.",
          "com.zaxxer.hikari.",
          "io.agroal.",
          "io.opentelemetry.",
          "net.ttddyy.",
          "oracle.ucp.",
          "org.apache.commons.dbcp2.",
          "org.apache.tomcat.",
          "org.postgresql.",
          "org.springframework.",
          "org.vibur.",
          "software.amazon.jdbc.",
          "tenure.spring.internal.");

  private static final Set<String> OF_MANAGER =
      Set.of("doBegin", "prepareTransactionalConnection", "createEntityManagerForTransaction");

  private static final Set<String> OF_EXECUTION_LISTENER = Set.of("beforeBegin", "afterBegin");

  private final Set<String> hooks = new TreeSet<>();
  private final Set<Object> seen = Collections.newSetFromMap(new IdentityHashMap<>());

  private ConnectionHooks() {}

  /** Refuses each hook of a manager, which has no proxy, and of its data source. */
  static void refuse(Object manager, DataSource dataSource, Findings findings) {
    var search = new ConnectionHooks();
    search.addDataSource(dataSource);
    search.addMethods(manager.getClass(), OF_MANAGER);
    if (manager instanceof ConfigurableTransactionManager configurable) {
      for (var listener : configurable.getTransactionExecutionListeners()) {
        search.addMethods(listener.getClass(), OF_EXECUTION_LISTENER);
      }
    }

    for (var hook : search.hooks) {
      findings.refuse(
          hook
              + " runs before each listener call, so it does not see a tenant that the listener"
              + " selects; select the tenant with SET LOCAL in each transaction of the listener if"
              + " there is one, and then set tenure.uniform-connections=true");
    }
  }

  private void addDataSource(Object source) {
    if (!seen.add(source)) {
      return;
    }

    if (source instanceof Advised proxy) {
      addAspects(proxy);
      var target = AopProxyUtils.getSingletonTarget(proxy);
      if (target != null) {
        addDataSource(target);
      } else if (proxy.getTargetClass() != null) {
        // The target of a scoped proxy may not exist yet.
        addMethods(proxy.getTargetClass(), Set.of("getConnection"));
      }
      return;
    }

    addMethods(source.getClass(), Set.of("getConnection"));

    // What a pool wraps only opens physical connections, on any thread.
    if (!isHikari(source.getClass())) {
      PrivateField.valuesOf(source).forEach(this::addDelegates);
    }
  }

  private void addDelegates(Object field) {
    Collection<?> candidates =
        field instanceof Map<?, ?> targets ? targets.values() : Set.of(field);
    candidates.stream().filter(DataSource.class::isInstance).forEach(this::addDataSource);
  }

  private void addAspects(Advised proxy) {
    var method = ClassUtils.getMethod(DataSource.class, "getConnection");
    var type = proxy.getTargetClass() == null ? DataSource.class : proxy.getTargetClass();

    for (var advisor : proxy.getAdvisors()) {
      var advice = advisor.getAdvice().getClass();
      // Spring's own classes call the methods of an @Aspect.
      var isAspect = advice.getName().startsWith("org.springframework.aop.aspectj.");
      if (advisor instanceof PointcutAdvisor selective
          && selective.getPointcut().getMethodMatcher().matches(method, type)
          && (isAspect || !isLibrary(advice))) {
        hooks.add("an aspect of DataSource.getConnection");
      }
    }
  }

  private void addMethods(Class<?> type, Set<String> names) {
    Arrays.stream(ReflectionUtils.getAllDeclaredMethods(type))
        .filter(method -> names.contains(method.getName()))
        .filter(method -> !method.getDeclaringClass().isInterface())
        .filter(method -> !isLibrary(method.getDeclaringClass()))
        .map(method -> ClassUtils.getShortName(method.getDeclaringClass()) + "." + method.getName())
        .forEach(hooks::add);
  }

  private static boolean isHikari(Class<?> type) {
    return type.getName().equals("com.zaxxer.hikari.HikariDataSource")
        || (type.getSuperclass() != null && isHikari(type.getSuperclass()));
  }

  private static boolean isLibrary(Class<?> type) {
    return LIBRARIES.stream().anyMatch(type.getName()::startsWith);
  }
}
