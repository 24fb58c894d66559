package tenure;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Sends the script that commits one transaction of a run and begins the next.
 *
 * <p>pgJDBC has the server parse and plan each of its nine statements separately. Only the fence's
 * position differs between two scripts, so with that as parameters they are prepared once.
 */
final class Link {
  /** The resource, epoch, sequence and next offset in a call of {@code tenure_fence_next}. */
  private static final Pattern POSITION =
      Pattern.compile("_next\\('([^']*)', '(\\d+)', '(\\d+)', '(\\d+)',");

  private Link() {}

  static void send(Connection connection, String script) throws SQLException {
    Matcher position = POSITION.matcher(script);

    // The database has the functions of 0.1.4.
    if (!position.find()) {
      Sql.begin(connection, script);
      return;
    }

    String text =
        script.substring(0, position.start())
            + "_next(?, ?, ?, ?,"
            + script.substring(position.end());
    try (PreparedStatement statement = connection.prepareStatement(text)) {
      statement.setString(1, position.group(1));
      for (int index = 2; index <= position.groupCount(); index++) {
        statement.setLong(index, Long.parseLong(position.group(index)));
      }
      Sql.withoutAutosave(Sql.physical(connection), statement::execute);
    }
  }
}
