//! Framing of the Kafka protocol, for requests that rdkafka does not offer.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use crate::wait::TIMEOUT;

pub(super) fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

pub(super) fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), frame].concat())
}

/// Sends one frame on a new connection and returns the response after its correlation ID.
pub(super) fn exchange(address: &str, frame: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).expect("the broker listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is not zero");
    write_frame(&mut stream, frame).expect("the broker reads");
    read_frame(&mut stream).expect("the broker responds").split_off(4)
}

/// Sends version 1 of a request.
pub(super) fn call(address: &str, api_key: u8, body: &[u8]) -> Vec<u8> {
    exchange(address, &[&[0, api_key, 0, 1, 0, 0, 0, 0][..], &string("harness"), body].concat())
}

pub(super) fn string(text: &str) -> Vec<u8> {
    let length = u16::try_from(text.len()).expect("a short string");
    [&length.to_be_bytes(), text.as_bytes()].concat()
}

pub(super) fn find(bytes: &[u8], pattern: &[u8]) -> Option<usize> {
    bytes.windows(pattern.len()).position(|window| window == pattern)
}
