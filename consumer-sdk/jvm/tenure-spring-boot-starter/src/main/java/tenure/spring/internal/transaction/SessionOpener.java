package tenure.spring.internal.transaction;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.PersistenceException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import org.hibernate.Session;
import org.hibernate.SessionFactory;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.JpaDialect;
import org.springframework.orm.jpa.JpaTransactionManager;
import tenure.spring.internal.support.PrivateField;

/** Opens Hibernate sessions as a {@link JpaTransactionManager} does, but on a given connection. */
final class SessionOpener {
  private static final Logger LOG = LoggerFactory.getLogger(SessionOpener.class);

  final EntityManagerFactory factory;
  final JpaDialect dialect;

  private final JpaTransactionManager manager;
  private final SessionFactoryImplementor hibernate;
  private final List<Consumer<EntityManager>> initializers = new ArrayList<>();

  /** Whether tenants differ by their schema, database or role, rather than by a column. */
  private final boolean hasTenantConnections;

  private final AtomicBoolean hasWarnedOfChange = new AtomicBoolean();
  private final AtomicBoolean hasWarnedOfCallbacks = new AtomicBoolean();

  SessionOpener(JpaTransactionManager manager) {
    this.manager = manager;
    factory = Objects.requireNonNull(manager.getEntityManagerFactory());
    dialect = manager.getJpaDialect();
    try {
      hibernate = factory.unwrap(SessionFactoryImplementor.class);
    } catch (PersistenceException error) {
      throw new IllegalArgumentException("its JPA provider must be Hibernate", error);
    }

    hasTenantConnections =
        hibernate.getSessionFactoryOptions().isMultiTenancyEnabled()
            || factory.getProperties().keySet().stream()
                .anyMatch(name -> name.startsWith("hibernate.multi_tenant."));

    if (factory instanceof EntityManagerFactoryInfo && Proxy.isProxyClass(factory.getClass())) {
      PrivateField.FACTORY_BEAN.check();
      var handler = Proxy.getInvocationHandler(factory);
      if (PrivateField.FACTORY_BEAN.isIn(handler)) {
        addInitializer(
            PrivateField.FACTORY_BEAN.require(handler), PrivateField.FACTORY_INITIALIZER);
      }
    }
    addInitializer(manager, PrivateField.MANAGER_INITIALIZER);
  }

  boolean hasTenants() {
    return hibernate.getCurrentTenantIdentifierResolver() != null;
  }

  /** Returns the reason why this thread must not use the connection of a session, if any. */
  Optional<String> refusal(EntityManager owner) {
    if (!hasTenantConnections || !hasTenants()) {
      return Optional.empty();
    }

    var tenant = threadTenant();
    if (Objects.equals(tenant, tenant(owner))) {
      return Optional.empty();
    }
    return Optional.of(
        "Hibernate's tenant "
            + tenant
            + " has its own connections, but the fence is on a connection of tenant "
            + tenant(owner)
            + "; use @TenantId, or run an application for each tenant");
  }

  Session open(Connection connection) {
    SessionFactory sessions = hibernate;
    var session = sessions.withOptions().connection(connection).openSession();
    manager.getJpaPropertyMap().forEach(session::setProperty);
    initializers.forEach(initializer -> initializer.accept(session));
    return session;
  }

  /** Warns once if the thread has selected its tenant too late for a session. */
  void noteUse(Session session) {
    if (hasTenants()
        && !Objects.equals(threadTenant(), tenant(session))
        && !hasWarnedOfChange.getAndSet(true)) {
      LOG.warn(
          "the thread has tenant {}, but its transaction began with tenant {} and keeps that; set"
              + " the tenant before the outermost @Transactional method",
          threadTenant(),
          tenant(session));
    }
  }

  /** Warns once if the callbacks of a session will run with the tenant of {@code owner}. */
  void noteCallbacks(Session session, EntityManager owner) {
    if (!Objects.equals(tenant(session), tenant(owner)) && !hasWarnedOfCallbacks.getAndSet(true)) {
      LOG.warn(
          "a transaction of tenant {} has callbacks or events; those for after its commit or"
              + " rollback run when the listener has returned, so they must set the tenant again",
          tenant(session));
    }
  }

  private @Nullable Object threadTenant() {
    return hibernate.getCurrentTenantIdentifierResolver().resolveCurrentTenantIdentifier();
  }

  private static @Nullable Object tenant(EntityManager session) {
    return session.unwrap(Session.class).getTenantIdentifierValue();
  }

  @SuppressWarnings("unchecked") // It is the type of Spring's field, which has no getter.
  private void addInitializer(Object owner, PrivateField field) {
    if (field.get(owner) instanceof Consumer<?> initializer) {
      initializers.add((Consumer<EntityManager>) initializer);
    }
  }
}
