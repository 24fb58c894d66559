//! Connections as they came in. Each knows who is at its other end, and whether that one closed it, which a dead process
//! does and a cut cable does not.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep, timeout};
use tonic::transport::server::Connected;

use super::admission::Place;

/// How long the peer's end is waited for before this side ends a connection: HTTP/2 ends it as soon as the peer has said
/// good-bye, and the end itself may be on its way still.
const LAST_READ: Duration = Duration::from_millis(30);

/// What a connection has to say to be taken for one of ours: every HTTP/2 client begins with more.
pub(crate) const GREETING_BYTES: usize = 24;

/// Whether the peer of a connection has closed it. Clones are about the same connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerClosed(Arc<watch::Sender<bool>>);

impl PeerClosed {
    /// Whether the peer's end of the connection, or a reset, is read within `wait`: a process that ends closes its
    /// streams first, and its connection right after them.
    pub(crate) async fn within(&self, wait: Duration) -> bool {
        let mut closed = self.0.subscribe();
        timeout(wait, closed.wait_for(|closed| *closed)).await.is_ok()
    }

    /// Turns true when the peer closes it; ends without that when this side does.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    fn set(&self) {
        self.0.send_replace(true);
    }
}

/// The authenticated party at the other end of a connection.
pub trait Party: Clone + Send + Sync + Unpin + 'static {
    /// Whether the connection must close. If not, the task is woken when that changes.
    fn has_ended(&self, context: &Context<'_>) -> bool;
}

/// What a connection says of its other end.
#[derive(Clone)]
pub struct Peer<P> {
    pub(crate) closed: PeerClosed,
    pub(crate) caller: P,
}

/// A connection of a client or of another node. It ends when it does not say anything soon, and when what its other end
/// may do has changed.
pub struct Connection<S, P> {
    stream: S,
    peer: Peer<P>,
    /// Nothing once it was said.
    greeting: Option<Greeting>,
    ending: Ending,
    /// Given back with the connection.
    _place: Option<Place>,
}

/// What a connection still has to say, and until when.
struct Greeting {
    missing: usize,
    deadline: Pin<Box<Sleep>>,
}

/// How far this side is with its own end.
enum Ending {
    Open,
    /// Waits for the peer's.
    Reading(Pin<Box<Sleep>>),
    Over,
}

impl<S: Connected<ConnectInfo: Into<P>>, P> Connection<S, P> {
    /// A connection that no limits were asked about.
    pub fn new(stream: S) -> Self {
        let caller = stream.connect_info().into();
        Self::over(stream, caller, None, None)
    }
}

impl<S, P> Connection<S, P> {
    /// Connection to `caller`, which has to say something within `greeting`.
    pub(crate) fn over(
        stream: S,
        caller: P,
        greeting: Option<Duration>,
        place: Option<Place>,
    ) -> Self {
        let peer = Peer { closed: PeerClosed::default(), caller };
        let greeting = greeting
            .map(|limit| Greeting { missing: GREETING_BYTES, deadline: Box::pin(sleep(limit)) });
        Self { stream, peer, greeting, ending: Ending::Open, _place: place }
    }

    /// Who is at the other end.
    pub(crate) const fn caller(&self) -> &P {
        &self.peer.caller
    }

    /// Notes what was said. Whether the greeting takes too long.
    fn is_late(&mut self, said: usize, context: &mut Context<'_>) -> bool {
        let Some(greeting) = &mut self.greeting else { return false };
        greeting.missing = greeting.missing.saturating_sub(said);
        if greeting.missing == 0 {
            self.greeting = None;
            return false;
        }
        greeting.deadline.as_mut().poll(context).is_ready()
    }

    fn note<T>(&self, done: io::Result<T>) -> io::Result<T> {
        if done.as_ref().is_err_and(|error| is_of_the_peer(error.kind())) {
            self.peer.closed.set();
        }
        done
    }
}

impl<S: AsyncRead + Unpin, P: Party> Connection<S, P> {
    /// Reads what is left, until the peer's end or `LAST_READ`.
    fn poll_last_read(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if matches!(self.ending, Ending::Open) {
            self.ending = Ending::Reading(Box::pin(sleep(LAST_READ)));
        }
        let mut rest = [0; 512];
        while let Ending::Reading(limit) = &mut self.ending {
            let is_late = limit.as_mut().poll(context).is_ready();
            let mut buffer = ReadBuf::new(&mut rest);
            let is_over = match Pin::new(&mut *self).poll_read(context, &mut buffer) {
                Poll::Ready(read) => read.is_err() || buffer.filled().is_empty() || is_late,
                Poll::Pending if is_late => true,
                Poll::Pending => return Poll::Pending,
            };
            if is_over {
                self.ending = Ending::Over;
            }
        }
        Poll::Ready(())
    }
}

