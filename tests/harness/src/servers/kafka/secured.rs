//! A broker that requires TLS and authentication, and denies what no ACL allows.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tenure_kafka::KafkaSettings;

use super::{Kafka, wire};
use crate::servers::certificates::Certificates;
use crate::servers::{Missing, free_port};
use crate::wait::happens;

/// What an ACL allows.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// `DESCRIBE` on a topic.
    DescribeTopic(&'a str),
    /// `READ` on a topic.
    ReadTopic(&'a str),
    /// `WRITE` on a topic.
    WriteTopic(&'a str),
    /// `READ` on a group.
    ReadGroup(&'a str),
    /// `READ` on the groups with a prefix.
    ReadGroups(&'a str),
    /// `WRITE` on the transactional IDs with a prefix.
    WriteTransactions(&'a str),
}

/// A broker with a `SASL_SSL` listener (PLAIN, SCRAM, OAUTHBEARER with unsigned tokens), a mutual TLS listener, and a
/// plaintext listener for setting tests up.
#[derive(Debug)]
pub struct SecuredKafka {
    admin: Kafka,
    bootstrap: String,
    mutual_tls_bootstrap: String,
    directory: PathBuf,
}

impl SecuredKafka {
    /// A user for PLAIN and SCRAM. Tests do not provoke denials for it.
    pub const USER: &str = "billing";
    /// A user for PLAIN, for tests that provoke denials.
    pub const DENIED_USER: &str = "restricted";
    /// Password of both users.
    pub const PASSWORD: &str = "kafka-test-password";

    /// The secured broker of this test process.
    ///
    /// # Errors
    ///
    /// As [`Kafka::start`].
    pub fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Result<SecuredKafka, Missing>> = OnceLock::new();
        SHARED.get_or_init(Self::start).as_ref().map_err(Clone::clone)
    }

    /// The broker as a superuser sees it.
    #[must_use]
    pub fn admin(&self) -> &Kafka {
        &self.admin
    }

    /// Address of the `SASL_SSL` listener.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Address of the listener that requires a client certificate.
    #[must_use]
    pub fn mutual_tls_bootstrap(&self) -> &str {
        &self.mutual_tls_bootstrap
    }

    /// Path of one of the files of [`Certificates`].
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    /// A Java `client.properties` for [`SecuredKafka::USER`] with SCRAM.
    #[must_use]
    pub fn properties_file(&self) -> PathBuf {
        self.directory.join("client.properties")
    }

    /// The settings in [`SecuredKafka::properties_file`].
    #[must_use]
    pub fn settings(&self) -> KafkaSettings {
        KafkaSettings::from_file(self.properties_file()).expect("the file is valid")
    }

    /// An unsigned token for OAUTHBEARER. The broker refuses one with an empty `subject`.
    #[must_use]
    pub fn token(subject: &str, expires_at: SystemTime) -> String {
        let expiry = expires_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let parts =
            [r#"{"alg":"none"}"#.into(), format!(r#"{{"sub":"{subject}","exp":{expiry}}}"#)];
        parts.map(|part| URL_SAFE_NO_PAD.encode::<String>(part) + ".").concat()
    }

    /// Adds an ACL and waits until the broker applies it.
    pub fn allow(&self, user: &str, access: Access<'_>) {
        const DESCRIBE_ACLS: u8 = 29;
        const CREATE_ACLS: u8 = 30;

        let (address, acl) = (self.admin.bootstrap(), encode_acl(user, access));
        wire::call(address, CREATE_ACLS, &[&1_u32.to_be_bytes()[..], &acl].concat());

        let is_applied =
            || wire::find(&wire::call(address, DESCRIBE_ACLS, &acl), b"User:").is_some();
        assert!(happens(is_applied), "the broker does not apply {access:?}");
    }

    /// The denials of `user` in the broker's log.
    #[must_use]
    pub fn denials(&self, user: &str) -> Vec<String> {
        let log = self.admin.server.as_ref().expect("this test runs the broker").log();
        let denial = format!("User:{user} is Denied");
        log.lines().filter(|line| line.contains(&denial)).map(str::to_owned).collect()
    }

    fn start() -> Result<Self, Missing> {
        let scram =
            |bits| format!("SCRAM-SHA-{bits}=[name={},password={}]", Self::USER, Self::PASSWORD);
        let format_options = ["--add-scram", &scram(256), "--add-scram", &scram(512)];

        let (mut directory, mut sasl_port, mut tls_port) = (PathBuf::new(), 0, 0);
        let admin = Kafka::start_configured(&format_options, |path, port, controller_port| {
            (directory, sasl_port, tls_port) = (path.to_owned(), free_port(), free_port());
            write_files(path, sasl_port);
            server_properties([port, controller_port, sasl_port, tls_port])
        })?;

        Ok(Self {
            admin,
            bootstrap: format!("localhost:{sasl_port}"),
            mutual_tls_bootstrap: format!("localhost:{tls_port}"),
            directory,
        })
    }
}

fn encode_acl(user: &str, access: Access<'_>) -> Vec<u8> {
    let (topic, group, transactional_id) = (2, 3, 5);
    let (literal, prefixed) = (3, 4);
    let (read, write, describe) = (3, 4, 8);
    let allow = 3;

    let (resource, name, pattern, operation) = match access {
        Access::DescribeTopic(name) => (topic, name, literal, describe),
        Access::ReadTopic(name) => (topic, name, literal, read),
        Access::WriteTopic(name) => (topic, name, literal, write),
        Access::ReadGroup(name) => (group, name, literal, read),
        Access::ReadGroups(prefix) => (group, prefix, prefixed, read),
        Access::WriteTransactions(prefix) => (transactional_id, prefix, prefixed, write),
    };
    let (principal, host) = (wire::string(&format!("User:{user}")), wire::string("*"));
    [vec![resource], wire::string(name), vec![pattern], principal, host, vec![operation, allow]]
        .concat()
}

fn write_files(directory: &Path, sasl_port: u16) {
    let certificates = Certificates::shared();
    certificates.write_to(directory);
    let key_store = [certificates.pem("server.key"), certificates.pem("server.pem")].concat();
    fs::write(directory.join("server.store"), key_store).expect("the directory is writable");

    let client = format!(
        r#"bootstrap.servers=localhost:{sasl_port}
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
    username="{}" \
    password="{}";
ssl.truststore.type=PEM
ssl.truststore.location={}
client.dns.lookup=use_all_dns_ips
acks=all
"#,
        SecuredKafka::USER,
        SecuredKafka::PASSWORD,
        directory.join("ca.pem").display()
    );
    fs::write(directory.join("client.properties"), client).expect("the directory is writable");
}

fn server_properties([port, controller_port, sasl_port, tls_port]: [u16; 4]) -> String {
    let (user, denied_user, password) =
        (SecuredKafka::USER, SecuredKafka::DENIED_USER, SecuredKafka::PASSWORD);
    let (sasl, package) = ("listener.name.sasl_ssl", "org.apache.kafka.common.security");
    format!(
        r#"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port},\
    SASL_SSL://127.0.0.1:{sasl_port},SSL://127.0.0.1:{tls_port}
advertised.listeners=PLAINTEXT://127.0.0.1:{port},SASL_SSL://localhost:{sasl_port},SSL://localhost:{tls_port}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL
ssl.keystore.type=PEM
ssl.keystore.location=server.store
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
listener.name.ssl.ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
{sasl}.plain.sasl.jaas.config={package}.plain.PlainLoginModule required \
    user_{user}="{password}" user_{denied_user}="{password}";
{sasl}.scram-sha-256.sasl.jaas.config={package}.scram.ScramLoginModule required;
{sasl}.scram-sha-512.sasl.jaas.config={package}.scram.ScramLoginModule required;
{sasl}.oauthbearer.sasl.jaas.config={package}.oauthbearer.OAuthBearerLoginModule required \
    unsecuredLoginStringClaim_sub="broker";
{sasl}.oauthbearer.connections.max.reauth.ms=3600000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"#
    )
}
