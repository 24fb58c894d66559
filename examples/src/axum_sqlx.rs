//! A web application that also consumes orders, with one sqlx pool, one metrics endpoint and one shutdown.

use std::env;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use metrics_exporter_prometheus::PrometheusBuilder;
use sqlx::{PgPool, PgTransaction};
use tenure::postgres_sqlx::{PostgresSettings, SqlxSink, Tx};
use tenure::prelude::*;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

const SCHEMA: &str =
    "CREATE TABLE IF NOT EXISTS bills (customer text, cents bigint CHECK (cents > 0))";

#[derive(serde::Deserialize)]
struct Order {
    customer: String,
    cents: i64,
}

/// A repository function, which does not depend on Tenure.
async fn insert_bill(tx: &mut PgTransaction<'_>, order: &Order) -> sqlx::Result<()> {
    let insert = sqlx::query("INSERT INTO bills VALUES ($1, $2)");
    insert.bind(&order.customer).bind(order.cents).execute(&mut **tx).await?;
    Ok(())
}

async fn bill(order: Message<Order>, tx: &mut Tx) -> Result<()> {
    // A violated constraint makes a dead letter. An outage is retried.
    insert_bill(tx, &order).await.map_err(reject)?;

    // The handler runs again after a rollback, so it counts only after the commit.
    order.after_commit(async {
        metrics::counter!("bills_total").increment(1);
        Ok(())
    });
    Ok(())
}

async fn total(
    State(pool): State<PgPool>,
    Path(customer): Path<String>,
) -> Result<String, StatusCode> {
    let query =
        sqlx::query_scalar("SELECT coalesce(sum(cents), 0)::text FROM bills WHERE customer = $1");
    query.bind(customer).fetch_one(&pool).await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
}

/// The application's routes. Nothing here needs Tenure's versions of axum or `metrics`.
fn routes(service: &Service<Tx>, pool: PgPool) -> Result<Router> {
    let own_metrics = PrometheusBuilder::new().install_recorder()?;
    let tenure_metrics = service.metrics();
    let metrics = async move || own_metrics.render() + &tenure_metrics.render();

    let status = service.status();
    let ready = async move || {
        if status.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
    };

    let router = Router::new().route("/totals/{customer}", get(total));
    Ok(router.route("/metrics", get(metrics)).route("/ready", get(ready)).with_state(pool))
}

fn termination() -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init();
    let topic = env::var("TOPIC").unwrap_or_else(|_| "orders".into());
    let address = env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:8080".into());

    let pool = PgPool::connect(&env::var("DATABASE_URL")?).await?;
    let mut settings = Settings::from_env("billing")?;
    settings.call_deadline.get_or_insert(Duration::from_secs(60));
    let sink = SqlxSink::over(pool.clone(), PostgresSettings::default()).await?;
    let service = Service::new(settings).schema(SCHEMA).on(&topic, bill).sink(sink);

    let (keep_serving, stopped) = oneshot::channel::<()>();
    let server = axum::serve(TcpListener::bind(address).await?, routes(&service, pool.clone())?);
    let server = tokio::spawn(
        server.with_graceful_shutdown(async { stopped.await.unwrap_or_default() }).into_future(),
    );

    // The service first commits and hands off its partitions. If it fails, the web server stops too.
    let result = service.run_until(termination()?).await;
    drop(keep_serving);
    server.await??;
    pool.close().await;
    result
}
