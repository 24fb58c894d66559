//! Settings and startup checks.

mod orders;
mod position;
mod topics;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use tenure::kafka::ServiceProperties;
use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Kafka, MariaDb, free_port, require, unique_name};

use crate::drill::{bill_in_mysql, bill_with_sqlx};
use crate::embedded::{
    BILLS, Embed, RUNTIME, SCHEMA, TIMEOUT, bill, bills_pipeline, eventually, get, start,
};

fn printed_sql(error: &str) -> &str {
    error.split_once("run this SQL:").unwrap_or_else(|| panic!("{error}")).1
}

#[test]
fn all_invalid_variables_are_listed_at_once() {
    let given = [
        ("KAFKA_CONFIG", "missing.properties"),
        ("TENURE_COORDINATORS", "127.0.0.1:7400,127.0.0.1"),
        ("TENURE_HTTP_LISTEN", "8080"),
        ("TENURE_LEASE_TTL", "10"),
        ("TENURE_SHUTDOWN_TIMEOUT", "1M"),
        ("TENURE_BATCH_RECORDS", "0"),
        ("TENURE_SHARED_TRANSACTIONS", "maybe"),
        ("TENURE_AUTHORITY", "missing.pem"),
    ];
    let lookup = |name: &str| Some(given.iter().find(|(found, _)| *found == name)?.1.to_owned());

    let error = Settings::from_variables("billing", lookup).unwrap_err().to_string();
    assert!(given.iter().all(|(name, _)| error.contains(&format!("\n  {name}: "))), "{error}");
    Settings::from_variables("billing", |_| Some(" ".into())).unwrap();
}

#[test]
fn poll_records_limit_batches_unless_the_variable_is_set() {
    for (variable, property, expected) in
        [("", "50", Some(50)), ("", "9000", Some(500)), ("500", "50", Some(500)), ("", "0", None)]
    {
        let lookup = |name: &str| (name == "TENURE_BATCH_RECORDS").then(|| variable.to_owned());
        let mut settings = Settings::from_variables("billing", lookup).unwrap();
        let pairs = [("max.poll.records".into(), property.into())];

        let applied = settings.set_kafka(ServiceProperties::from_pairs(pairs).unwrap(), &lookup);
        assert_eq!(applied.ok().map(|_| settings.batch.records), expected);
        assert!(settings.kafka.extra.is_empty());
    }
}

#[test]
fn poll_records_of_the_properties_file_limit_a_batch() {
    async fn count(batch: Vec<Message<i64>>, tx: &mut tenure::postgres::Tx) -> Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&i64::try_from(batch.len())?]).await?;
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(2) else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "max.poll.records=3").unwrap();
    (0..2).for_each(|partition| pipeline.produce(partition, &["1"; 10]));

    let service = pipeline.service(&[("KAFKA_CONFIG", file.path().to_str().unwrap())]);
    let _running = start(service.on_batch(&*pipeline.name, count));

    pipeline.db.reaches("SELECT sum(cents), max(cents) <= 3 FROM bills", "20|t");
}

#[test]
fn permanent_fault_ends_the_service_with_its_fix_before_it_joins() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let misspelled = format!("{}x", pipeline.db.url);
    for (variable, fix) in [
        (("DATABASE_URL", ""), "set DATABASE_URL"),
        (("DATABASE_URL", &*misspelled), "check the database name"),
        (("DATABASE_URL", "sqlite:bills.db"), "postgres://"),
        (("KAFKA_BOOTSTRAP", ""), "set KAFKA_BOOTSTRAP"),
    ] {
        let error = start(pipeline.service(&[variable]).on(&*pipeline.name, bill)).error();
        assert!(error.contains(fix), "{error}");
    }

    for (service, fix) in [
        (pipeline.service(&[]).on("ordres", bill), "topic ordres does not exist"),
        (pipeline.service(&[]).on("a", bill).on("a", bill), "two handlers"),
        (pipeline.service(&[]).on(&*pipeline.name, bill).schema("CREATE TABEL"), "syntax error"),
        (pipeline.service(&[]), "no handler"),
    ] {
        let error = start(service).error();
        assert!(error.contains(fix), "{error}");
    }
    assert!(pipeline.cluster.describe(&pipeline.name).is_err());
}

#[test]
fn service_without_a_coordinator_is_live_but_not_ready_and_gives_up() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let closed = format!("127.0.0.1:{}", free_port());
    let variables = [("TENURE_COORDINATORS", &*closed), ("TENURE_STARTUP_TIMEOUT", "2s")];
    let service = pipeline.service(&variables).on(&*pipeline.name, bill);

    let listener = RUNTIME.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = axum::Router::new().nest("/tenure", service.router());
    RUNTIME.spawn(axum::serve(listener, router).into_future());

    let status = service.status();
    let running = start(service);
    assert!(get(&address, "/tenure/live").contains(" 200 "));
    assert!(get(&address, "/tenure/ready").contains(" 503 "));
    let error = running.error();
    assert!(error.contains(&closed) && error.contains("TENURE_COORDINATORS"), "{error}");

    assert_eq!(status.failure(), Some(&*error));
    assert!(get(&address, "/tenure/live").contains(" 503 "));
}

