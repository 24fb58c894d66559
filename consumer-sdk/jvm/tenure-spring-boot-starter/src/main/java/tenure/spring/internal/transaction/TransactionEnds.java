package tenure.spring.internal.transaction;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.Ordered;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.spring.internal.support.Proxies;

/**
 * Notes the end of every database transaction. Spring reports a transaction as active until its
 * last callback has run, but does not commit what those callbacks write.
 */
public final class TransactionEnds implements BeanPostProcessor {
  /** The connection holders of the transactions that have ended. */
  private static final Set<Object> ENDED =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  /** Statements on a connection. */
  public interface Work {
    void run() throws SQLException;
  }

  private final boolean isEnabled;

  public TransactionEnds(boolean isEnabled) {
    this.isEnabled = isEnabled;
  }

  /** Uses an ended transaction's connection, because waiting for a second one can deadlock. */
  public static void commitAfterEnd(Connection connection, Work work) throws SQLException {
    // An earlier callback may have left a failed statement.
    if (connection.unwrap(BaseConnection.class).getTransactionState() == TransactionState.FAILED) {
      connection.rollback();
    }

    work.run();

    // Hibernate has already restored the pool's autocommit.
    if (!connection.getAutoCommit()) {
      connection.commit();
    }
  }

  /** Whether this thread still has the connection of a transaction that has ended. */
  public static boolean hasEnded(DataSource dataSource) {
    var holder = TransactionSynchronizationManager.getResource(dataSource);
    return holder != null && ENDED.contains(holder);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (isEnabled) {
      watch(bean);
    }
    return bean;
  }

  /** Ignores anything but a transaction manager that it does not watch yet. */
  public static void watch(Object bean) {
    if (bean instanceof ConfigurableTransactionManager manager
        && manager.getTransactionExecutionListeners().stream()
            .noneMatch(Marker.class::isInstance)) {
      Database.dataSource(Proxies.target(bean, Object.class))
          .ifPresent(dataSource -> manager.addListener(new Marker(dataSource)));
    }
  }

  /** Spring calls an execution listener's {@code afterCommit} only after all synchronizations. */
  record Marker(DataSource dataSource)
      implements TransactionExecutionListener, TransactionSynchronization {
    @Override
    public void afterBegin(TransactionExecution transaction, @Nullable Throwable failure) {
      if (failure == null
          && transaction.isNewTransaction()
          && TransactionSynchronizationManager.isSynchronizationActive()) {
        ENDED.remove(TransactionSynchronizationManager.getResource(dataSource));
        TransactionSynchronizationManager.registerSynchronization(this);
      }
    }

    @Override
    public int getOrder() {
      return Ordered.HIGHEST_PRECEDENCE;
    }

    @Override
    public void afterCommit() {
      afterCompletion(STATUS_COMMITTED);
    }

    @Override
    public void afterCompletion(int outcome) {
      var holder = TransactionSynchronizationManager.getResource(dataSource);
      if (holder != null) {
        ENDED.add(holder);
      }
    }
  }
}
