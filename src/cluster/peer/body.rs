//! Reads the whole body of a peer's request or response. Begin with `read_body`. Each request has
//! a [`BudgetShare`] of the memory for all of them.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use stegcluster_api::limits::PEER_BODY_FREE_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory for the messages on many connections, in bytes.
#[derive(Debug)]
pub(super) struct BodyBudget(Arc<Semaphore>);

impl BodyBudget {
    pub fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes_max)))
    }

    /// Returns an empty share for one request.
    pub fn share(&self) -> BudgetShare {
        BudgetShare(Arc::clone(&self.0).try_acquire_many_owned(0).ok())
    }
}

/// One request's part of the memory for peer messages, released on drop. The default has no limit.
#[derive(Debug, Default)]
pub struct BudgetShare(Option<OwnedSemaphorePermit>);

/// Other messages hold the memory that a message needs.
#[derive(Debug, thiserror::Error)]
#[error("this node has no memory left for messages of this size")]
pub struct BudgetExhausted;

impl BudgetShare {
    /// Makes the share cover `bytes` of buffered data. Never waits, because requests that each hold
    /// a part would wait for each other.
    pub fn resize(&mut self, bytes: usize) -> Result<(), BudgetExhausted> {
        let Some(held) = &mut self.0 else { return Ok(()) };
        let needed = bytes.saturating_sub(PEER_BODY_FREE_BYTES);
        if needed <= held.num_permits() {
            drop(held.split(held.num_permits() - needed));
            return Ok(());
        }
        let missing = u32::try_from(needed - held.num_permits()).map_err(|_| BudgetExhausted)?;
        let more = Arc::clone(held.semaphore()).try_acquire_many_owned(missing);
        held.merge(more.map_err(|_| BudgetExhausted)?);
        Ok(())
    }
}

/// Why a body could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("it has more than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    #[error("{0}")]
    Disconnected(String),
    #[error(transparent)]
    Budget(#[from] BudgetExhausted),
}

/// Returns the content of `body`. Copies each chunk as it arrives: a chunk of one byte keeps a
/// whole read buffer alive, so a list of chunks could take thousands of times `bytes_max`.
pub(super) async fn read_body<B>(
    body: B,
    bytes_max: usize,
    share: &mut BudgetShare,
) -> Result<Vec<u8>, BodyError>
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
        share.resize(bytes.len() + chunk.len())?;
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
        let bytes =
            read_body(StreamBody::new(stream::iter(chunks)), 100, &mut BudgetShare::default())
                .await
                .unwrap();
        assert_eq!(bytes, [7; 100]);
    }

    #[tokio::test]
    async fn long_body_is_rejected() {
        let read =
            read_body(Full::new(Bytes::from_static(b"four")), 3, &mut BudgetShare::default()).await;
        assert!(matches!(read, Err(BodyError::TooLong { .. })), "{read:?}");
    }

    #[tokio::test]
    async fn large_bodies_share_the_budget_and_small_ones_need_none() {
        let budget = BodyBudget::new(100);
        let read = async |charged_bytes: usize| {
            let body = Full::new(Bytes::from(vec![0; PEER_BODY_FREE_BYTES + charged_bytes]));
            let mut share = budget.share();
            read_body(body, usize::MAX, &mut share).await.map(|_| share)
        };
        let mut first = read(100).await.unwrap();
        assert!(matches!(read(1).await, Err(BodyError::Budget(_))));
        assert!(read(0).await.is_ok());
        first.resize(PEER_BODY_FREE_BYTES + 60).unwrap();
        assert!(read(41).await.is_err() && read(40).await.is_ok());
        drop(first);
        assert!(read(100).await.is_ok());
    }
}
