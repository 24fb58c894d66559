//! The PostgreSQL tables of every release open whole without a superuser.
//!
//! A role that owns them upgrades them. If they are too old, any other role is refused until an administrator has run the printed command.

use std::fmt::{Debug, Display};
use std::{fs, thread};

use tenure::postgres::Tx;
use tenure::{Message, Publish as _, Service, Settings};
use tenure_harness::cluster::block_on;
use tenure_harness::wait::eventually;
use tokio::sync::oneshot;

use crate::deployment::{Deployment, broker};
use crate::forwarding::recording::{Recording, unsent};
use crate::forwarding::{invoice, invoices};
use crate::nodes::Nodes;
use crate::release::{
    CURRENT, RELEASES, Release, WITH_OUTBOX, WITH_SERVICE, WITH_USABLE_TABLES, succeed,
};
use crate::service;
use crate::sinks::Store;

const UNFINISHED_ROWS: &str =
    "SELECT (SELECT count(*) FROM tenure_deferred) + (SELECT count(*) FROM tenure_outbox)";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Owner,
    /// May read and write the tables, and create nothing.
    Granted,
}

#[test]
fn fences_of_all_releases_yield_their_offsets() {
    for (release, role) in cases(&RELEASES) {
        for sink in ["postgres", "postgres-sqlx"] {
            let Some((store, url)) = load(release, &format!("fences/{sink}.txt"), role) else {
                return;
            };
            let write = |epoch| service::run(&["fence", sink, &url, epoch, "50"].map(String::from));

            let outcome = open(&store, release, role, || write("8"));

            assert_eq!(outcome, "resumed at 42", "{sink} of {release:?} as {role:?}");
            assert_eq!(write("7").unwrap(), "fenced", "{sink} of {release:?} as {role:?}");
        }
    }
}

#[test]
fn dead_letters_of_all_releases_are_retried() {
    async fn bill(cents: Message<i64>, tx: &mut Tx) -> tenure::Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
        Ok(())
    }

    for (release, role) in cases(WITH_SERVICE) {
        let Some((store, url)) = load(release, "dead-letters/postgres.sql", role) else { return };
        let retry = async || {
            let mut settings = Settings::new("shop")?;
            settings.database_url = Some(url.clone());
            Service::new(settings).on("orders", bill).dead_letters().await?.retry_all().await
        };

        let report = open(&store, release, role, || block_on(Box::pin(retry())));

        assert_eq!((report.handled, report.failed.len()), (2, 2), "{release:?} as {role:?}");
        assert_eq!(store.column("SELECT cents FROM bills ORDER BY 1"), ["-5", "-2", "1", "6"]);
    }
}

#[test]
fn deferred_records_and_outboxes_of_all_releases_are_finished_once() {
    let Some(kafka) = broker(1) else { return };

    for (release, role) in cases(WITH_OUTBOX) {
        let Some((store, url)) = load(release, "deferred/postgres.sql", role) else { return };
        store.column("UPDATE tenure_deferred SET due_ms = 0");
        let recording = Recording::Deferred(release);
        recording.relay_fence(&kafka).load(&recording.relay_stamp());
        let start = kafka.end_offset("invoices", 0);
        let shop = Deployment::new(Nodes::start(CURRENT, 1, ""), store, &kafka);

        open(&shop.store, release, role, || finish(&shop, &url));

        let sent = [&unsent()[..], &["-2", "-5"].map(invoice)].concat();
        assert_eq!(invoices(&kafka, start), sent, "{release:?} as {role:?}");
        assert_eq!(shop.store.column("SELECT cents FROM bills ORDER BY 1"), ["-5", "-2", "1"]);
    }
}

/// Runs a service until no record is deferred and the outbox is empty.
fn finish(shop: &Deployment<'_>, url: &str) -> tenure::Result<()> {
    async fn forward(cents: Message<i64>, tx: &mut Tx) -> tenure::Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
        Ok(tx.publish("invoices", "key", &*cents).await?)
    }

    let variables = shop.variables("current");
    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let mut settings = Settings::from_variables("shop", lookup)?;
    settings.database_url = Some(url.to_owned());

    let (stop, stopped) = oneshot::channel::<()>();
    let service = Service::new(settings).publishes("invoices").on("orders", forward);
    let running = service.run_until(async { drop(stopped.await) });
    let service = thread::spawn(move || block_on(running));

    let unfinished = || shop.store.column(UNFINISHED_ROWS);
    eventually(unfinished, |rows| rows == &["0"] || service.is_finished());
    drop(stop);
    service.join().unwrap()
}

fn cases(releases: &[Release]) -> impl Iterator<Item = (Release, Role)> {
    releases.iter().flat_map(|&release| [(release, Role::Owner), (release, Role::Granted)])
}

/// Loads a recording, and returns the database with the URL of a new role.
fn load(release: Release, recording: &str, role: Role) -> Option<(Store, String)> {
    let store = Store::empty("postgres")?;
    let dump = fs::read_to_string(release.file(recording)).unwrap();
    let name = store.column("SELECT current_database()").remove(0);
    store.load(&format!("CREATE ROLE {name} LOGIN;"));

    match role {
        Role::Owner => {
            store.load(&format!("ALTER DATABASE {name} OWNER TO {name}; SET ROLE {name}; {dump}"));
        }
        Role::Granted => store.load(&format!(
            "{dump}\nGRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {name};"
        )),
    }

    let url = store.url().replace("//tenure@", &format!("//{name}@"));
    Some((store, url))
}

/// Returns the result of `start`. If the role must be refused, the command in that error runs before a second start.
#[track_caller]
fn open<T: Debug, E: Display>(
    store: &Store,
    release: Release,
    role: Role,
    start: impl Fn() -> Result<T, E>,
) -> T {
    if role == Role::Granted && !WITH_USABLE_TABLES.contains(&release) {
        let error = format!("{:#}", start().expect_err(release.0));
        let command = error.split('`').rfind(|part| part.starts_with("tenure sink sql "));
        let arguments = command.unwrap_or_else(|| panic!("{error}")).split(' ').skip(1);
        store.load(&succeed(CURRENT.tenure().args(arguments)));
    }

    start().unwrap_or_else(|error| panic!("{release:?} as {role:?}: {error:#}"))
}
