//! Takes over the resource `orders/7` in one sink and moves its offset.

use axum::Extension;
use axum::extract::State;
use axum::http::Request;
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::{BoxError, FencedSink, FencedWriter as _, SinkError, Verified};
use tenure_sink_http::{
    Claim, FenceLayer, HttpSettings, HttpSink, PostgresFences, Receiver, Tokens,
};
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings};
use tenure_sink_mysql::{MysqlSettings, MysqlSink};
use tenure_sink_object_store::{ObjectStoreSettings, ObjectStoreSink};
use tenure_sink_postgres::deadpool_postgres::{Manager, Pool};
use tenure_sink_postgres::tokio_postgres::NoTls;
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tenure_sink_postgres_sqlx::SqlxSink;
use tenure_sink_postgres_sqlx::sqlx::PgPool;
use tenure_sink_redis::{RedisSettings, RedisSink};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};

/// Returns `resumed at OFFSET`, or `fenced` if the sink has a later epoch.
pub(super) async fn run(
    sink: &str,
    address: &str,
    epoch: u64,
    next: u64,
) -> Result<String, BoxError> {
    let grant = Grant::external(Resource::named("orders/7")?, Epoch::new(epoch)?);
    let grant = grant.held_by("worker".parse()?);
    let mut owner = Owner { grant, resume: NextOffset::ZERO };

    match Box::pin(owner.write(sink, address, NextOffset::new(next)?)).await {
        Ok(()) => Ok(format!("resumed at {}", owner.resume)),
        Err(error) if matches!(error.downcast_ref(), Some(SinkError::Fenced { .. })) => {
            Ok("fenced".to_owned())
        }
        Err(error) => Err(error),
    }
}

struct Owner {
    grant: Grant,
    resume: NextOffset,
}

impl Owner {
    async fn write(&mut self, sink: &str, address: &str, next: NextOffset) -> Result<(), BoxError> {
        match sink {
            "sqlite" => {
                let sink = SqliteSink::open(address, SqliteSettings::default()).await?;
                sink.migrate().await?;
                self.acquire(&sink).await?.begin().await?.commit(next).await?;
            }
            "postgres" => {
                let settings = PostgresSettings::default();
                let sink = PostgresSink::connect(address.parse()?, settings).await?;
                sink.migrate().await?;
                self.acquire(&sink).await?.begin().await?.commit(next).await?;
            }
            "postgres-sqlx" => {
                let pool = PgPool::connect(address).await?;
                let sink = SqlxSink::over(pool, PostgresSettings::default()).await?;
                sink.migrate().await?;
                self.acquire(&sink).await?.begin().await?.commit(next).await?;
            }
            "mysql" => {
                let sink = MysqlSink::connect(address.parse()?, MysqlSettings::default()).await?;
                sink.migrate().await?;
                self.acquire(&sink).await?.begin().await?.commit(next).await?;
            }
            "redis" => {
                let sink = RedisSink::connect(address, RedisSettings::default()).await?;
                self.acquire(&sink).await?.begin().await?.commit(next).await?;
            }
            "kafka" => {
                let (bootstrap, topic) = address.split_once('/').ok_or("expected HOST/TOPIC")?;
                let anchor = Some(topic.to_owned());
                let sink = KafkaSink::new(KafkaSinkSettings {
                    anchor,
                    ..KafkaSinkSettings::new(bootstrap)
                })?;
                self.acquire(&sink).await?.begin().await?.commit(next).await?;
            }
            "object-store" => {
                let sink = ObjectStoreSink::local(address, ObjectStoreSettings::default())?;
                let mut writer = self.acquire(&sink).await?;
                let mut tx = writer.begin().await?;
                tx.put("order\n").await?;
                tx.commit(next).await?;
            }
            "http" => {
                let sink = start_receiver(address).await?;
                let request = Request::post("/orders").body("order".into())?;
                self.acquire(&sink).await?.write(request, next).await?;
            }
            _ => return Err(format!("unknown sink: {sink}").into()),
        }
        Ok(())
    }

    async fn acquire<S: FencedSink>(&mut self, sink: &S) -> Result<S::Writer, SinkError> {
        let mut writer = sink.register(&self.grant).await?.writer;
        self.resume = match writer.resume(&Verified::without_coordinator(false)).await? {
            Some(next) => next,
            None => writer.initialise(NextOffset::ZERO).await?,
        };
        Ok(writer)
    }
}

/// Starts an HTTP service that keeps its fences in a PostgreSQL database, and returns a sink for it.
async fn start_receiver(database: &str) -> Result<HttpSink, BoxError> {
    let pool = Pool::builder(Manager::new(database.parse()?, NoTls)).build()?;
    let fences = PostgresFences::new(pool.clone());
    fences.migrate().await?;

    let router = axum::Router::new()
        .route("/orders", axum::routing::post(receive))
        .with_state((pool, fences.clone()))
        .layer(FenceLayer::new(fences, Receiver { tokens: Tokens::Ignored, writes_raise: false }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let base = format!("http://{}", listener.local_addr()?).parse()?;
    tokio::spawn(async move { axum::serve(listener, router).await });

    Ok(HttpSink::new(&base, HttpSettings::default())?)
}

async fn receive(
    State((pool, fences)): State<(Pool, PostgresFences)>,
    Extension(claim): Extension<Claim>,
) {
    let mut client = pool.get().await.expect("the database is up");
    let mut transaction = client.transaction().await.expect("the database is up");
    let _admitted = claim.admit(&fences, &mut *transaction).await.expect("the epoch is current");
    transaction.commit().await.expect("the database is up");
}