#[test]
fn postgres_role_without_privileges_works_after_the_printed_sql() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let role = unique_name("Billing");
    pipeline.db.sql(&format!("CREATE ROLE \"{role}\" LOGIN; GRANT INSERT ON bills TO \"{role}\""));
    pipeline.db.sql("REVOKE CREATE ON SCHEMA public FROM PUBLIC");
    let url = pipeline.db.url.replace("tenure@", &format!("{role}@"));
    let service =
        || pipeline.service(&[("DATABASE_URL", &url)]).on(&*pipeline.name, bill_with_sqlx);

    pipeline.db.sql(printed_sql(&start(service()).error()));

    pipeline.produce(0, &["1", "x", "2"]);
    pipeline.produce(1, &["3"]);
    let _running = start(service());
    pipeline.db.reaches(BILLS, "1 2 3");

    // A registration completes each pair.
    pipeline.db.sql("SELECT tenure_fence_register(resource, epoch, holder) FROM tenure_fence");
    let stored = "SELECT next_offset, leader_epoch FROM tenure_fence_leader_epoch ORDER BY 1";
    assert_eq!(pipeline.db.sql(stored), "1|0 3|0");
}

#[test]
fn mariadb_user_without_privileges_works_after_the_printed_sql() {
    let (Some(pipeline), Some(server)) = (bills_pipeline(2), require(MariaDb::shared())) else {
        return;
    };
    let database = server.new_database();
    let name = unique_name("billing");
    let user = format!("{name}@'127.0.0.1'");
    server
        .sql(&database, &format!("{SCHEMA}; CREATE USER {user}; GRANT INSERT ON bills TO {user}"));
    let url = format!("mysql://{name}@127.0.0.1:{}/{database}", server.port());
    let service = || pipeline.service(&[("DATABASE_URL", &url)]).on(&*pipeline.name, bill_in_mysql);

    server.sql(&database, printed_sql(&start(service()).error()));

    pipeline.produce(0, &["1", "x", "2"]);
    let _running = start(service());
    eventually(|| server.sql(&database, BILLS), |bills| bills == "1\n2");
}

#[test]
fn variables_take_over_a_kafka_group_mirror_the_offsets_and_label_the_member() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "2", "3"]);
    let (plain, offsets) = commit_two_records(&pipeline);

    let variables = [
        ("TENURE_SUCCEEDS", &*pipeline.name),
        ("TENURE_SETTLING_PERIOD", "1s"),
        ("TENURE_MIRROR", &*pipeline.name),
        ("TENURE_LABELS", "rack=a, version=1.4.2"),
    ];
    let _running = start(pipeline.service(&variables).on(&*pipeline.name, bill));

    pipeline.db.reaches(BILLS, "3");
    let mirrored = || plain.committed_offsets(offsets.clone(), TIMEOUT).unwrap();
    eventually(mirrored, |list| list.elements()[0].offset() == Offset::Offset(3));

    let labels = pipeline.cluster.describe(&pipeline.name).unwrap().members.remove(0).labels;
    assert!(format!("{labels:?}").contains("1.4.2"), "{labels:?}");
}

/// Commits an offset of partition 0 for the Kafka group with the pipeline's name.
fn commit_two_records(pipeline: &Pipeline) -> (BaseConsumer, TopicPartitionList) {
    let plain: BaseConsumer =
        pipeline.kafka.client_config().set("group.id", &pipeline.name).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(&pipeline.name, 0, Offset::Offset(2)).unwrap();
    eventually(|| plain.commit(&offsets, CommitMode::Sync), Result::is_ok).unwrap();
    (plain, offsets)
}

#[test]
fn service_that_waits_for_its_servers_still_takes_over_the_kafka_group() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1", "2", "3"]);
    drop(commit_two_records(&pipeline));
    let proxies = [(); 2].map(|()| Proxy::to_port(free_port()));
    let [kafka, node] = proxies.each_ref().map(|proxy| proxy.address().to_string());
    let variables = [
        ("KAFKA_BOOTSTRAP", &*kafka),
        ("TENURE_COORDINATORS", &node),
        ("TENURE_STARTUP_TIMEOUT", "1ms"),
        ("TENURE_SUCCEEDS", &pipeline.name),
        ("TENURE_SETTLING_PERIOD", "1s"),
    ];
    let service = || pipeline.service(&variables).on(&*pipeline.name, bill);

    let _running = start(service().wait_for_servers());
    assert!(
        start(service().wait_for_servers().schema("CREATE TABEL")).error().contains("syntax error")
    );
    assert!(start(service()).error().contains("TENURE_STARTUP_TIMEOUT"));

    let port = |address: &str| address.rsplit(':').next().unwrap().parse().unwrap();
    proxies[0].redirect(port(pipeline.kafka.bootstrap()));
    proxies[1].redirect(port(&pipeline.cluster.addresses()[0]));
    pipeline.db.reaches(BILLS, "3");
}

#[test]
fn client_name_and_instance_id_of_the_variables_name_the_target_of_a_move() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let variables = [("TENURE_CLIENT_NAME", "blue"), ("TENURE_INSTANCE_ID", "billing-0")];
    pipeline.produce(0, &["1"]);
    let _running = start(pipeline.service(&variables).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "1");

    for (partition, name) in [(0, "blue"), (1, "billing-0")] {
        let printed = pipeline.printed(&format!("move @ @/{partition} --to {name} --reason test"));
        assert!(printed.contains(&format!("pinned to {}", pipeline.members()[0])), "{printed}");
    }
}

#[test]
#[ignore = "full tier"]
fn transaction_log_that_needs_more_brokers_is_named() {
    let started = Kafka::start_with("transaction.state.log.replication.factor=3");
    let (Some(pipeline), Some(kafka)) = (bills_pipeline(1), require(started)) else { return };
    let [input, output] = ["orders", "bills"].map(|prefix| kafka.new_topic(prefix, 1));
    let variables = [("KAFKA_BOOTSTRAP", kafka.bootstrap()), ("TENURE_STARTUP_TIMEOUT", "10s")];

    let error = start(pipeline.service(&variables).on(&*input, bill).publishes(output)).error();

    assert!(error.contains("transaction.state.log.replication.factor"), "{error}");
}
