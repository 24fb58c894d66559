//! The tutorial's service on PostgreSQL, configured by its environment variables alone.

use std::collections::HashMap;
use std::future::pending;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::servers::{PASSWORD, SecuredKafka};
use tenure_harness::wait::{TIMEOUT, happens};
use tokio::runtime::Runtime;

use super::{PARTITIONS, Pipeline, compete};

#[derive(serde::Deserialize)]
struct Order {
    order: i64,
}

async fn bill(order: Message<Order>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bill (id) VALUES ($1)", &[&order.order]).await?;
    Ok(())
}

impl Pipeline {
    fn service(&self, overrides: &[(&str, String)]) -> Service<Tx> {
        let file = |name| self.certificates.path().join(name).display().to_string();
        let mut variables = HashMap::from([
            ("DATABASE_URL", self.url()),
            ("KAFKA_BOOTSTRAP", self.kafka.bootstrap().to_owned()),
            ("KAFKA_CONFIG", self.kafka.properties_file().display().to_string()),
            ("TENURE_COORDINATORS", self.cluster.addresses().join(",")),
            ("TENURE_AUTHORITY", file("authority.pem")),
            ("TENURE_CERTIFICATE", file("worker.pem")),
            ("TENURE_KEY", file("worker.key")),
        ]);
        variables.extend(overrides.iter().cloned());

        let settings = Settings::from_variables("pipeline", |name| variables.get(name).cloned());
        Service::new(settings.unwrap()).on(&*self.topic, bill)
    }

    fn properties_without_acls(&self) -> String {
        let properties = format!(
            "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=PLAIN\nsasl.username={}\nsasl.password={}",
            self.kafka.file("ca.pem"),
            SecuredKafka::DENIED_USER,
            SecuredKafka::PASSWORD
        );

        let path = self.certificates.path().join("denied.properties");
        std::fs::write(&path, properties).unwrap();
        path.display().to_string()
    }

    /// Appends 50 orders and an undecodable record to each partition.
    fn produce_orders(&mut self) {
        for partition in 0..PARTITIONS {
            let first = self.produced * 1000 + u64::from(partition) * 50;
            let orders = (first..first + 50).map(|order| format!(r#"{{"order": {order}}}"#));
            let values = Vec::from_iter(orders.chain(["not JSON".to_owned()]));
            self.kafka.admin().produce(&self.topic, partition, &values);
        }
        self.produced += 51;
    }

    fn wait_for_letters(&self, count: i64) {
        let database = self.connect();
        let letters = || database.number("SELECT count(*) FROM tenure_dead_letter");
        assert!(happens(|| letters() == Some(count)), "{:?}", letters());
    }
}

#[test]
fn service_names_each_wrong_setting_and_then_copies_once_through_a_busy_pooler() {
    let Some(mut pipeline) = Pipeline::start() else { return };
    let runtime = Runtime::new().unwrap();
    let error_of = |service: Service<Tx>| {
        let ended = service.run_until(async { tokio::time::sleep(TIMEOUT).await });
        format!("{:#}", runtime.block_on(ended).unwrap_err())
    };

    let error = error_of(pipeline.service(&[]));
    pipeline.postgres.sql(&pipeline.database, error.split_once("run this SQL:").expect(&error).1);

    for (service, fix) in [
        (pipeline.service(&[("DATABASE_URL", pipeline.url().replace(PASSWORD, "x"))]), "password"),
        (
            pipeline.service(&[("TENURE_AUTHORITY", pipeline.kafka.file("ca.pem"))]),
            "TENURE_AUTHORITY",
        ),
        (pipeline.service(&[("KAFKA_CONFIG", pipeline.properties_without_acls())]), "READ"),
    ] {
        let error = error_of(service);
        assert!(error.starts_with("cannot use") && error.contains(fix), "{error}");
    }

    let _competitors = runtime.block_on(async { compete(&pipeline.url()) });
    for _ in 0..2 {
        runtime.spawn(pipeline.service(&[]).run_until(pending()));
    }
    pipeline.produce_orders();
    pipeline.wait_for_letters(10);

    pipeline.produce_orders();
    pipeline.postgres.restart();
    pipeline.produce_orders();
    pipeline.wait_for_letters(30);

    let audit =
        "SELECT count(*), count(DISTINCT id), bool_and(session LIKE 'serializable %') FROM bill";
    assert_eq!(pipeline.postgres.sql(&pipeline.database, audit), "1500|1500|t");
}
