//! Keeps a drill out of every database but the one that it names.

use anyhow::{Context, Result, anyhow, ensure};
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::Columns;

use crate::home::{Home, Transaction};
use crate::route::rejection::describe;
use crate::settings::Settings;

const REMEDY: &str =
    "connect the sink and its pool to the drill's URL, or build the service without `sink`";

/// Fails unless `sink` leads to the database of the settings' URL.
///
/// Connecting to the URL instead would not suffice: the state of the handlers usually holds the sink's pool too.
pub(crate) async fn check_sink<X: Transaction>(sink: &X::Home, settings: &Settings) -> Result<()> {
    let found =
        identity(sink).await.context("cannot identify the database of the service's sink")?;
    let named = identity_of_url::<X>(settings).await.map_err(|error| {
        anyhow!("cannot use the drill's URL: {}; correct it, and {REMEDY}", describe(&error))
    })?;

    let name = found.first().and_then(Option::as_deref).unwrap_or_default();
    ensure!(
        found == named,
        "the service's sink uses another database ({name:?}) than the drill's URL: {REMEDY}"
    );
    Ok(())
}

async fn identity_of_url<X: Transaction>(settings: &Settings) -> Result<Columns, SinkError> {
    let home = X::Home::open(X::connect(settings).await?.into(), settings)?;
    identity(&home).await
}

async fn identity<H: Home>(home: &H) -> Result<Columns, SinkError> {
    let query = H::DIALECT.expect("a drill has a database").select_identity();
    let row = home.query(query).await?.pop();
    row.ok_or_else(|| SinkError::Misconfigured("the database did not report its name".into()))
}
