//! Decompresses the messages of a request as they are read, so that quotas and limits count their real size.

use std::io::Read;

use axum::body::Body;
use axum::extract::Request;
use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::read::{GzDecoder, ZlibDecoder};
use futures::{StreamExt as _, stream};
use tenure_model::ErrorCode;
use tenure_model::limits::REQUEST_BYTES_MAX;
use tonic::Status;

use crate::error::CallError;

/// Bytes before each message: whether it is compressed, and its length.
pub(crate) const PREFIX_BYTES: usize = 5;

const ENCODING: &str = "grpc-encoding";

/// Returns the request without compression. The body of one with an unknown algorithm fails.
pub(super) async fn decompress(mut request: Request) -> Request {
    let Some(encoding) = request.headers_mut().remove(ENCODING) else { return request };
    if encoding == "identity" {
        return request;
    }

    request.map(|body| {
        let state = (body.into_data_stream(), BytesMut::new(), encoding);
        Body::from_stream(stream::try_unfold(state, |(mut body, mut unread, encoding)| async {
            loop {
                if let Some(message) = take_message(&mut unread, encoding.as_bytes())? {
                    return Ok(Some((message, (body, unread, encoding))));
                }
                match body.next().await {
                    Some(Ok(data)) => unread.put(data),
                    Some(Err(error)) => return Err(Status::from_error(error.into())),
                    None if unread.is_empty() => return Ok(None),
                    None => return Err(Status::invalid_argument("the message is incomplete")),
                }
            }
        }))
    })
}

/// Takes the first message with its prefix, once it is complete.
fn take_message(unread: &mut BytesMut, encoding: &[u8]) -> Result<Option<Bytes>, Status> {
    let Some([flag, size @ ..]) = unread.first_chunk::<PREFIX_BYTES>().copied() else {
        return Ok(None);
    };
    let size = u32::from_be_bytes(size) as usize;
    if size > REQUEST_BYTES_MAX {
        return Err(too_large());
    }
    if unread.len() < PREFIX_BYTES + size {
        return Ok(None);
    }

    let message = unread.split_to(PREFIX_BYTES + size).freeze();
    let compressed = &message[PREFIX_BYTES..];
    match encoding {
        _ if flag != 1 => Ok(Some(message)),
        b"gzip" => inflate(GzDecoder::new(compressed)).map(Some),
        b"deflate" => inflate(ZlibDecoder::new(compressed)).map(Some),
        _ => {
            let problem = "the compression of the request is not supported: use gzip or deflate";
            Err(CallError::new(ErrorCode::Unsupported, problem).into())
        }
    }
}

fn inflate(decoder: impl Read) -> Result<Bytes, Status> {
    let mut message = vec![0; PREFIX_BYTES];
    let read = decoder.take(REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut message);
    let size = read.map_err(|error| Status::invalid_argument(error.to_string()))?;

    let size = u32::try_from(size).ok().filter(|_| size <= REQUEST_BYTES_MAX);
    message[1..PREFIX_BYTES].copy_from_slice(&size.ok_or_else(too_large)?.to_be_bytes());
    Ok(message.into())
}

fn too_large() -> Status {
    Status::out_of_range("the message is too large")
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::{GzEncoder, ZlibEncoder};
    use tonic::Code;

    use super::*;

    fn framed(flag: u8, mut message: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        let size = u32::try_from(message.read_to_end(&mut bytes).unwrap()).unwrap();
        [&[flag], &size.to_be_bytes()[..], &bytes].concat()
    }

    fn gzip(message: &[u8]) -> Vec<u8> {
        framed(1, GzEncoder::new(message, Compression::fast()))
    }

    async fn read(encoding: &str, body: Vec<u8>) -> Result<Vec<u8>, Code> {
        let chunks = Vec::from_iter(body.chunks(7).map(|chunk| Ok::<_, Status>(chunk.to_vec())));
        let body = Body::from_stream(stream::iter(chunks));
        let request = Request::builder().header(ENCODING, encoding).body(body).unwrap();

        let read = axum::body::to_bytes(decompress(request).await.into_body(), usize::MAX).await;
        read.map(Vec::from).map_err(|error| Status::from_error(error.into()).code())
    }

    #[tokio::test]
    async fn compressed_and_plain_messages_of_a_stream_arrive_plain() {
        let plain = framed(0, &b"message"[..]);
        let stream = [gzip(b"message"), plain.clone(), gzip(b"message")].concat();
        assert_eq!(read("gzip", stream).await, Ok(plain.repeat(3)));

        let deflated = framed(1, ZlibEncoder::new(&b"message"[..], Compression::fast()));
        assert_eq!(read("deflate", deflated).await, Ok(plain));
    }

    #[tokio::test]
    async fn oversized_damaged_and_unknown_messages_are_refused() {
        assert_eq!(
            read("gzip", gzip(&vec![0; REQUEST_BYTES_MAX + 1])).await,
            Err(Code::OutOfRange)
        );
        assert_eq!(read("gzip", framed(1, &b"text"[..])).await, Err(Code::InvalidArgument));
        assert_eq!(read("gzip", gzip(b"message")[..9].to_vec()).await, Err(Code::InvalidArgument));
        assert_eq!(read("snappy", gzip(b"message")).await, Err(Code::Unimplemented));
    }
}
