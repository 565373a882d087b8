//! Embeds, either in the cluster or in this process. Begin with [`Backend`].

use std::collections::HashSet;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use stegcluster_api::codec::RecordView;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::record::Durability;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::CoverFile;
use stegcluster_ops::client::EmbedRequest;
use stegcluster_stego::{
    Codec, CoverNeeds, EmbedOutcome, EmbedParams, JobOptions, Passphrase, Risk, StegoError,
};
use stegcluster_types::{Digest, EmbedSummary};

use super::dispatch::Worker;
use crate::shared::files::check_size;
use crate::shared::servers::ImageClient;

const COVER_CACHE_BYTES: u64 = 256 * 1024 * 1024;

/// Embeds, in the cluster or in this process.
pub enum Backend {
    Cluster(Box<ImageClient>),
    Offline(Codec, UsedCovers),
}

/// The digests of the covers that this process has embedded in. Offline, no ledger knows them.
type UsedCovers = Mutex<HashSet<Digest>>;

/// A stego image, and the details to print about it.
pub struct EmbedOutput {
    pub image: Vec<u8>,
    pub summary: EmbedSummary,
    /// Describes the record's id and durability for the user.
    pub record_note: String,
    /// The response without the image, for `--json`.
    pub json: Value,
}

impl Backend {
    /// Returns a codec in this process.
    pub fn offline() -> Self {
        // Cache the cover, because several secrets may use the same one.
        Self::Offline(Codec::new(CoverCache::new(COVER_CACHE_BYTES)), UsedCovers::default())
    }

    /// Returns how many servers share a batch of secrets. Offline there is one worker.
    pub fn server_count(&self) -> usize {
        match self {
            Self::Cluster(nodes) => nodes.client.servers().len(),
            Self::Offline(..) => 1,
        }
    }

    /// Embeds `request.secret` in the cover. `id` is the record id, and offline the random seed.
    /// The same id gives the same image again, but another one offline than in the cluster.
    ///
    /// # Errors
    /// The cover is invalid or too small, or the request failed.
    pub fn embed(
        &self,
        id: &RecordId,
        request: &EmbedRequest<'_>,
        worker: &Worker,
    ) -> Result<EmbedOutput> {
        let nodes = match self {
            Self::Cluster(nodes) => nodes,
            Self::Offline(codec, used_covers) => {
                let passphrase = parse_passphrase(request.passphrase)?;
                // A robust secret gains nothing from an enlarged default cover.
                let cover = request.cover.or(request.robust.then(stegcluster_stego::default_cover));
                let chosen = stegcluster_stego::choose_cover(cover, &cover_needs(request))?;
                let cover = CoverFile::new(&chosen.file);
                let params = EmbedParams {
                    cover,
                    secret: request.secret,
                    name: request.name,
                    passphrase: passphrase.as_ref(),
                    method: chosen.method,
                    format: request.format,
                    bits: chosen.bits,
                    seed: id.as_str().as_bytes(),
                    metadata: request.metadata.into(),
                    is_common: chosen.is_common,
                };
                let options = JobOptions { robust: request.robust, report: request.report };
                let info = match codec.cached_cover(&params, options) {
                    Some(info) => info,
                    None => cover.open().map_err(StegoError::Image)?.info(),
                };
                let mut outcome = codec.run(Codec::plan(&params, options, &info)?, &params)?;
                if !used_covers.lock().insert(cover.sha256) {
                    outcome.stego.add_cover_risk(Risk::ReusedCover);
                }
                return offline_output(outcome);
            }
        };
        let bytes = request.secret.len() + request.cover.map_or(0, <[u8]>::len);
        check_size(bytes as u64, FILES_BYTES_MAX).context("the secret and the cover together")?;
        let mut response = worker.send(|first| nodes.client.embed(first, id, request))?;
        let image = response.stego_image_b64.take().context("the response has no image")?;
        let image = decode_base64(&image)?;
        let json = serde_json::to_value(&response)?;
        Ok(EmbedOutput {
            image,
            record_note: match response.durability {
                Durability::None => "no quorum, so not recorded".to_owned(),
                Durability::Local => {
                    anyhow::bail!("the node has a version before 0.4.0, and no quorum: upgrade it")
                }
                Durability::Quorum => {
                    let location = if nodes.is_single_node { "the only node" } else { "a quorum" };
                    format!("record {}, stored on {location}", response.request_id)
                }
            },
            summary: response.summary,
            json,
        })
    }
}

/// Decodes a base64 field of a response.
pub fn decode_base64(base64: &str) -> Result<Vec<u8>> {
    STANDARD.decode(base64).context("the response is not valid base64")
}

fn parse_passphrase(passphrase: Option<&str>) -> Result<Option<Passphrase>, StegoError> {
    passphrase.map(|text| Passphrase::new(text.to_owned())).transpose()
}

fn cover_needs<'a>(request: &EmbedRequest<'a>) -> CoverNeeds<'a> {
    CoverNeeds {
        secret_bytes: request.secret.len() as u64,
        name: request.name,
        encrypted: request.passphrase.is_some(),
        method: request.method,
        bits: request.bits,
        format: request.format,
    }
}

/// The JSON of an offline embed: that of a node, without what only a record has.
#[derive(Serialize)]
struct OfflineResponse<'a> {
    /// Always null.
    request_id: Option<RecordId>,
    /// Always null.
    record: Option<RecordView>,
    #[serde(flatten)]
    summary: &'a EmbedSummary,
}

fn offline_output(outcome: EmbedOutcome) -> Result<EmbedOutput> {
    let summary = outcome.summary();
    let json = serde_json::to_value(OfflineResponse {
        request_id: None,
        record: None,
        summary: &summary,
    })?;
    let record_note = "offline, so not recorded".to_owned();
    Ok(EmbedOutput { image: outcome.stego.file.into(), summary, record_note, json })
}
