//! Sends files to a peer as one [`bulk`] transfer. Begin with [`Link::call_with_parts`] and
//! [`receive`].
//!
//! The body is a list of *parts*. Each follows its length, which is a big-endian `u32`.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::link::Link;
use super::routes::{PeerResponse, RequestBody};
use super::{PeerError, bulk};

/// A transfer fails after this long without an acknowledgement or a keepalive.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const LENGTH_BYTES: usize = size_of::<u32>();

/// Returns what precedes `part`, which has less than 4 GiB.
pub fn length_of(part: &[u8]) -> [u8; LENGTH_BYTES] {
    u32::try_from(part.len()).expect("every body has a lower limit").to_be_bytes()
}

/// Returns the parts of a whole `body`, or `None` if it is truncated.
pub fn split(mut body: Bytes) -> Option<Vec<Bytes>> {
    let mut parts = Vec::new();
    while !body.is_empty() {
        let (length, rest) = body.split_first_chunk()?;
        let (part, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        parts.push(body.slice_ref(part));
        body = body.slice_ref(rest);
    }
    Some(parts)
}

impl Link {
    /// Sends `parts` to `path`, and waits for the response as long as the peer works on it.
    pub async fn call_with_parts<A: DeserializeOwned>(
        &self,
        path: &str,
        parts: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<A, PeerError> {
        let framed = |part: Bytes| stream::iter([Bytes::from(length_of(&part).to_vec()), part]);
        let chunks = parts.flat_map(framed).map(Ok).boxed();
        self.call_paced(path, None, chunks, IDLE_TIMEOUT, || {}).await
    }
}

/// Returns the response to a request of [`Link::call_with_parts`]. `handle` must read the parts to
/// their end, and its result is the response's JSON.
pub fn receive<A: Serialize, Handled: Future<Output = A> + Send + 'static>(
    request: RequestBody,
    handle: impl FnOnce(PartReader) -> Handled,
) -> PeerResponse {
    let (read_bytes, reading) = watch::channel(0);
    let reader = PartReader { body: request.incoming, chunk: Bytes::new(), read_bytes };
    bulk::report_progress(handle(reader), reading)
}

/// The parts of a request, as they arrive.
pub struct PartReader {
    body: Incoming,
    /// What has arrived, and is not read yet.
    chunk: Bytes,
    read_bytes: watch::Sender<usize>,
}

impl PartReader {
    /// Returns the next part, or `None` after the last one.
    ///
    /// # Errors
    /// The part has more than `bytes_max` bytes, or the transfer has broken.
    pub async fn next(&mut self, bytes_max: usize) -> io::Result<Option<Bytes>> {
        if !self.fill().await? {
            return Ok(None);
        }
        let length = self.read(LENGTH_BYTES).await?;
        let length = u32::from_be_bytes(*length.first_chunk().expect("it was read")) as usize;
        if length > bytes_max {
            return Err(io::Error::other(format!("a part has more than {bytes_max} bytes")));
        }
        Ok(Some(self.read(length).await?.into()))
    }

    /// Reads and drops the rest, so that the sender can end its request.
    pub async fn skip_rest(&mut self) {
        while let Ok(true) = self.fill().await {
            self.chunk.clear();
        }
    }

    async fn read(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(count);
        while bytes.len() < count {
            if !self.fill().await? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let taken = self.chunk.len().min(count - bytes.len());
            bytes.extend_from_slice(&self.chunk.split_to(taken));
        }
        Ok(bytes)
    }

    /// Waits until there are unread bytes. Returns false at the end of the body.
    async fn fill(&mut self) -> io::Result<bool> {
        while self.chunk.is_empty() {
            let Some(chunk) = bulk::next_chunk(&mut self.body).await? else { return Ok(false) };
            self.read_bytes.send_modify(|bytes| *bytes += chunk.len());
            self.chunk = chunk;
        }
        Ok(true)
    }
}
