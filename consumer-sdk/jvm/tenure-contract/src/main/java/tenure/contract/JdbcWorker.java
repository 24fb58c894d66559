package tenure.contract;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import javax.sql.DataSource;
import tenure.Service;

/** The worker for plain JDBC. */
public final class JdbcWorker implements Driver {
  public static void main(String[] arguments) throws Exception {
    Worker.run(new JdbcWorker(), arguments);
  }

  @Override
  public Service service(String group, DataSource pool) {
    return new Service(group, pool);
  }

  @Override
  public void execute(Connection tx, String sql) throws SQLException {
    try (Statement statement = tx.createStatement()) {
      statement.execute(sql);
    }
  }
}
