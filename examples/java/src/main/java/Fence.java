import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.List;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/** Fenced transactions. The pool must disable auto-commit and roll back a connection that is closed. */
record Fence(DataSource pool, String holder) {
    /** An epoch of a resource, with the offset in the database. */
    record Claim(String resource, long epoch, long next) {}

    /** Fences earlier owners. A new resource begins at {@code start}. */
    Claim take(String resource, long start) throws SQLException {
        var query = "SELECT epoch, coalesce(next_offset, ?) FROM tenure_fence_take(?, ?)";
        try (var tx = pool.getConnection();
                var take = prepare(tx, query, start, resource, holder);
                var row = take.executeQuery()) {
            row.next();
            var claim = new Claim(resource, row.getLong(1), row.getLong(2));

            execute(tx, "SELECT tenure_fence_write(?, ?, ?)", resource, claim.epoch(), claim.next());
            tx.commit();
            return claim;
        }
    }

    /** Stores records and the next offset in one transaction. A stale epoch fails with SQLSTATE TN002. */
    Claim write(Claim claim, List<ConsumerRecord<byte[], byte[]>> records) throws SQLException {
        long next = records.get(records.size() - 1).offset() + 1;

        try (var tx = pool.getConnection()) {
            execute(tx, "SELECT tenure_fence_begin(?, ?)", claim.resource(), claim.epoch());
            handle(tx, records);
            execute(tx, "SELECT tenure_fence_end(?)", next);
            tx.commit();
        }
        return new Claim(claim.resource(), claim.epoch(), next);
    }

    /** Runs the application's statements. It must not commit. */
    private static void handle(Connection tx, List<ConsumerRecord<byte[], byte[]>> records) throws SQLException {
        try (var insert = tx.prepareStatement("INSERT INTO received (payload) VALUES (?)")) {
            for (var record : records) {
                insert.setBytes(1, record.value());
                insert.addBatch();
            }
            insert.executeBatch();
        }
    }

    private static void execute(Connection tx, String sql, Object... values) throws SQLException {
        try (var statement = prepare(tx, sql, values)) {
            statement.execute();
        }
    }

    private static PreparedStatement prepare(Connection tx, String sql, Object... values) throws SQLException {
        var statement = tx.prepareStatement(sql);
        for (int i = 0; i < values.length; i++) {
            statement.setObject(i + 1, values[i]);
        }
        return statement;
    }
}
