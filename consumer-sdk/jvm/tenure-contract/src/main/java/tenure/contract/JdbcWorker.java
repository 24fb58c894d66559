package tenure.contract;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import tenure.Service;

/** The worker for plain JDBC. */
public final class JdbcWorker implements Driver {
  public static void main(String[] arguments) throws Exception {
    Worker.run(new JdbcWorker(), arguments);
  }

  @Override
  public Service service(Worker worker, String group, DataSource pool) {
    return worker.subscribe(
        worker.hasDatabase() ? new Service(group, pool) : Service.withoutDatabase(group));
  }

  @Override
  public Session session(@Nullable Connection tx) {
    return new JdbcSession(Objects.requireNonNull(tx));
  }

  @Override
  public void execute(@Nullable Connection tx, String sql) throws SQLException {
    try (Statement statement = Objects.requireNonNull(tx).createStatement()) {
      statement.execute(sql);
    }
  }
}
