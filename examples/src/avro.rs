//! Decodes Avro records with the schema registry at `SCHEMA_REGISTRY_URL`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use schema_registry_converter::async_impl::avro::AvroDecoder;
use schema_registry_converter::async_impl::schema_registry::SrSettings;
use tenure::prelude::*;
use tenure::sqlite::Tx;

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS bills (customer text, cents integer)";

#[derive(Debug, serde::Deserialize)]
struct Order {
    customer: String,
    cents: i64,
}

async fn decode(registry: Arc<AvroDecoder>, message: Message) -> Result<Order> {
    // Confluent's serializers can put the schema's GUID in a header, instead of its ID before the value.
    let schema_id = message.header("__value_schema_id");

    match registry.decode_with_header_id(schema_id, message.payload()).await {
        Ok(decoded) => apache_avro::from_value(&decoded.value).map_err(reject),
        // The schema could not be fetched. The record may be valid, so it is retried.
        Err(error) if error.retriable || error.cached => {
            registry.remove_errors_from_cache();
            Err(error.into())
        }
        Err(error) => Err(reject(error)),
    }
}

async fn bill(order: Message<Order>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES (?1, ?2)", (order.customer.clone(), order.cents)).await?;
    Ok(())
}

fn connect(url: String) -> Arc<AvroDecoder> {
    // The HTTP client needs a process-wide TLS provider. An error means that one is set already.
    drop(rustls::crypto::ring::default_provider().install_default());
    Arc::new(AvroDecoder::new(SrSettings::new(url)))
}

fn service(settings: Settings, registry: Arc<AvroDecoder>) -> Service<Tx> {
    let orders = Topic::decoded("orders", move |message| decode(Arc::clone(&registry), message));
    Service::new(settings).schema(SCHEMA).on(orders, bill)
}

#[tokio::main]
async fn main() -> Result<()> {
    let url = std::env::var("SCHEMA_REGISTRY_URL").context("set SCHEMA_REGISTRY_URL")?;
    let mut settings = Settings::from_env("billing")?;
    settings.call_deadline.get_or_insert(Duration::from_secs(60));

    service(settings, connect(url)).run().await
}

#[cfg(test)]
#[path = "avro/tests.rs"]
mod tests;
