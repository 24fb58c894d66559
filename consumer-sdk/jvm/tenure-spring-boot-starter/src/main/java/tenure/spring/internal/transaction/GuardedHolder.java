package tenure.spring.internal.transaction;

import java.sql.Connection;
import org.springframework.jdbc.datasource.ConnectionHolder;

/** Replaces the manager's holder while listeners run, so that Tenure sees their statements. */
final class GuardedHolder extends ConnectionHolder {
  private final FencedTransaction fenced;

  GuardedHolder(FencedTransaction fenced, Connection guarded) {
    super(guarded, true);
    this.fenced = fenced;
    setSynchronizedWithTransaction(true);
  }

  @Override
  public Connection getConnection() {
    fenced.checkRouting();
    return super.getConnection();
  }

  /** Only a transaction manager calls this, when a transaction begins. */
  @Override
  protected boolean isTransactionActive() {
    fenced.checkManagerIsKnown();
    return super.isTransactionActive();
  }

  /** Spring can only clear the whole state of a holder. */
  void clearTimeout() {
    if (!hasTimeout()) {
      return;
    }

    var wasRollbackOnly = isRollbackOnly();
    clear();
    setTransactionActive(true);
    setSynchronizedWithTransaction(true);
    if (wasRollbackOnly) {
      setRollbackOnly();
    }
  }
}
