//! Translates a program into a record. It contains all SQL, so that an interpreter knows only its library.

use serde_json::{Value, json};
use tenure_harness::pipeline::{Dialect, Script};

use super::oracle::{calls_max, steps_of_call};
use super::program::Action::*;
use super::program::{Action, Program, Step, flatten, numbered};
use super::rules::predict;
use super::target::Target;

pub(crate) const SCHEMA: &str = "\
    CREATE TABLE written (program int, call_number int, step int); \
    CREATE TABLE visits (program int); \
    CREATE TABLE taken (id int PRIMARY KEY); \
    INSERT INTO taken VALUES (1)";

/// An abandoned statement that runs for this long has not been ended. It returns a little later.
pub(crate) const LINGERING_SECONDS: u32 = 30;

/// A script that does nothing but run the program, whose rows and output carry `id`.
pub(crate) fn encode(target: Target, id: usize, program: &Program) -> String {
    let [first, retry] = [1, 2].map(|call| steps_of_call(target, program, call));
    let is_unprepared = target.confuses_statements() && predict(target, first).is_none();
    let suffix = if is_unprepared { ";" } else { "" };

    let mut script = json!(Script::default());
    script["id"] = json!(id);
    script["program"] = json!({
        "id": id,
        "first": instructions(target, id, first, 0, suffix),
        "retry": instructions(target, id, retry, 0, ""),
        "limit": calls_max(target),
        "size": flatten(first).len().max(flatten(retry).len()),
    });
    script.to_string()
}

fn instructions(
    target: Target,
    id: usize,
    steps: &[Step],
    first: usize,
    suffix: &str,
) -> Vec<Value> {
    let instruction = |(number, step): (usize, &Step)| {
        let sql = match step {
            Step::Do(action) => statements(target.driver.dialect, *action, id, number),
            Step::In(..) => Vec::new(),
        };
        let operation = match step {
            Step::Do(Write) if target.driver.queues_writes() => json!("queue"),
            Step::Do(action) if sql.is_empty() || matches!(action, Visit | Abandon) => {
                json!(action)
            }
            Step::Do(_) => json!("execute"),
            Step::In(block, _) => json!(block),
        };
        let sql = Vec::from_iter(sql.into_iter().map(|text| text + suffix));
        let body = instructions(target, id, step.body(), number + 1, suffix);
        json!({ "number": number, "operation": operation, "sql": sql, "body": body })
    };
    numbered(steps, first).map(instruction).collect()
}

/// The worker replaces `$call` with the number of the call.
fn statements(dialect: Dialect, action: Action, id: usize, number: usize) -> Vec<String> {
    let write = format!("INSERT INTO written VALUES ({id}, $call, {number})");
    let sleep = if dialect == Dialect::Mysql { "sleep" } else { "pg_sleep" };

    let statement = match action {
        Write => write,
        Read => "SELECT 1, 2".into(),
        Visit => format!("INSERT INTO visits SELECT {id} FROM pg_sleep(0.2)"),
        Duplicate => "INSERT INTO taken VALUES (1)".into(),
        DuplicateOrRollback => "INSERT OR ROLLBACK INTO taken VALUES (1)".into(),
        TimeOut => {
            return vec![
                "SET LOCAL statement_timeout = 50".into(),
                "SELECT 1 FROM pg_sleep(2)".into(),
            ];
        }
        MissingTable => "DELETE FROM missing".into(),
        Disconnect if dialect == Dialect::Mysql => "KILL CONNECTION_ID()".into(),
        Disconnect => "SELECT pg_terminate_backend(pg_backend_pid())".into(),
        Abandon => format!("SELECT {sleep}({LINGERING_SECONDS} + 5), {id}"),
        SqlBegin => "BEGIN".into(),
        SqlBeginReadWrite => "BEGIN READ WRITE".into(),
        SqlCommit => "COMMIT".into(),
        SqlRollback => "ROLLBACK".into(),
        SqlAbort => "/* undo */ ABORT".into(),
        SqlRollbackAndChain => "ROLLBACK AND CHAIN".into(),
        SqlRollbackAndWrite => format!("ROLLBACK; {write}"),
        SqlHiddenRollbackAndWrite => format!("SELECT 1; -- undo\rROLLBACK; {write}"),
        Commit | Rollback | Close | Raise | Panic | Reject | Defer | Skip => return Vec::new(),
    };
    vec![statement]
}
