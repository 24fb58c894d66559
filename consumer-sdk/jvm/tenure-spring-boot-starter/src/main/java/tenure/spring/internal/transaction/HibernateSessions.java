package tenure.spring.internal.transaction;

import jakarta.persistence.CacheRetrieveMode;
import jakarta.persistence.CacheStoreMode;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.EntityTransaction;
import jakarta.persistence.TransactionRequiredException;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.hibernate.resource.jdbc.spi.JdbcSessionOwner;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.EntityManagerFactoryUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.spring.internal.support.Proxies;

/**
 * Gives each application transaction its own Hibernate session on the fenced connection.
 *
 * <p>A session fixes its tenant when it opens, and Envers writes one revision for each, so clearing
 * a shared session would not be enough. The manager's own session only holds the connection.
 */
final class HibernateSessions implements PersistenceContexts {
  /** Hibernate accepts these without a transaction, and would never write them. */
  private static final Set<String> WRITES =
      Set.of("persist", "merge", "remove", "save", "update", "saveOrUpdate", "delete");

  /** The methods of a connection that can run a statement, or begin or end a transaction. */
  private static final Set<String> GUARDED =
      Set.of(
          "createStatement",
          "prepareStatement",
          "prepareCall",
          "setSavepoint",
          "releaseSavepoint",
          "commit",
          "rollback",
          "setAutoCommit",
          "close",
          "unwrap");

  private final SessionOpener opener;
  private final FencedTransaction transaction;
  private final EntityManagerFactory key;
  private final EntityManagerHolder managed;
  private final Connection connection;
  private final List<Session> sessions = new ArrayList<>();

  private @Nullable Connection guarded;
  private @Nullable Session current;
  private boolean mayHaveWritten;
  private boolean isComplete;

  private HibernateSessions(SessionOpener opener, FencedTransaction transaction) {
    this.opener = opener;
    this.transaction = transaction;
    key = opener.factory;
    managed =
        (EntityManagerHolder)
            Objects.requireNonNull(TransactionSynchronizationManager.getResource(key));
    connection = lend(transaction.connection());
  }

  /** Takes an {@code Object}, so that the caller loads without JPA. */
  static Factory factory(Object manager, boolean isIntercepted) {
    var opener = new SessionOpener((JpaTransactionManager) manager);
    if (isIntercepted) {
      return transaction -> new HibernateSessions(opener, transaction);
    }

    if (opener.hasTenants()) {
      throw new IllegalArgumentException(
          "Hibernate's tenants need the proxy of its transaction manager; remove"
              + " tenure.checks=false");
    }
    return transaction -> UNCHANGED;
  }

  @Override
  public void bind(Connection guarded) {
    this.guarded = guarded;
    FencedTransaction.rebind(key, new Holder());
  }

  @Override
  public void unbind() {
    guarded = null;
    FencedTransaction.rebind(key, managed);
  }

  @Override
  public void begin(TransactionDefinition definition) {
    // The dialect would apply the other attributes to the connection, whose transaction has begun.
    var limited = new DefaultTransactionDefinition();
    limited.setTimeout(definition.getTimeout());

    var session = open();
    try {
      opener.dialect.beginTransaction(session, limited);
    } catch (SQLException error) {
      throw new CannotCreateTransactionException("cannot begin a JPA transaction", error);
    }

    if (definition.isReadOnly()) {
      session.setDefaultReadOnly(true);
      session.setHibernateFlushMode(FlushMode.MANUAL);
    }
    mayHaveWritten |= !definition.isReadOnly();
    current = session;
  }

  @Override
  public void flush() {
    try {
      ((JdbcSessionOwner) Objects.requireNonNull(current)).beforeTransactionCompletion();
    } catch (RuntimeException error) {
      throw DataAccessUtils.translateIfNecessary(error, opener.dialect);
    }
  }

  @Override
  public void end(boolean hasCallbacks) {
    var session = Objects.requireNonNull(current);
    current = null;

    session.setHibernateFlushMode(FlushMode.MANUAL);
    if (hasCallbacks) {
      opener.noteCallbacks(session, managed.getEntityManager());
    } else {
      session.clear();
    }
  }

  @Override
  public void undo() {
    sessions.stream()
        .map(Session::getTransaction)
        .filter(EntityTransaction::isActive)
        .forEach(EntityTransaction::setRollbackOnly);
  }

  /** Hibernate updates its second-level cache and calls its post-commit listeners only now. */
  @Override
  public void complete(boolean isCommitted) {
    isComplete = true;
    for (var session : sessions) {
      var own = session.getTransaction();
      if (own.isActive() && isCommitted && !own.getRollbackOnly()) {
        own.commit();
      } else if (own.isActive()) {
        own.rollback();
      }
    }
  }

  @Override
  public void close() {
    sessions.forEach(EntityManagerFactoryUtils::closeEntityManager);
  }

  private Session open() {
    opener.refusal(managed.getEntityManager()).ifPresent(transaction::refuse);

    transaction.noteLentConnection();
    var session = opener.open(connection);
    sessions.add(session);

    // This session reads uncommitted rows of earlier ones, which must not outlive a rollback.
    if (mayHaveWritten) {
      session.setProperty("jakarta.persistence.cache.storeMode", CacheStoreMode.BYPASS);
      session.setProperty("jakarta.persistence.cache.retrieveMode", CacheRetrieveMode.BYPASS);
    }
    return session;
  }

  /** Outside a transaction, Spring gives each operation a new session and refuses writes. */
  private Session openForOneOperation() {
    var session = open();
    return Proxies.implement(
        Session.class,
        (proxy, method, arguments) -> {
          if (WRITES.contains(method.getName())) {
            throw new TransactionRequiredException(
                method.getName() + " needs a transaction; annotate its caller with @Transactional");
          }
          return AopUtils.invokeJoinpointUsingReflection(session, method, arguments);
        });
  }

  private Connection lend(Connection fenced) {
    return Proxies.implement(
        Connection.class,
        (proxy, method, arguments) -> {
          // The sessions end their transactions when that of the connection has already ended.
          String name = method.getName();
          if (isComplete && (name.equals("commit") || name.equals("rollback"))) {
            return null;
          }

          // A listener can catch a deadlock in doWork, or a timeout, without JPA marking the
          // transaction as rollback-only. The guard fails the attempt for those.
          var target = guarded != null && GUARDED.contains(name) ? guarded : fenced;
          return AopUtils.invokeJoinpointUsingReflection(target, method, arguments);
        });
  }

  /** Spring gets the session from it for each operation. */
  private final class Holder extends EntityManagerHolder {
    Holder() {
      super(managed.getEntityManager());
      setTransactionActive(true);
      setSynchronizedWithTransaction(true);
    }

    @Override
    public EntityManager getEntityManager() {
      transaction.checkRouting();
      var session = current;
      if (session == null) {
        return openForOneOperation();
      }

      opener.noteUse(session);
      return session;
    }
  }
}
