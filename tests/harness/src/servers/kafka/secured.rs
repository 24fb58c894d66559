//! A broker that requires TLS and authentication, and denies what no ACL allows.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{env, fs};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tenure_kafka::KafkaSettings;

use super::{Kafka, wire};
use crate::servers::certificates::Certificates;
use crate::servers::{Missing, free_port};
use crate::wait::happens;

/// The file through which other processes find the broker.
const ADDRESSES: &str = "addresses";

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
    /// The variable with the directory of the broker that test processes share.
    pub const SHARED_VARIABLE: &str = "TENURE_TEST_SHARED_SECURED_KAFKA";

    /// A user for PLAIN and SCRAM.
    pub const USER: &str = "billing";
    /// A user for PLAIN and SCRAM, for tests which assert that nothing is denied.
    pub const AUDITED_USER: &str = "audited";
    /// A user for PLAIN, for tests that provoke denials.
    pub const DENIED_USER: &str = "restricted";
    /// Password of all users.
    pub const PASSWORD: &str = "kafka-test-password";

    /// The broker that `tests/run` has started for all tests, or else one for this test process.
    ///
    /// # Errors
    ///
    /// As [`Kafka::start`].
    pub fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Result<SecuredKafka, Missing>> = OnceLock::new();
        let attach = || match env::var_os(Self::SHARED_VARIABLE) {
            Some(directory) => Ok(Self::attach(directory.into())),
            None => Self::start(),
        };
        SHARED.get_or_init(attach).as_ref().map_err(Clone::clone)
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

    /// The broker's directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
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

    /// As [`SecuredKafka::properties_file`], for [`SecuredKafka::AUDITED_USER`].
    #[must_use]
    pub fn audited_properties_file(&self) -> PathBuf {
        self.directory.join("audited.properties")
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
        let log = fs::read(self.file("server.log")).expect("the broker has a log");
        let log = String::from_utf8_lossy(&log);
        let denial = format!("User:{user} is Denied");
        log.lines().filter(|line| line.contains(&denial)).map(str::to_owned).collect()
    }

    /// Starts a private broker.
    ///
    /// # Errors
    ///
    /// As [`Kafka::start`].
    pub fn start() -> Result<Self, Missing> {
        let mut format_options = Vec::new();
        for user in [Self::USER, Self::AUDITED_USER] {
            for bits in [256, 512] {
                let login = format!("name={user},password={}", Self::PASSWORD);
                format_options.push(format!("--add-scram=SCRAM-SHA-{bits}=[{login}]"));
            }
        }
        let format_options: Vec<&str> = format_options.iter().map(String::as_str).collect();

        let mut listeners = None;
        let admin = Kafka::start_configured(&format_options, |path, port, controller_port| {
            let (sasl_port, tls_port) = (free_port(), free_port());
            write_files(path, sasl_port);
            listeners = Some((path.to_owned(), sasl_port, tls_port));
            server_properties([port, controller_port, sasl_port, tls_port])
        })?;
        let (directory, sasl_port, tls_port) = listeners.expect("the broker was configured");

        let kafka = Self {
            admin,
            bootstrap: format!("localhost:{sasl_port}"),
            mutual_tls_bootstrap: format!("localhost:{tls_port}"),
            directory,
        };
        kafka.write_addresses();
        Ok(kafka)
    }

    fn write_addresses(&self) {
        let pid = self.admin.pid().expect("this process runs the broker").to_string();
        let line = [self.admin.bootstrap(), &self.bootstrap, &self.mutual_tls_bootstrap, &pid];
        fs::write(self.file(ADDRESSES), line.join(" ")).expect("the directory is writable");
    }

    fn attach(directory: PathBuf) -> Self {
        let line = fs::read_to_string(directory.join(ADDRESSES)).expect("the broker has started");
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let [admin, bootstrap, mutual_tls_bootstrap, pid] = words.try_into().expect("four words");

        let admin = Kafka::attach(admin, pid.parse().ok());
        Self { admin, bootstrap, mutual_tls_bootstrap, directory }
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
    let audited = client.replacen(SecuredKafka::USER, SecuredKafka::AUDITED_USER, 1);
    for (name, text) in [("client.properties", client), ("audited.properties", audited)] {
        fs::write(directory.join(name), text).expect("the directory is writable");
    }
}

fn server_properties([port, controller_port, sasl_port, tls_port]: [u16; 4]) -> String {
    let users = [SecuredKafka::USER, SecuredKafka::AUDITED_USER, SecuredKafka::DENIED_USER];
    let logins = users.map(|user| format!(r#"user_{user}="{}""#, SecuredKafka::PASSWORD)).join(" ");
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
{sasl}.plain.sasl.jaas.config={package}.plain.PlainLoginModule required {logins};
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
