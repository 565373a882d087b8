//! Message framing for streaming HTTP bodies. Begin with [`encode_frame`] and [`FrameReader`].
//!
//! A frame is one line: the CRC-32 of the JSON in eight hexadecimal digits, a space, and the JSON,
//! which is written without line breaks.

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use serde::Serialize;
use stegcluster_api::limits::PEER_BODY_BYTES_MAX;

/// The length of the checksum and the space after it.
const PREFIX_BYTES: usize = 9;

/// Why a frame could not be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("the connection broke: {0}")]
    Disconnected(String),
    #[error("a message is truncated")]
    Truncated,
    #[error("a message has more than {PEER_BODY_BYTES_MAX} bytes")]
    TooLong,
    #[error("the checksum of a message is wrong")]
    Checksum,
}

/// Returns `message` as a frame.
///
/// # Errors
/// The message cannot be serialized.
pub fn encode_frame(message: &impl Serialize) -> Result<Bytes, serde_json::Error> {
    let mut line = vec![b' '; PREFIX_BYTES];
    serde_json::to_writer(&mut line, message)?;
    let crc = crc32fast::hash(&line[PREFIX_BYTES..]);
    line[..PREFIX_BYTES - 1].copy_from_slice(format!("{crc:08x}").as_bytes());
    line.push(b'\n');
    Ok(line.into())
}

/// Reads a body frame by frame.
#[derive(Debug)]
pub struct FrameReader<B = Incoming> {
    body: B,
    buffer: BytesMut,
    /// How many bytes at the start of `buffer` are known to hold no line break.
    searched: usize,
}

impl<B> FrameReader<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    /// Creates a reader at the start of `body`.
    pub fn new(body: B) -> Self {
        Self { body, buffer: BytesMut::new(), searched: 0 }
    }

    /// Returns the JSON of the next message, or `None` if the body ended after a whole message.
    ///
    /// # Errors
    /// See [`FrameError`]. After an error, the rest of the body cannot be read.
    ///
    /// # Cancel safety
    /// Safe: data that was read is kept for the next call.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            let found = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n');
            if let Some(at) = found {
                let line = self.buffer.split_to(self.searched + at).freeze();
                self.buffer.advance(1);
                self.searched = 0;
                return decode_frame(line).map(Some);
            }
            self.searched = self.buffer.len();
            if self.searched > PEER_BODY_BYTES_MAX + PREFIX_BYTES {
                return Err(FrameError::TooLong);
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                Some(Err(error)) => return Err(FrameError::Disconnected(error.to_string())),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(FrameError::Truncated),
            }
        }
    }
}

/// Checks a frame without its line break, and returns its JSON.
fn decode_frame(mut line: Bytes) -> Result<Bytes, FrameError> {
    if line.len() < PREFIX_BYTES {
        return Err(FrameError::Checksum);
    }
    let json = line.split_off(PREFIX_BYTES);
    let crc = std::str::from_utf8(&line[..PREFIX_BYTES - 1]).ok();
    let crc = crc.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    if line.last() != Some(&b' ') || crc != Some(crc32fast::hash(&json)) {
        return Err(FrameError::Checksum);
    }
    Ok(json)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    /// Returns a reader for a body that arrives in pieces of `size` bytes.
    fn chunked(
        bytes: &[u8],
        size: usize,
    ) -> FrameReader<impl Body<Data = Bytes, Error = Infallible> + Unpin> {
        let chunks: Vec<_> = bytes.chunks(size).map(Bytes::copy_from_slice).collect();
        let chunks = futures_util::stream::iter(chunks.into_iter().map(|p| Ok(Frame::data(p))));
        FrameReader::new(StreamBody::new(chunks))
    }

    fn frames(messages: &[&str]) -> Vec<u8> {
        messages.iter().flat_map(|message| encode_frame(message).unwrap()).collect()
    }

    #[tokio::test]
    async fn frames_round_trip_with_any_chunk_size() {
        let messages = ["", "a", "line\nbreak", &"long ".repeat(999)];
        let bytes = frames(&messages);
        for size in [1, 2, 7, 64, bytes.len()] {
            let mut reader = chunked(&bytes, size);
            for message in messages {
                let json = reader.next().await.unwrap().unwrap();
                assert_eq!(serde_json::from_slice::<String>(&json).unwrap(), message);
            }
            assert_eq!(reader.next().await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn corrupt_or_truncated_frame_is_rejected() {
        let whole = frames(&["abc"]);
        for at in 0..whole.len() - 1 {
            for bit in 0..8 {
                let mut corrupt = whole.clone();
                corrupt[at] ^= 1 << bit;
                // A bit flip that only changes the case of a hex digit leaves the frame valid.
                let same = corrupt.eq_ignore_ascii_case(&whole) && at < PREFIX_BYTES;
                let read = chunked(&corrupt, 5).next().await;
                assert!(same || read.is_err(), "byte {at}, bit {bit}: {read:?}");
            }
            let cut = chunked(&whole[..at], 5).next().await;
            assert!(if at == 0 { matches!(cut, Ok(None)) } else { cut.is_err() }, "{at}: {cut:?}");
        }
        assert!(matches!(chunked(b"\n", 1).next().await, Err(FrameError::Checksum)));
    }

    #[tokio::test]
    async fn oversized_frame_is_rejected() {
        let endless = vec![b'x'; PEER_BODY_BYTES_MAX + PREFIX_BYTES + 2];
        let read = chunked(&endless, 1 << 20).next().await;
        assert!(matches!(read, Err(FrameError::TooLong)), "{read:?}");
    }
}
