//! Gives a node the references that it lacks. Begin with [`missing`].

use std::collections::BTreeSet;
use std::sync::OnceLock;

use anyhow::Result;
use stegcluster_api::codec::Consistency;
use stegcluster_api::limits::REFERENCE_IDS_MAX;
use stegcluster_ops::client::Client;
use stegcluster_types::Digest;

use crate::image::batch::{for_each_in_order, images_at_once};
use crate::output;

/// Like [`Client::missing_references`], for any number of `ids`.
pub fn missing(
    client: &Client,
    ids: &[Digest],
    must_verify: bool,
    consistency: Consistency,
) -> Result<BTreeSet<Digest>> {
    let mut missing = BTreeSet::new();
    for some in ids.chunks(REFERENCE_IDS_MAX) {
        missing.extend(client.missing_references(some, must_verify, consistency)?.value);
    }
    Ok(missing)
}

/// Calls `send` for each of `originals`, several at once, and shows the progress. `send` returns the
/// node's refusal, if any. The first refusal or error ends the work, and is returned.
pub fn send_all<Original: Sync>(
    originals: &[Original],
    send: impl Fn(&Original) -> Result<Option<String>> + Sync,
) -> Result<Option<String>> {
    let end = OnceLock::new();
    let waiting = output::with_progress("making the missing references", originals.iter());
    let work = |original| {
        if let Some(result) = send(original).transpose() {
            end.get_or_init(|| result);
        }
    };
    for_each_in_order(waiting.take_while(|_| end.get().is_none()), images_at_once(), work, drop);
    end.into_inner().transpose()
}
