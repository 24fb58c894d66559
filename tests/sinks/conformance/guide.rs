//! The SQL and Python of `docs/develop/other-languages.md` run as written.

use std::process::Command;

use tenure_harness::servers::{python, require};
use tenure_sink_postgres::sql;

use crate::conformance::postgres::Database;

/// The block of a language in the page.
fn block(language: &str) -> String {
    let page = std::fs::read_to_string("../../docs/develop/other-languages.md").unwrap();
    let (_, after) = page.split_once(&format!("```{language}\n")).unwrap();
    after.split("```").next().unwrap().to_owned()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[test]
fn sequence_in_sql_ends_in_the_refusal_of_the_late_write() {
    let Some(database) = Database::new() else { return };
    database.server.sql(&database.name, &format!("{}; DROP TABLE bill", sql::MIGRATE));
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(script.path(), block("sql")).unwrap();
    let mut psql = database.server.psql(&database.name);
    let output = psql.arg("-f").arg(script.path()).output().unwrap();
    assert_eq!(text(&output.stdout), "1|\n2|2\n", "{output:?}");
    let refusal = "ERROR:  fenced: given epoch 1, current is 2";
    assert!(text(&output.stderr).contains(refusal), "{output:?}");
    assert_eq!(database.bills(), [0, 1]);
}

#[test]
fn program_in_python_writes_and_is_refused() {
    let Some(python) = require(python::with_psycopg()) else { return };
    let Some(database) = Database::new() else { return };
    let tables = "DROP TABLE bill; CREATE TABLE bill (id bigint)";
    database.server.sql(&database.name, &format!("{}; {tables}", sql::MIGRATE));
    let url = database.server.url_of(&database.name, database.server.port());
    let output =
        Command::new(python).args(["-c", &block("python")]).env("DATABASE", url).output().unwrap();
    let said = "TN002 fenced: given epoch 1, current is 2\n";
    assert_eq!((text(&output.stdout), text(&output.stderr)), (said, ""));
    assert_eq!(database.bills(), [0, 1, 2]);
}
