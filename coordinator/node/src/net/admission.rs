//! Who may open a connection. These limits hold before anybody has said who they are.
//!
//! Connections that idle, or that nobody reads from, cost the node its files, and without a free file it can write neither
//! log nor snapshot. So each port has a limit in all and one per address, and a connection has to say something soon.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

/// Pause after a failed accept: what it failed of, mostly a lack of files, does not pass at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A refusal that repeats is logged so often.
const LOG_PERIOD: Duration = Duration::from_secs(10);

/// Limits of one port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PortLimits {
    /// The port's name in the settings.
    pub(crate) port: &'static str,
    pub(crate) connections_max: usize,
    pub(crate) per_address_max: usize,
    /// How long a connection may take for its first bytes.
    pub(crate) greeting: Duration,
}

/// Connections that the limits let in; it never ends and never fails.
pub(crate) fn admit(
    listener: TcpListener,
    limits: PortLimits,
) -> impl Stream<Item = io::Result<Admitted>> + Send + 'static {
    let places = Places::new(limits.connections_max, limits.per_address_max);
    let gate = Gate { limits, places, refused: Seldom::default(), failed: Seldom::default() };
    futures::stream::unfold((listener, gate), |(listener, mut gate)| async move {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    if let Some(admitted) = gate.take(stream, peer.ip()) {
                        return Some((Ok(admitted), (listener, gate)));
                    }
                }
                // The peer was gone before it was taken in.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if let Some(times) = gate.failed.say() {
                        let port = gate.limits.port;
                        tracing::error!(%error, port, times, "no connection can be taken in: raise the file limit of the process, or lower limits.connections_max");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    })
}

struct Gate {
    limits: PortLimits,
    places: Places,
    refused: Seldom,
    failed: Seldom,
}

impl Gate {
    /// Lets a connection in, or ends it: too many cost nothing but this.
    fn take(&mut self, stream: TcpStream, peer: IpAddr) -> Option<Admitted> {
        match self.places.take(peer) {
            Ok(place) => Some(Admitted::new(stream, self.limits.greeting, place)),
            Err(TooMany { of, count }) => {
                if let Some(times) = self.refused.say() {
                    let port = self.limits.port;
                    tracing::warn!(%peer, port, of, count, times, "too many connections, the newest are refused");
                }
                None
            }
        }
    }
}

/// Places for callers: so many in all, and so many for one address. Clones share them.
#[derive(Clone)]
pub(crate) struct Places {
    most: usize,
    per_address: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    of: HashMap<IpAddr, usize>,
}

/// There is no place.
#[derive(Debug)]
pub(crate) struct TooMany {
    /// Whose places are all taken.
    pub(crate) of: &'static str,
    pub(crate) count: usize,
}

impl Places {
    pub(crate) fn new(most: usize, per_address: usize) -> Self {
        Self { most, per_address, taken: Arc::default() }
    }

    /// Takes a place until the answer is dropped.
    pub(crate) fn take(&self, peer: IpAddr) -> Result<Place, TooMany> {
        let network = network_of(peer);
        let mut taken = self.taken.lock();
        let here = taken.of.get(&network).copied().unwrap_or(0);
        if taken.all >= self.most {
            return Err(TooMany { of: "all addresses", count: taken.all });
        }
        if here >= self.per_address {
            return Err(TooMany { of: "one address", count: here });
        }
        taken.all += 1;
        taken.of.insert(network, here + 1);
        drop(taken);
        Ok(Place { taken: Arc::clone(&self.taken), network })
    }
}

/// What counts as one address: of IPv6 a network of 64 bits, since a single host has all of it.
fn network_of(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
    }
}

/// One of the [`Places`].
pub(crate) struct Place {
    taken: Arc<Mutex<Taken>>,
    network: IpAddr,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.all -= 1;
        if let Some(here) = taken.of.get_mut(&self.network) {
            *here -= 1;
            if *here == 0 {
                taken.of.remove(&self.network);
            }
        }
    }
}

