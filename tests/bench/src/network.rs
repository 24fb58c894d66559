//! A loopback proxy that adds a network's round-trip time.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 16 * 1024;
/// Chunks in flight per connection. A client that sends more is blocked, as by a full TCP window.
const CHUNKS_MAX: usize = 1024;

/// Returns a port that leads to `port` with the given round-trip time, until this process exits.
///
/// Requests are delayed, not spaced out, so pipelined ones wait only once.
pub(super) fn delayed(port: u16, round_trip: Duration) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (own_port, server) = (listener.local_addr()?.port(), ([127, 0, 0, 1], port).into());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(&client, server, round_trip));
        }
    });
    Ok(own_port)
}

/// Uses threads, because tokio's timer has a resolution of a whole millisecond.
fn relay(client: &TcpStream, server: SocketAddr, delay: Duration) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (sender, in_flight) = mpsc::sync_channel(CHUNKS_MAX);

    thread::scope(|scope| {
        scope.spawn(|| deliver(in_flight, server).and(server.shutdown(Shutdown::Both)));
        scope.spawn(|| io::copy(&mut &*server, &mut &*client).and(client.shutdown(Shutdown::Both)));
        receive(client, delay, sender)
    })
}

fn receive(
    mut client: &TcpStream,
    delay: Duration,
    in_flight: mpsc::SyncSender<(Instant, Vec<u8>)>,
) -> io::Result<()> {
    let mut buffer = [0; CHUNK_BYTES];
    loop {
        let size = client.read(&mut buffer)?;
        if size == 0 || in_flight.send((Instant::now() + delay, buffer[..size].to_vec())).is_err() {
            return Ok(());
        }
    }
}

fn deliver(
    in_flight: mpsc::Receiver<(Instant, Vec<u8>)>,
    mut server: &TcpStream,
) -> io::Result<()> {
    for (due, chunk) in in_flight {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        server.write_all(&chunk)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelined_requests_wait_for_one_round_trip_together() {
        let echo = TcpListener::bind("127.0.0.1:0").unwrap();
        let round_trip = Duration::from_millis(500);
        let port = delayed(echo.local_addr().unwrap().port(), round_trip).unwrap();
        thread::spawn(move || {
            let (stream, _) = echo.accept().unwrap();
            io::copy(&mut &stream, &mut &stream)
        });

        let sent: Vec<u8> = (0..=255).cycle().take(100 * CHUNK_BYTES).collect();
        let mut received = vec![0; sent.len()];
        let (started, mut client) =
            (Instant::now(), TcpStream::connect(("127.0.0.1", port)).unwrap());
        client.write_all(&sent).unwrap();
        client.read_exact(&mut received).unwrap();

        assert!(received == sent);
        assert!((round_trip..50 * round_trip).contains(&started.elapsed()));
    }
}
