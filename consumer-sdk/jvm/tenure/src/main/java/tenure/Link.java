package tenure;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import org.postgresql.core.BaseConnection;

/**
 * The parameters of the script that commits one transaction of a run and begins the next.
 *
 * <p>pgJDBC has the server parse and plan each of its statements separately. Only the fence's
 * position differs between two scripts, so with that as parameters they are prepared once.
 */
record Link(String resource, long epoch, long sequence, long nextOffset) {
  static Link read(WireReader in) {
    return new Link(in.text(), in.wide(), in.wide(), in.wide());
  }

  void send(Connection connection, BaseConnection physical, String script) throws SQLException {
    try (PreparedStatement statement = connection.prepareStatement(script)) {
      statement.setString(1, resource);
      statement.setLong(2, epoch);
      statement.setLong(3, sequence);
      statement.setLong(4, nextOffset);
      Sql.withoutAutosave(physical, statement::execute);
    }
  }
}
