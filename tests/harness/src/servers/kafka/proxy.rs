//! A proxy that delays Kafka requests and alters responses.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use super::{Kafka, wire};

/// A proxy in front of one broker. It advertises itself, so clients make all their connections through it.
#[derive(Debug)]
pub struct KafkaProxy(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    address: SocketAddr,
    broker: SocketAddr,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    replacements: Vec<(Vec<u8>, Vec<u8>)>,
    api_to_delay: Option<u8>,
    delayed: Option<Vec<u8>>,
    clients: Vec<TcpStream>,
    transferred_bytes: usize,
    is_blocked: bool,
    is_closed: bool,
}

impl KafkaProxy {
    /// API key of `EndTxn`.
    pub const END_TXN: u8 = 26;
    /// API key of `TxnOffsetCommit`.
    pub const TXN_OFFSET_COMMIT: u8 = 28;

    /// Listens on a free loopback port.
    #[must_use]
    pub fn start(kafka: &Kafka) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let shared = Arc::new(Shared {
            address: listener.local_addr().expect("the listener is bound"),
            broker: kafka.bootstrap().parse().expect("one broker at 127.0.0.1"),
            state: Mutex::default(),
        });

        let accepting = Arc::clone(&shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !accepting.lock().is_closed)
            {
                let shared = Arc::clone(&accepting);
                thread::spawn(move || shared.serve(client));
            }
        });
        Self(shared)
    }

    /// Value for `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.0.address.to_string()
    }

    /// The size of all requests and responses so far.
    #[must_use]
    pub fn transferred_bytes(&self) -> usize {
        self.0.lock().transferred_bytes
    }

    /// Replaces `from` with `to`, which has the same length, in every response.
    pub fn replace(&self, from: &[u8], to: &[u8]) {
        self.0.lock().replacements.push((from.to_vec(), to.to_vec()));
    }

    /// Makes the broker look like one that reports no topic IDs to new connections.
    pub fn hide_topic_ids(&self) {
        // In the ApiVersions response: Metadata up to version 9 instead of 13.
        self.replace(&[0, 3, 0, 0, 0, 13, 0, 0, 8], &[0, 3, 0, 0, 0, 9, 0, 0, 8]);
    }

    /// Removes all replacements and closes all connections.
    pub fn reset(&self) {
        let mut state = self.0.lock();
        state.replacements.clear();
        for client in state.clients.drain(..) {
            let _already_closed = client.shutdown(Shutdown::Both);
        }
    }

    /// Closes all connections. While it is blocked, it closes new ones too.
    pub fn set_blocked(&self, is_blocked: bool) {
        self.0.lock().is_blocked = is_blocked;
        self.reset();
    }

    /// Withholds the next request with this API key and closes its connection.
    pub fn delay_next(&self, api_key: u8) {
        self.0.lock().api_to_delay = Some(api_key);
    }

    /// Whether a request is being withheld.
    #[must_use]
    pub fn has_delayed(&self) -> bool {
        self.0.lock().delayed.is_some()
    }

    /// Delivers the withheld request and waits for the broker's response.
    pub fn deliver_delayed(&self) {
        let request = self.0.lock().delayed.take().expect("a request was withheld");
        wire::exchange(&self.0.broker.to_string(), &request);
    }
}

impl Drop for KafkaProxy {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.reset();
        let _wakes_the_listener = TcpStream::connect(self.0.address);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        self.lock().clients.push(client.try_clone()?);
        let relayed = self.relay(&mut client);
        client.shutdown(Shutdown::Both).and(relayed)
    }

    /// A broker handles the requests of a connection one at a time, and so does this.
    fn relay(&self, client: &mut TcpStream) -> io::Result<()> {
        let mut broker = TcpStream::connect(self.broker)?;
        let advertised = (endpoint(self.broker), endpoint(self.address));
        loop {
            let request = wire::read_frame(client)?;
            if self.lock().is_blocked {
                return Ok(());
            }
            if self.lock().api_to_delay.take_if(|key| *key == request[1]).is_some() {
                self.lock().delayed = Some(request);
                return Ok(());
            }
            wire::write_frame(&mut broker, &request)?;

            let mut response = wire::read_frame(&mut broker)?;
            self.lock().transferred_bytes += request.len() + response.len();
            for (from, to) in self.lock().replacements.iter().chain([&advertised]) {
                if let Some(at) = wire::find(&response, from) {
                    response[at..at + from.len()].copy_from_slice(to);
                }
            }
            wire::write_frame(client, &response)?;
        }
    }
}

fn endpoint(address: SocketAddr) -> Vec<u8> {
    [address.ip().to_string().as_bytes(), &u32::from(address.port()).to_be_bytes()].concat()
}
