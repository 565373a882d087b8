//! Embeds and extracts, either in the cluster or in this process. Begin with [`Backend`].

use std::collections::HashSet;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use stegcluster_api::codec::{ExtractResponse, RecordView};
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::problem::Code;
use stegcluster_api::record::Durability;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::{CoverFile, ImageFile};
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::client::{Client, ClientError, EmbedRequest, RetryError, StopSignal};
use stegcluster_stego::{
    Codec, CoverNeeds, EmbedOutcome, EmbedParams, JobOptions, Passphrase, Risk, StegoError,
};
use stegcluster_types::{CapacityResponse, Digest, EmbedSummary, Warning};

use super::dispatch::Worker;
use crate::files::check_size;
use crate::servers::{ImageClient, ServersArgs};

/// The flags of a command that records nothing. It works locally, unless they name a server.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_arg("servers", |arg| arg.help(SERVERS_HELP)))]
pub struct LocalFirstArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Work locally even if STEGCLUSTER_SERVERS is set
    #[arg(long, hide = true)]
    offline: bool,
}

const SERVERS_HELP: &str =
    "Let one of these nodes do the work, as HOST[:PORT] or URLs [default: work locally]";

impl LocalFirstArgs {
    /// Creates a local codec, or connects if a server is named.
    ///
    /// # Errors
    /// See [`ServersArgs::image_client`].
    pub fn open(&self) -> Result<Backend> {
        if self.offline || !self.servers.names_servers() {
            return Ok(Backend::offline());
        }
        Ok(Backend::Cluster(Box::new(self.servers.image_client()?)))
    }
}

const COVER_CACHE_BYTES: u64 = 256 * 1024 * 1024;

/// Embeds and extracts, in the cluster or in this process.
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

/// An extracted secret.
pub struct ExtractOutput {
    pub secret: Vec<u8>,
    pub mime: String,
    /// The embedded file name. This is untrusted input.
    pub name: Option<String>,
    /// True if the passphrase has authenticated the secret.
    pub is_encrypted: bool,
    pub warnings: Vec<Warning>,
    pub json: Value,
}

impl Backend {
    /// Returns a codec in this process.
    pub fn offline() -> Self {
        // Cache the cover, because several secrets may use the same one.
        Self::Offline(Codec::new(CoverCache::new(COVER_CACHE_BYTES)), UsedCovers::default())
    }

    /// Returns what Ctrl-C and SIGTERM trigger. Offline they end the process instead.
    pub fn stop_signal(&self) -> StopSignal {
        match self {
            Self::Cluster(nodes) => nodes.client.stop_signal().clone(),
            Self::Offline(..) => StopSignal::new(),
        }
    }

    /// Returns the size of the largest image file that this backend takes.
    pub fn image_bytes_max(&self) -> u64 {
        if matches!(self, Self::Cluster(_)) { FILES_BYTES_MAX } else { DECODE_BYTES_MAX }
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

    /// Extracts the secret from the stego image file `image`.
    ///
    /// # Errors
    /// The image has no payload for this passphrase, or the request failed.
    pub fn extract(&self, image: &[u8], passphrase: Option<&Passphrase>) -> Result<ExtractOutput> {
        let mut output = match self {
            Self::Cluster(nodes) => {
                let response = extract_in_cluster(&nodes.client, image, passphrase)?;
                ExtractOutput {
                    secret: decode_base64(&response.recovered_b64)?,
                    mime: response.recovered_mime,
                    name: response.recovered_name,
                    is_encrypted: passphrase.is_some(),
                    warnings: response.warnings,
                    json: Value::Null,
                }
            }
            Self::Offline(codec, _) => {
                let secret = codec.extract(image, passphrase)?;
                ExtractOutput {
                    mime: stegcluster_stego::sniff_mime(&secret.bytes).to_owned(),
                    secret: secret.bytes,
                    name: secret.name,
                    is_encrypted: passphrase.is_some(),
                    warnings: secret.warning.iter().map(Warning::from).collect(),
                    json: Value::Null,
                }
            }
        };
        output.json = json!({
            "recovered_size_bytes": output.secret.len(),
            "recovered_mime": output.mime,
            "recovered_name": output.name,
            "encrypted": output.is_encrypted,
            "warnings": output.warnings,
        });
        Ok(output)
    }

    /// Returns the capacity of `cover`, or of the default cover, in bytes for each method. With
    /// `robust`, also tests it for a robust secret.
    ///
    /// # Errors
    /// The cover is invalid, or the request failed.
    pub fn capacity(
        &self,
        cover: Option<&[u8]>,
        encrypted: bool,
        robust: bool,
    ) -> Result<CapacityResponse> {
        match self {
            Self::Cluster(nodes) => Ok(nodes.client.capacity(0, cover, encrypted, robust)?.value),
            Self::Offline(..) => {
                let cover = cover.unwrap_or_else(|| stegcluster_stego::default_cover());
                let mut response = stegcluster_stego::safe_capacity(cover, None, None, encrypted)?;
                if robust {
                    let source = ImageFile::open(cover).map_err(StegoError::Image)?;
                    response.robust = Some(stegcluster_stego::robust_capacity(source)?);
                }
                Ok(response)
            }
        }
    }
}

/// Sends one request for each reading of the passphrase. The node could not derive the older readings
/// from the normalised text.
fn extract_in_cluster(
    client: &Client,
    image: &[u8],
    passphrase: Option<&Passphrase>,
) -> Result<ExtractResponse> {
    let request = |passphrase: Option<&Passphrase>| -> Result<ExtractResponse> {
        Ok(client.extract(client.pick_server(0), image, passphrase.map(Passphrase::as_str))?.value)
    };
    let mut result = request(passphrase);
    for (reading, warning) in passphrase.into_iter().flat_map(Passphrase::readings).skip(1) {
        if !result.as_ref().is_err_and(is_no_payload) {
            break;
        }
        let warnings = warning.iter().map(Warning::from).collect();
        result = request(Some(reading)).map(|response| ExtractResponse { warnings, ..response });
    }
    result
}

/// Returns true if [`Backend::extract`] failed because it found no payload.
pub fn is_no_payload(error: &anyhow::Error) -> bool {
    let rejection = error.downcast_ref().map(|error: &RetryError| &error.last);
    matches!(rejection, Some(ClientError::Rejected { code: Some(Code::NoPayload), .. }))
        || error.downcast_ref() == Some(&StegoError::NoPayload)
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
