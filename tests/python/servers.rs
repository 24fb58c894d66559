//! Gives pytest the harness's servers: each loopback connection carries one request line and a JSON response.

use std::cell::LazyCell;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::{Value, json};
use tenure_harness::cluster::Cluster;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Access, Missing, PgBouncer, Postgres, SERVICE, SecuredKafka, kafka};

pub(crate) struct Servers {
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

impl Servers {
    pub(crate) fn start() -> Result<Self, Missing> {
        kafka::class_path()?;
        let postgres = Postgres::start_secured()?;
        let (pooler, proxy) = (PgBouncer::start(postgres.port())?, Proxy::to_port(postgres.port()));
        let mut state = State {
            postgres,
            standby: None,
            pooler,
            proxy,
            cluster: LazyCell::new(|| Cluster::start(1)),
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
    postgres: Postgres,
    standby: Option<Postgres>,
    pooler: PgBouncer,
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
            ["standby"] => {
                json!(self.standby.insert(self.postgres.start_standby().unwrap()).port())
            }
            ["restart-database"] => {
                self.postgres.restart();
                Value::Null
            }
            ["hold-response-to", text] => {
                self.proxy.hold_answers_after(text.as_bytes());
                Value::Null
            }
            ["lose-response"] => {
                let was_held = self.proxy.answer_kept(Duration::from_secs(120));
                self.proxy.cut();
                self.proxy.release();
                json!(was_held)
            }
            _ => panic!("unknown request {request:?}"),
        }
    }

    fn new_database(&self) -> Value {
        let (postgres, name) = (&self.postgres, self.postgres.new_database());
        postgres.sql(&name, &format!("GRANT CREATE ON SCHEMA public TO {SERVICE}"));
        json!({
            "url": postgres.secured_url(&name, postgres.port()),
            "pooler_url": postgres.secured_url(&name, self.pooler.port()),
            "admin_url": postgres.url_of(&name, postgres.port()),
            // The proxy cannot find a statement inside TLS.
            "proxy_url": format!("{}?sslmode=disable", postgres.url_of(&name, self.proxy.port())),
        })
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
