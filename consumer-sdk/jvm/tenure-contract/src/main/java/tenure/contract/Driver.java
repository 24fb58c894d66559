package tenure.contract;

import java.sql.Connection;
import javax.sql.DataSource;
import tenure.Service;

/** How a library takes part in the contract tests. */
public interface Driver {
  /** Creates a service without handlers. */
  Service service(String group, DataSource pool) throws Exception;

  /** The work of one handler call. */
  interface Call {
    void run() throws Exception;
  }

  /** Runs a handler call, as the library's users would surround it. */
  default void surround(Call call) throws Exception {
    call.run();
  }

  /** Runs a statement in the handler's transaction. */
  void execute(Connection tx, String sql) throws Exception;
}
