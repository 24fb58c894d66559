//! The starter and the example on a broker that requires a client certificate or a token.

use std::time::{Duration, SystemTime};

use tenure_harness::pipeline::{Database, Pipeline};
use tenure_harness::servers::certificates::Certificates;
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{Access, SecuredKafka, require};

use super::billing::Billing;

#[test]
fn starter_connects_with_java_stores_and_with_the_recipe_for_msk() {
    let Some(module) = require(Module::built("tenure-spring-boot-starter")) else { return };
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let Some(db) = Database::postgres("") else { return };
    let pipeline = Pipeline::on(kafka.admin(), db, 1);
    let expires_at = SystemTime::now() + Duration::from_secs(3600);

    module.junit_with(
        &["--select-class=tenure.spring.OnSecuredBroker"],
        &[
            ("DATABASE_URL", &pipeline.db.url),
            ("TENURE_COORDINATORS", &pipeline.cluster.addresses().join(",")),
            ("KAFKA_BOOTSTRAP", kafka.admin().bootstrap()),
            ("SASL_BOOTSTRAP", kafka.bootstrap()),
            ("MUTUAL_TLS_BOOTSTRAP", kafka.mutual_tls_bootstrap()),
            ("CERTIFICATES", kafka.directory().to_str().unwrap()),
            ("TOKEN", &SecuredKafka::token(Certificates::CLIENT, expires_at)),
        ],
    );
}

#[test]
#[ignore = "full tier"]
fn example_reads_and_publishes_with_an_ssl_bundle() {
    let Some(kafka) = require(SecuredKafka::shared()) else { return };
    let Some(db) = Database::postgres("") else { return };
    let Some(billing) = Billing::on(kafka.admin(), kafka.mutual_tls_bootstrap(), db) else {
        return;
    };
    for access in [
        Access::ReadTopic(&billing.pipeline.name),
        Access::ReadGroup(&billing.pipeline.name),
        Access::ReadTopic(&billing.invoices.topic),
        Access::WriteTopic(&billing.invoices.topic),
        Access::ReadGroups("tenure/"),
        Access::WriteTransactions("tenure/"),
    ] {
        kafka.allow(Certificates::CLIENT, access);
    }
    billing.send(0..3);

    let file = |name, file| format!("spring.ssl.bundle.pem.kafka.{name}=file:{}", kafka.file(file));
    let properties = [
        "spring.main.web-application-type=none",
        "spring.kafka.security.protocol=SSL",
        "spring.kafka.ssl.bundle=kafka",
        &file("truststore.certificate", "ca.pem"),
        &file("keystore.certificate", "client.pem"),
        &file("keystore.private-key", "client.key"),
    ];
    let _example = billing.start(&properties);

    assert_eq!(billing.published(3), [0, 1, 2]);
}
