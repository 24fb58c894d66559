//! Each SQL function of the fence refuses an earlier epoch by itself, whatever its caller checks afterwards.

use tenure_harness::pipeline::Database;
use tenure_sink_postgres::sql;

/// Runs statements, undoes them, and returns their SQLSTATE.
const ATTEMPT: &str = "
    CREATE FUNCTION attempt(statements text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        EXECUTE statements;
        RAISE SQLSTATE 'OK000';
    EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END $$";

/// The successor has only registered, so the earlier owner's offset and sequence still fit.
const TAKEOVER: &str = "
    SELECT tenure_fence_register('r', 1, 'ann'), tenure_fence_write('r', 1, 0);
    SELECT tenure_fence_register('r', 2, 'bob')";

/// `@` stands for the epoch.
const CALLS: [&str; 9] = [
    "SELECT tenure_fence_register('r', @, 'bob')",
    "SELECT tenure_fence_begin('r', @)",
    "SELECT tenure_fence_write('r', @, 5)",
    "SELECT tenure_fence_begin_many('{r}', '{@}', '{1}', '{5}')",
    "SELECT tenure_fence_start('r', @, 1, 5, '1000', '60000', true, false)",
    "SELECT tenure_fence_enter('r', @, 1, 3, NULL, NULL, 60000, true)",
    "SELECT tenure_fence_checkpoint('r', @, 1, 5, '{}', '{}', '{}', NULL)",
    "SET LOCAL tenure.resource = 'r'; SET LOCAL tenure.epoch = @; SELECT tenure_fence_end(5)",
    "SET LOCAL tenure.resource = 'r'; SET LOCAL tenure.epoch = @; INSERT INTO guarded VALUES (1)",
];

#[test]
fn each_function_refuses_an_earlier_epoch() {
    let Some(db) = Database::postgres("") else { return };
    let markers = sql::parallel_keys("tenure_fence");
    let guard = sql::guard("tenure_fence", "guarded");
    for script in
        [sql::MIGRATE, &markers, "CREATE TABLE guarded (cents int)", &guard, ATTEMPT, TAKEOVER]
    {
        db.sql(script);
    }

    for call in CALLS {
        let attempt = |epoch| db.sql(&format!("SELECT attempt($${}$$)", call.replace('@', epoch)));

        assert_eq!(["2", "1"].map(attempt), ["OK000", sql::FENCED], "{call}");
    }
}