/// Whether an error says that the peer's system closed the connection; no answer at all does not.
fn is_of_the_peer(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(kind, BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

impl<S, P: Party> Connected for Connection<S, P> {
    type ConnectInfo = Peer<P>;

    fn connect_info(&self) -> Peer<P> {
        self.peer.clone()
    }
}

impl<S: AsyncRead + Unpin, P: Party> AsyncRead for Connection<S, P> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.peer.caller.has_ended(context) {
            let problem = "what this caller may do has changed";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, problem)));
        }
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if self.is_late(buffer.filled().len() - before, context) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let read = ready!(read);
        if read.is_ok() && room > 0 && buffer.filled().len() == before {
            self.peer.closed.set();
        }
        Poll::Ready(self.note(read))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, P: Party> AsyncWrite for Connection<S, P> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        Poll::Ready(self.note(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // One piece, as nearly all answers are, costs the system less by a plain write.
        let stream = Pin::new(&mut self.stream);
        let written = match slices {
            [slice] => stream.poll_write(context, slice),
            slices => stream.poll_write_vectored(context, slices),
        };
        Poll::Ready(self.note(ready!(written)))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_last_read(context));
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::access::Connection;

    /// A stream whose other end does not answer any more.
    struct Cut;

    impl Connected for Cut {
        type ConnectInfo = ();

        fn connect_info(&self) {}
    }

    impl AsyncRead for Cut {
        fn poll_read(
            self: Pin<&mut Self>,
            _context: &mut Context<'_>,
            _buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
        }
    }

    async fn pair() -> (TcpStream, Connection<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        (peer, Connection::new(accepted))
    }

    #[tokio::test]
    async fn end_of_the_peer_is_told_from_an_end_of_our_own() {
        let (mut peer, mut connection) = pair().await;
        let closed = connection.connect_info().closed;
        peer.write_all(b"x").await.unwrap();
        let mut buffer = [0; 8];
        assert_eq!(connection.read(&mut buffer).await.unwrap(), 1);
        assert!(!closed.within(Duration::ZERO).await, "it said something");
        drop(connection);
        assert!(!closed.within(Duration::ZERO).await, "this side ended it");

        let (peer, mut connection) = pair().await;
        let closed = connection.connect_info().closed;
        drop(peer);
        assert_eq!(connection.read(&mut buffer).await.unwrap(), 0);
        assert!(closed.within(Duration::ZERO).await);
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_the_peer_that_is_on_its_way_is_read_before_this_side_ends() {
        let pair = || {
            let (peer, own) = tokio::io::duplex(4_096);
            (peer, Connection::new(own))
        };

        let (mut peer, mut connection) = pair();
        let closed = connection.connect_info().closed;
        let peer = tokio::spawn(async move {
            peer.write_all(&[7; 2000]).await.unwrap();
            tokio::time::sleep(LAST_READ / 3).await;
            drop(peer);
        });
        connection.shutdown().await.unwrap();
        assert!(closed.within(Duration::ZERO).await, "its end came after what it had said");
        peer.await.unwrap();

        let (_peer, mut connection) = pair();
        let closed = connection.connect_info().closed;
        connection.shutdown().await.unwrap();
        assert!(!closed.within(Duration::ZERO).await, "this side ended it");
    }

    #[tokio::test]
    async fn cut_cable_does_not_count_as_closed_by_the_peer() {
        let mut connection = Connection::new(Cut);
        let closed = connection.connect_info().closed;
        assert!(connection.read(&mut [0; 8]).await.is_err());
        assert!(!closed.within(Duration::ZERO).await);
    }

    #[tokio::test]
    async fn reset_counts_as_closed_by_the_peer() {
        let (peer, mut connection) = pair().await;
        let closed = connection.connect_info().closed;
        rustix::net::sockopt::set_socket_linger(&peer, Some(std::time::Duration::ZERO)).unwrap();
        drop(peer);
        assert!(connection.read(&mut [0; 8]).await.is_err());
        assert!(closed.within(Duration::ZERO).await);
    }
}
