//! The SQL of `docs/develop/other-languages.md` runs as written.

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
