//! A SQLite file as a sink.

use std::path::Path;

use rusqlite::{Connection, OpenFlags};
use tenure_platform::FileSystem;
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};

use super::report::Report;
use super::trial;

const COLUMNS: [&str; 6] = ["resource", "epoch", "holder", "next_offset", "sequence", "displaced"];

pub(super) async fn check(report: &mut Report, path: &Path, table: &str) {
    if !path.is_file() {
        report.fail(
            "file",
            format!("{} is not there", path.display()),
            "the sink makes it at its first start; check it then",
        );
        return;
    }
    file_system(report, path);
    let looked = look(path, table);
    let found = match looked {
        Ok(found) => found,
        Err(error) => {
            report.fail("file", error.to_string(), "specify a SQLite file that this user can read");
            return;
        }
    };
    report.ok("file", format!("SQLite {}", rusqlite::version()));
    found.add_to(report, table);
    if report.has_failed() {
        report.skip("trial", "fix the failed checks first");
    } else if found.journal_mode != "wal" {
        report.skip("trial", "opening the file as a sink would change it to WAL mode");
    } else {
        try_out(report, path, table).await;
    }
}

/// Looks at what the folder lies on.
pub(super) fn file_system(report: &mut Report, path: &Path) {
    match tenure_platform::file_system(path) {
        Ok(FileSystem::Network(kind)) => {
            let next =
                "move the file to a local disk: locks on a network file system are unreliable";
            report.fail("file system", format!("network ({kind})"), next);
        }
        Ok(FileSystem::Unknown(kind)) => {
            report.warn(
                "file system",
                format!("may be a network one ({kind})"),
                "make sure that it is a local disk",
            );
        }
        Ok(_) => report.ok("file system", "local"),
        Err(error) => report.skip("file system", format!("unknown: {error}")),
    }
}

struct Found {
    journal_mode: String,
    columns: Vec<String>,
    triggers: i64,
    has_leader_epochs: bool,
}

/// Looks without changing anything: the sink itself would switch the file to WAL mode.
fn look(path: &Path, table: &str) -> rusqlite::Result<Found> {
    let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let journal_mode = connection.query_row("PRAGMA journal_mode", [], |row| row.get(0))?;
    let mut statement = connection.prepare("SELECT name FROM pragma_table_info(?1)")?;
    let columns = statement.query_map([table], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let triggers = connection.query_row(
        "SELECT count(*) FROM sqlite_master WHERE type = 'trigger' AND tbl_name = ?1",
        [table],
        |row| row.get(0),
    )?;
    let has_leader_epochs = statement.exists([format!("{table}_leader_epoch")])?;
    Ok(Found { journal_mode, columns, triggers, has_leader_epochs })
}

impl Found {
    fn add_to(&self, report: &mut Report, table: &str) {
        match self.journal_mode.as_str() {
            "wal" => report.ok("journal", "WAL"),
            other => report.warn(
                "journal",
                format!("{other}, no sink has opened the file yet"),
                "nothing: the sink switches the file to WAL when it opens it",
            ),
        }
        let missing: Vec<&str> =
            COLUMNS.into_iter().filter(|name| !self.columns.iter().any(|c| c == name)).collect();
        if self.columns.is_empty() {
            report.fail(
                "fence table",
                format!("{table} is not there"),
                format!("start the service once, or run what `tenure sink sql sqlite --table {table}` prints"),
            );
        } else if !missing.is_empty() {
            report.fail(
                "fence table",
                format!("{table} has no {}", missing.join(", ")),
                "another table of that name? give --table, or add the columns of `tenure sink sql sqlite`",
            );
        } else {
            report.ok("fence table", format!("{table} has its columns"));
        }
        report.leader_epochs(self.has_leader_epochs, table);
        if self.triggers > 0 {
            report.warn(
                "triggers",
                format!("{} on {table}", self.triggers),
                "the fence is the sink's alone: remove them",
            );
        }
    }
}

async fn try_out(report: &mut Report, path: &Path, table: &str) {
    let settings = SqliteSettings { table: table.to_owned(), ..Default::default() };
    let sink = match SqliteSink::open(path, settings).await {
        Ok(sink) => sink,
        Err(error) => {
            report.fail(
                "trial",
                error.to_string(),
                "let this user write to the file and its directory",
            );
            return;
        }
    };
    let resource = trial::resource();
    trial::run_on_store(report, &sink, &resource).await;
    let delete = format!("DELETE FROM `{table}` WHERE resource = ?1");
    let name = resource.to_string();
    match sink.with_connection(move |connection| connection.execute(&delete, [&name])).await {
        Ok(_rows) => report.ok("clean-up", "the trial's row is gone"),
        Err(error) => report.warn(
            "clean-up",
            error.to_string(),
            format!("delete the row {resource} from {table}"),
        ),
    }
}
