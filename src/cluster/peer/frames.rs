//! Message framing for streaming HTTP bodies. Begin with [`encode_frame`] and [`FrameReader`].
//!
//! A frame is one line: the CRC-32 of the JSON in eight hexadecimal digits, a space, and the JSON,
//! which is written without line breaks. A compressed frame has a `z` in place of the space, and
//! then the number of bytes that follow the line. They are the JSON in DEFLATE (RFC 1951).

use std::io::{Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use serde::Serialize;
use stegcluster_api::limits::PEER_BODY_BYTES_MAX;

use super::body::{BudgetExhausted, BudgetShare};

/// The length of the checksum and the space after it.
const PREFIX_BYTES: usize = 9;
/// Replaces the space in a compressed frame.
const COMPRESSED: u8 = b'z';
/// Only frames of these sizes are compressed. Smaller ones fit into one packet anyway. The upper
/// bound limits the memory that a small frame can claim.
const COMPRESSED_BYTES_MIN: usize = 1024;
const COMPRESSED_BYTES_MAX: usize = 256 * 1024;
const COMPRESSION_LEVEL: u32 = 3;

/// Why a frame could not be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FrameError {
    #[error("the connection broke: {0}")]
    Disconnected(String),
    #[error("a message is truncated")]
    Truncated,
    #[error("a message has more than {PEER_BODY_BYTES_MAX} bytes")]
    TooLong,
    #[error("the checksum of a message is wrong")]
    Checksum,
    #[error(transparent)]
    Budget(#[from] BudgetExhausted),
}

/// Returns `message` as a frame.
pub fn encode_frame(message: &impl Serialize) -> Result<Bytes, serde_json::Error> {
    let mut line = vec![b' '; PREFIX_BYTES];
    serde_json::to_writer(&mut line, message)?;
    let crc = crc32fast::hash(&line[PREFIX_BYTES..]);
    line[..PREFIX_BYTES - 1].copy_from_slice(format!("{crc:08x}").as_bytes());
    line.push(b'\n');
    Ok(line.into())
}

/// Compresses a frame from [`encode_frame`], if that is worth it.
pub fn compress_frame(frame: Bytes) -> Bytes {
    if !(COMPRESSED_BYTES_MIN..=COMPRESSED_BYTES_MAX).contains(&frame.len()) {
        return frame;
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(COMPRESSION_LEVEL));
    let written = encoder.write_all(&frame[PREFIX_BYTES..frame.len() - 1]);
    let Ok(deflated) = written.and_then(|()| encoder.finish()) else { return frame };
    let length = format!("{}\n", deflated.len());
    [&frame[..PREFIX_BYTES - 1], &[COMPRESSED], length.as_bytes(), &deflated].concat().into()
}

/// Reads a body frame by frame.
#[derive(Debug)]
pub struct FrameReader<B = Incoming> {
    body: B,
    buffer: BytesMut,
    /// How many bytes at the start of `buffer` are known to hold no line break.
    searched: usize,
    /// Covers `buffer`, and the last frame until the next call.
    share: BudgetShare,
}

impl<B> FrameReader<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    /// Creates a reader at the start of `body`.
    pub fn new(body: B) -> Self {
        Self { body, buffer: BytesMut::new(), searched: 0, share: BudgetShare::default() }
    }

    /// Counts the buffered bytes against `share`.
    #[must_use]
    pub fn within(self, share: BudgetShare) -> Self {
        Self { share, ..self }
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
            self.share.resize(self.buffer.len())?;
            let found = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n');
            self.searched = found.map_or(self.buffer.len(), |at| self.searched + at);
            if self.searched > PEER_BODY_BYTES_MAX + PREFIX_BYTES {
                return Err(FrameError::TooLong);
            }
            if found.is_some() {
                let deflated_bytes = deflated_bytes(&self.buffer[..self.searched])?;
                if self.buffer.len() > self.searched + deflated_bytes {
                    let line = self.buffer.split_to(self.searched).freeze();
                    self.buffer.advance(1);
                    self.searched = 0;
                    return decode_frame(&line, &self.buffer.split_to(deflated_bytes)).map(Some);
                }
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

/// Returns how many bytes of the frame follow its `line`.
fn deflated_bytes(line: &[u8]) -> Result<usize, FrameError> {
    if line.get(PREFIX_BYTES - 1) != Some(&COMPRESSED) {
        return Ok(0);
    }
    let digits = std::str::from_utf8(&line[PREFIX_BYTES..]).ok();
    let bytes = digits.and_then(|digits| digits.parse().ok());
    bytes.filter(|bytes| *bytes <= 2 * COMPRESSED_BYTES_MAX).ok_or(FrameError::Checksum)
}

/// Returns the JSON of one whole `frame`, which may be compressed.
pub(super) fn json_of_frame(frame: &Bytes) -> Result<Bytes, FrameError> {
    let line_end = frame.iter().position(|byte| *byte == b'\n').ok_or(FrameError::Truncated)?;
    decode_frame(&frame.slice(..line_end), &frame[line_end + 1..])
}

/// Checks a frame, and returns its JSON. `line` has no line break.
fn decode_frame(line: &Bytes, deflated: &[u8]) -> Result<Bytes, FrameError> {
    let json = match line.get(PREFIX_BYTES - 1) {
        Some(b' ') => line.slice(PREFIX_BYTES..),
        Some(&COMPRESSED) => {
            let mut json = Vec::new();
            let mut decoder = DeflateDecoder::new(deflated).take(COMPRESSED_BYTES_MAX as u64);
            decoder.read_to_end(&mut json).map_err(|_| FrameError::Checksum)?;
            json.into()
        }
        _ => return Err(FrameError::Checksum),
    };
    let crc = std::str::from_utf8(&line[..PREFIX_BYTES - 1]).ok();
    let crc = crc.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    if crc != Some(crc32fast::hash(&json)) {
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
        let plain = frames(&messages);
        let compress = |message| compress_frame(encode_frame(message).unwrap());
        let compressed: Vec<u8> = messages.iter().flat_map(compress).collect();
        assert!(compressed.len() < plain.len() / 10);
        let bytes = [compressed, plain].concat();
        for size in [1, 2, 7, 64, bytes.len()] {
            let mut reader = chunked(&bytes, size);
            for message in messages.repeat(2) {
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
    async fn corrupt_compressed_frame_never_gives_another_message() {
        let message = "long ".repeat(999);
        let json = serde_json::to_vec(&message).unwrap();
        let whole = compress_frame(encode_frame(&message).unwrap());
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut corrupt = whole.to_vec();
                corrupt[at] ^= 1 << bit;
                // The padding bits of DEFLATE change nothing.
                let read = chunked(&corrupt, 5).next().await;
                assert!(read.is_err() || read.unwrap().unwrap() == json, "byte {at}, bit {bit}");
            }
        }
    }

    #[tokio::test]
    async fn decompression_bomb_is_rejected() {
        let json = vec![b'1'; 4 * COMPRESSED_BYTES_MAX];
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&json).unwrap();
        let deflated = encoder.finish().unwrap();
        let line = format!("{:08x}z{}\n", crc32fast::hash(&json), deflated.len());
        assert!(chunked(&[line.as_bytes(), &deflated].concat(), 64).next().await.is_err());
    }

    #[tokio::test]
    async fn oversized_frame_is_rejected() {
        let endless = vec![b'x'; PEER_BODY_BYTES_MAX + PREFIX_BYTES + 2];
        let read = chunked(&endless, 1 << 20).next().await;
        assert!(matches!(read, Err(FrameError::TooLong)), "{read:?}");
    }

    #[tokio::test]
    async fn budget_limits_each_frame_but_not_the_stream() {
        let budget = super::super::body::BodyBudget::new(50_000);
        let small = "x".repeat(50_000);
        let bytes = frames(&[&small, &small, &small, &small.repeat(2)]);
        let mut reader = chunked(&bytes, 1000).within(budget.share());
        for _ in 0..3 {
            reader.next().await.unwrap().unwrap();
        }
        assert!(matches!(reader.next().await, Err(FrameError::Budget(_))));
    }
}
