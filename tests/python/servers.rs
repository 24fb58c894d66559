//! Gives pytest the harness's servers: each loopback connection carries one request line and a JSON response.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};
use tenure_harness::cluster::Cluster;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Access, Missing, PgBouncer, Postgres, SERVICE, SecuredKafka, kafka};
use tenure_harness::wait::TIMEOUT;

/// The node shortens no lease, so a member loses its partitions when a test evicts it.
const NODE_SETTINGS: &str = "
[cluster_settings]
fence_grace_most = 0
vanished_share_percent = 100
quarantine_owners = 0
backoff_ms = 200
backoff_max_ms = 2000
";

const DATABASE_SETTINGS: [&str; 3] = [
    // Each test creates a database, which autovacuum would visit.
    "autovacuum = off",
    // A test may crash the server, but not the machine.
    "fsync = off",
    "max_connections = 600",
];

/// A secured PostgreSQL server with its pooler.
pub(crate) struct DatabaseServer {
    pooler: PgBouncer,
    postgres: Postgres,
}

impl DatabaseServer {
    /// The server of all files that neither restart nor copy it.
    pub(crate) fn shared() -> Result<Arc<Self>, Missing> {
        static SHARED: OnceLock<Result<Arc<DatabaseServer>, Missing>> = OnceLock::new();
        SHARED.get_or_init(Self::start).clone()
    }

    pub(crate) fn start() -> Result<Arc<Self>, Missing> {
        let mut postgres = Postgres::start_secured()?;
        postgres.sql("template1", &format!("GRANT CREATE ON SCHEMA public TO {SERVICE}"));
        for setting in DATABASE_SETTINGS {
            postgres.sql("postgres", &format!("ALTER SYSTEM SET {setting}"));
        }
        postgres.restart();

        Ok(Arc::new(Self { pooler: PgBouncer::start(postgres.port())?, postgres }))
    }
}

/// The servers of one file.
pub(crate) struct Servers {
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

impl Servers {
    pub(crate) fn start(server: Arc<DatabaseServer>) -> Result<Self, Missing> {
        kafka::class_path()?;
        let mut state = State {
            proxy: Proxy::to_port(server.postgres.port()),
            server,
            databases: Vec::new(),
            standby: None,
            cluster: LazyCell::new(|| Cluster::start_with(1, NODE_SETTINGS)),
        };

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        Ok(Self { address, thread: Some(thread::spawn(move || state.serve(&listener))) })
    }

    pub(crate) const fn port(&self) -> u16 {
        self.address.port()
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        drop(TcpStream::connect(self.address));
        drop(self.thread.take().map(JoinHandle::join));
    }
}

struct State {
    server: Arc<DatabaseServer>,
    /// The databases that this file has created.
    databases: Vec<String>,
    standby: Option<Postgres>,
    proxy: Proxy,
    cluster: LazyCell<Cluster>,
}

impl State {
    /// Ends at a connection without a request.
    fn serve(&mut self, listener: &TcpListener) {
        for stream in listener.incoming().map(Result::unwrap) {
            let Some(Ok(request)) = BufReader::new(&stream).lines().next() else { return };
            let response = self.respond(&Vec::from_iter(request.split(' ')));
            drop(serde_json::to_writer(&stream, &response));
        }
    }

    fn respond(&mut self, request: &[&str]) -> Value {
        match request {
            ["coordinator"] => json!(self.cluster.addresses()[0]),
            ["database"] => self.new_database(),
            ["topic", partition_count, name] => new_topic(partition_count.parse().unwrap(), name),
            ["owners", group] => json!(self.count_owners(group)),
            ["member", group, client] => {
                let members = self.cluster.describe(group).unwrap().members;
                json!(members.into_iter().find(|it| it.client == *client).map(|it| it.member))
            }
            ["standby"] => {
                let server = &self.server.postgres;
                json!(self.standby.insert(server.start_standby().unwrap()).port())
            }
            ["restart-database"] => {
                let own = Arc::get_mut(&mut self.server).expect("the file is in WITH_OWN_SERVER");
                own.postgres.restart();
                Value::Null
            }
            ["hold-response-to", text] => {
                self.proxy.hold_answers_after(text.as_bytes());
                Value::Null
            }
            ["lose-response"] => {
                let was_held = self.proxy.answer_kept(TIMEOUT);
                self.proxy.cut();
                self.proxy.release();
                json!(was_held)
            }
            _ => panic!("unknown request {request:?}"),
        }
    }

    /// `None` while a partition does not run where it belongs.
    fn count_owners(&self, group: &str) -> Option<usize> {
        let partitions = self.cluster.describe(group).ok()?.partitions;
        let is_settled = partitions.iter().all(|it| it.acquired && it.member == it.target_member);
        is_settled.then(|| BTreeSet::from_iter(partitions.iter().map(|it| &it.member)).len())
    }

    fn new_database(&mut self) -> Value {
        let DatabaseServer { postgres, pooler } = &*self.server;
        let name = postgres.new_database();
        self.databases.push(name.clone());

        json!({
            "url": postgres.secured_url(&name, postgres.port()),
            "pooler_url": postgres.secured_url(&name, pooler.port()),
            "admin_url": postgres.url_of(&name, postgres.port()),
            // The proxy cannot find a statement inside TLS.
            "proxy_url": format!("{}?sslmode=disable", postgres.url_of(&name, self.proxy.port())),
        })
    }
}

impl Drop for State {
    /// The shared server would otherwise grow by some gigabytes.
    fn drop(&mut self) {
        if Arc::strong_count(&self.server) == 1 {
            return;
        }
        for name in &self.databases {
            self.server.postgres.sql("postgres", &format!("DROP DATABASE {name} WITH (FORCE)"));
        }
    }
}

/// Invents the name if it is empty.
fn new_topic(partition_count: u16, name: &str) -> Value {
    let kafka = SecuredKafka::shared().unwrap();
    let name = if name.is_empty() {
        kafka.admin().new_topic("orders", partition_count)
    } else {
        kafka.admin().create_topic(name, partition_count);
        name.to_owned()
    };
    kafka.allow(SecuredKafka::USER, Access::ReadTopic(&name));
    kafka.allow(SecuredKafka::USER, Access::ReadGroup(&name));
    json!({
        "name": name,
        "admin": kafka.admin().bootstrap(),
        "config": kafka.properties_file(),
        "client": {
            "bootstrap.servers": kafka.bootstrap(),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": kafka.file("ca.pem"),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": SecuredKafka::USER,
            "sasl.password": SecuredKafka::PASSWORD,
        },
    })
}
