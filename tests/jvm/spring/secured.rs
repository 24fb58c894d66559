//! The example on a broker that requires a client certificate.

use tenure_harness::pipeline::Database;
use tenure_harness::servers::certificates::Certificates;
use tenure_harness::servers::{Access, SecuredKafka, require};

use super::billing::Billing;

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
