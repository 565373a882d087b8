//! The request of a trace, and its way to a peer that has references which this node lacks.
//!
//! It travels as parts: a [`RequestHead`] in JSON, the image, and then the originals.

use std::io;

use bytes::Bytes;
use futures_util::stream;
use serde::{Deserialize, Serialize};
use stegcluster_api::codec::Consistency;
use stegcluster_api::trace::TraceResponse;
use stegcluster_cluster::peer::parts::PartReader;

use crate::references::Peer;

/// The route on the Raft port. Its response is a [`TraceResponse`], or null if the trace has failed.
pub const ROUTE: &str = "/references/trace";
const HEAD_BYTES_MAX: usize = 1024;

/// A request to trace an image.
#[derive(Clone)]
pub struct TraceRequest {
    pub image: Bytes,
    /// Files from which copies may have been made.
    pub originals: Vec<Bytes>,
    /// True if the trace must use none of this node's references.
    pub is_blind: bool,
    pub consistency: Consistency,
}

/// What a peer needs to know before it reads the files.
#[derive(Serialize, Deserialize)]
pub struct RequestHead {
    /// The size of all files together.
    pub bytes: usize,
    consistency: Consistency,
}

/// Lets `peer` trace. Returns `None` if that fails, whatever the cause is.
pub(super) async fn forward(peer: &Peer, request: &TraceRequest) -> Option<TraceResponse> {
    let files = [std::slice::from_ref(&request.image), &request.originals].concat();
    let bytes = files.iter().map(Bytes::len).sum();
    let head = serde_json::to_vec(&RequestHead { bytes, consistency: request.consistency }).ok()?;
    let parts = stream::iter(std::iter::once(head.into()).chain(files));
    let response = peer.link.call_with_parts(ROUTE, parts).await;
    response
        .inspect_err(|cause| tracing::warn!(%cause, "a peer could not trace for this node"))
        .ok()?
}

impl RequestHead {
    /// Reads the first part of a forwarded request.
    pub async fn read(parts: &mut PartReader) -> io::Result<Self> {
        Ok(serde_json::from_slice(&parts.next(HEAD_BYTES_MAX).await?.unwrap_or_default())?)
    }

    /// Reads the other parts.
    pub async fn read_files(self, parts: &mut PartReader) -> io::Result<TraceRequest> {
        let image = parts.next(self.bytes).await?.unwrap_or_default();
        let mut bytes_left = self.bytes - image.len();
        let mut originals = Vec::new();
        while let Some(original) = parts.next(bytes_left).await? {
            bytes_left -= original.len();
            originals.push(original);
        }
        Ok(TraceRequest { image, originals, is_blind: false, consistency: self.consistency })
    }
}