/// A connection that was let in, and has said nothing yet.
pub(crate) struct Admitted {
    pub(crate) stream: TcpStream,
    /// How long it may take for its first bytes.
    pub(crate) greeting: Duration,
    pub(crate) place: Place,
}

impl Admitted {
    fn new(stream: TcpStream, greeting: Duration, place: Place) -> Self {
        // Small answers must not wait for more. Without it they are late, not lost.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "a connection waits before it sends");
        }
        Self { stream, greeting, place }
    }

    /// Who called; nothing where it is gone already.
    pub(crate) fn peer_address(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }
}

/// Something that is logged seldom, however often it happens.
#[derive(Default)]
pub(crate) struct Seldom {
    last: Option<Instant>,
    times: u64,
}

impl Seldom {
    /// Notes that it happened; how often since it was last said, if it is time to say it.
    pub(crate) fn say(&mut self) -> Option<u64> {
        self.times += 1;
        if self.last.is_some_and(|last| last.elapsed() < LOG_PERIOD) {
            return None;
        }
        self.last = Some(Instant::now());
        Some(std::mem::take(&mut self.times))
    }
}

/// What an identity may take in a second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota {
    pub(crate) calls: u64,
    pub(crate) mib: u64,
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::access::{Caller, Connection};
    use crate::net::connection::GREETING_BYTES;

    const LIMITS: PortLimits = PortLimits {
        port: "client_listen",
        connections_max: 8,
        per_address_max: 2,
        greeting: Duration::from_millis(100),
    };

    fn open(admitted: Admitted) -> Connection<TcpStream> {
        let Admitted { stream, greeting, place } = admitted;
        Connection::over(stream, Caller::from(()), Some(greeting), Some(place))
    }

    /// Whether the other side has ended it.
    async fn is_refused(mut peer: TcpStream) -> bool {
        let read = tokio::time::timeout(Duration::from_secs(10), peer.read(&mut [0; 8])).await;
        !matches!(read.expect("an end in time"), Ok(1..))
    }

    #[tokio::test]
    async fn connections_beyond_the_limit_of_an_address_end_and_leave_their_place_to_later_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut admitted = Box::pin(admit(listener, LIMITS));
        let connect = || TcpStream::connect(address);
        let (_one, _two, three) =
            (connect().await.unwrap(), connect().await.unwrap(), connect().await.unwrap());
        let first = admitted.next().await.unwrap().unwrap();
        let _second = admitted.next().await.unwrap().unwrap();
        let next = tokio::spawn(async move { admitted.next().await.unwrap().unwrap() });
        assert!(is_refused(three).await);
        drop(first);
        let mut four = connect().await.unwrap();
        let mut fourth = open(next.await.unwrap());
        four.write_all(&[7; GREETING_BYTES]).await.unwrap();
        fourth.read_exact(&mut [0; GREETING_BYTES]).await.unwrap();
        // Who has said something may be silent: HTTP/2 asks after it.
        let silence = tokio::time::timeout(2 * LIMITS.greeting, fourth.read(&mut [0; 8])).await;
        assert!(silence.is_err(), "{silence:?}");
    }

    #[tokio::test]
    async fn connection_that_says_nothing_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let admitted = Box::pin(admit(listener, LIMITS)).next().await.unwrap().unwrap();
        let mut admitted = open(admitted);
        peer.write_all(b"PRI").await.unwrap();
        let read = admitted.read_to_end(&mut Vec::new()).await;
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn one_host_counts_once_whatever_address_of_its_network_it_takes() {
        let network = |text: &str| network_of(text.parse().unwrap());
        assert_eq!(network("2001:db8::1"), network("2001:db8::ffff:2"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
        assert_eq!(network("::ffff:10.0.0.1"), network("10.0.0.1"));
        assert_ne!(network("10.0.0.1"), network("10.0.0.2"));
    }
}
