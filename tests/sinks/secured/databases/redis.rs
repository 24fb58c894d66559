//! The Redis sink with TLS and an ACL.

use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{PASSWORD, Redis, SERVICE, require};
use tenure_harness::wait::happens;
use tenure_sdk::sink::{FencedSink, SinkError};
use tenure_sink_redis::{Command, RedisScript, RedisSettings, RedisSink, RedisWriter};

use super::{acquire, assert_check_passes, assert_named, at, grant};

/// The documented rules, and the one command of the handler.
const RULES: &str =
    "~{conformance/* +evalsha +script|load +info +hmget +hset +persist +type +rpush";

async fn connect(url: &str) -> Result<RedisSink, SinkError> {
    RedisSink::connect_url(url, RedisSettings::default()).await
}

async fn write(writer: &mut RedisWriter, by_script: bool) -> Result<(), SinkError> {
    let tx = writer.begin().await?;
    if by_script {
        tx.script(
            &RedisScript::new("redis.call('RPUSH', KEYS[1], 0)"),
            vec![tx.key("bills")],
            Vec::new(),
        )?;
    } else {
        tx.push(Command::new("RPUSH").arg(tx.key("bills")).arg("0"))?;
    }
    tx.commit(at(1)).await
}

#[tokio::test]
async fn sink_works_over_tls_with_a_minimal_acl_and_names_each_wrong_setting() {
    let Some((server, port)) = require(Redis::start_secured()) else { return };
    let set_rules = |rules: &str| {
        let command = format!("ACL SETUSER {SERVICE} {rules}");
        assert_eq!(server.call(&command.split(' ').collect::<Vec<_>>()), "OK");
    };
    set_rules(&format!("on >{PASSWORD} {RULES}"));
    let files = "ssl_ca_certs=~/ca.pem&ssl_certfile=~/client.pem&ssl_keyfile=~/client.key"
        .replace("~/", &server.file(""));
    let url = format!("rediss://{SERVICE}:{PASSWORD}@localhost:{port}?{files}");

    let sink = connect(&url).await.unwrap();
    for (partition, by_script) in [(0, false), (1, true)] {
        write(&mut acquire(&sink, &grant(partition, 1)).await, by_script).await.unwrap();
    }
    assert_eq!(server.call(&["ACL", "LOG"]), "", "nothing was denied");
    set_rules("~{tenure-check/* +del");
    assert_check_passes(&url);

    for (right, wrong, words) in [
        ("/ca.pem", "/other-ca.pem", "UnknownIssuer"),
        ("/ca.pem", "/missing.pem", "missing.pem"),
        ("localhost", "127.0.0.1", "not valid for name"),
        ("rediss:", "redis:", "rediss://"),
        (PASSWORD, "wrong", "the password"),
    ] {
        assert_named(connect(&url.replace(right, wrong)).await, words);
    }
    set_rules("-hset");
    assert_named(sink.check_access(&grant(0, 1)).await, "ACL SETUSER");
}

#[tokio::test]
async fn connection_to_a_demoted_primary_is_replaced() {
    let Some(demoted) = require(Redis::start()) else { return };
    let promoted = Redis::start_replica(demoted.port()).unwrap();
    let address = Proxy::to_port(demoted.port());
    let url = format!("redis://127.0.0.1:{}", address.port());
    let mut by_commands = acquire(&connect(&url).await.unwrap(), &grant(0, 1)).await;
    let mut by_script = acquire(&connect(&url).await.unwrap(), &grant(1, 1)).await;
    let registering = connect(&url).await.unwrap();

    assert!(happens(|| demoted.call(&["FAILOVER"]) == "OK"));
    assert!(happens(|| demoted.call(&["INFO"]).contains("master_link_status:up")));
    for _ in 0..2 {
        for result in [
            write(&mut by_commands, false).await,
            write(&mut by_script, true).await,
            registering.register(&grant(2, 1)).await.map(drop),
        ] {
            assert!(matches!(result, Err(SinkError::Transient { .. })), "{result:?}");
        }
    }

    address.redirect(promoted.port());
    write(&mut by_commands, false).await.unwrap();
    write(&mut by_script, true).await.unwrap();
    registering.register(&grant(2, 1)).await.unwrap();
}
