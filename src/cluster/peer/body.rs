//! Reads the whole body of a peer's request or response. Begin with [`read_body`].

use std::fmt::Display;
use std::pin::pin;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;

/// Why a body could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("it has more than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    #[error("{0}")]
    Disconnected(String),
}

/// Returns the content of `body`. Copies each chunk as it arrives: a chunk of one byte keeps a whole
/// read buffer alive, so a list of chunks could take thousands of times `bytes_max`.
///
/// # Errors
/// See [`BodyError`].
pub(super) async fn read_body<B>(body: B, bytes_max: usize) -> Result<Vec<u8>, BodyError>
where
    B: Body<Data = Bytes>,
    B::Error: Display,
{
    let mut body = pin!(body);
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| BodyError::Disconnected(error.to_string()))?;
        let Some(chunk) = frame.data_ref() else { continue };
        if bytes.len() + chunk.len() > bytes_max {
            return Err(BodyError::TooLong { bytes_max });
        }
        bytes.extend_from_slice(chunk);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;

    use super::*;

    #[tokio::test]
    async fn chunks_do_not_keep_their_read_buffer_alive() {
        let buffer = Bytes::from(vec![7; 100]);
        let chunks = (0..buffer.len()).map(|at| {
            assert!(buffer.is_unique(), "a chunk before {at} is still alive");
            Ok::<_, Infallible>(Frame::data(buffer.slice(at..=at)))
        });
        let bytes = read_body(StreamBody::new(stream::iter(chunks)), 100).await.unwrap();
        assert_eq!(bytes, [7; 100]);
    }

    #[tokio::test]
    async fn long_body_is_rejected() {
        let read = read_body(Full::new(Bytes::from_static(b"four")), 3).await;
        assert!(matches!(read, Err(BodyError::TooLong { .. })), "{read:?}");
    }
}
