package tenure.spring.internal.transaction;

import java.lang.reflect.Method;
import java.sql.SQLException;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ReflectionUtils;
import tenure.spring.internal.support.Proxies;

/**
 * Notices when an {@link AbstractRoutingDataSource} selects another database than that of the
 * fence.
 *
 * <p>A listener's connection is open before the listener can set a lookup key. That is harmless
 * only if the selected target has the same data, as a replica does.
 */
public final class Routing {
  private static final Method TARGET = method("determineTargetDataSource");
  private static final Method KEY = method("determineCurrentLookupKey");

  private static final String IDENTIFY =
      "SELECT (system_identifier, current_database(), current_schemas(false))::text, current_user,"
          + " pg_is_in_recovery() FROM pg_control_system()";

  /** A physical replica has the {@code data} of its primary, and often another role. */
  private record Identity(String data, String role, boolean isReplica) {
    boolean hasDataOf(Identity primary) {
      return data.equals(primary.data) && (isReplica || role.equals(primary.role));
    }
  }

  private final @Nullable AbstractRoutingDataSource router;

  /** The target at startup, which holds the fence. */
  private final DataSource fenced;

  private final Map<DataSource, Identity> identities = new ConcurrentHashMap<>();

  Routing(DataSource dataSource) {
    router = router(dataSource);
    try {
      fenced = target(dataSource);
    } catch (IllegalStateException error) {
      throw new IllegalArgumentException(
          "its AbstractRoutingDataSource needs a default target, which holds the fence", error);
    }
  }

  /** Returns the reason why this thread must not use the database of the fence, if there is one. */
  Optional<String> refusal() {
    if (router == null) {
      return Optional.empty();
    }

    var selected = targetForWrites(router);
    if (selected.equals(fenced) || identity(selected).hasDataOf(identity(fenced))) {
      return Optional.empty();
    }
    return Optional.of(
        "the AbstractRoutingDataSource selects another database, schema or role for the key "
            + ReflectionUtils.invokeMethod(KEY, router)
            + ", but the fence and the outbox are in its default target; run an application for"
            + " each database");
  }

  /** Throws {@link IllegalTransactionStateException} if there is a {@link #refusal}. */
  public void check() {
    var refusal = refusal();
    if (refusal.isPresent()) {
      throw new IllegalTransactionStateException(refusal.get());
    }
  }

  private Identity identity(DataSource target) {
    var known = identities.get(target);
    if (known != null) {
      return known;
    }

    try (var connection = target.getConnection();
        var statement = connection.createStatement();
        var row = statement.executeQuery(IDENTIFY)) {
      row.next();
      var identity = new Identity(row.getString(1), row.getString(2), row.getBoolean(3));
      identities.put(target, identity);
      return identity;
    } catch (SQLException error) {
      throw new UncategorizedSQLException("identifying a routing target", IDENTIFY, error);
    }
  }

  /** Any copy that a router selects for reads has the data of this target. */
  private static DataSource targetForWrites(DataSource dataSource) {
    var isReadOnly = TransactionSynchronizationManager.isCurrentTransactionReadOnly();
    TransactionSynchronizationManager.setCurrentTransactionReadOnly(false);
    try {
      return target(dataSource);
    } finally {
      TransactionSynchronizationManager.setCurrentTransactionReadOnly(isReadOnly);
    }
  }

  private static DataSource target(DataSource dataSource) {
    var router = router(dataSource);
    return router == null
        ? Proxies.target(dataSource, DataSource.class)
        : target((DataSource) Objects.requireNonNull(ReflectionUtils.invokeMethod(TARGET, router)));
  }

  private static @Nullable AbstractRoutingDataSource router(DataSource dataSource) {
    var type = AbstractRoutingDataSource.class;
    try {
      return dataSource.isWrapperFor(type) ? Proxies.target(dataSource.unwrap(type), type) : null;
    } catch (SQLException error) {
      throw new UncategorizedSQLException("unwrapping the data source", null, error);
    }
  }

  private static Method method(String name) {
    var method =
        Objects.requireNonNull(ReflectionUtils.findMethod(AbstractRoutingDataSource.class, name));
    ReflectionUtils.makeAccessible(method);
    return method;
  }
}
