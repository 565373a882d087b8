//! Embeds and extracts, either in the cluster or, with `--offline`, in this process.

use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::files::Unreadable;
use super::servers::ServersArgs;
use super::{exit, output};
use crate::api::analysis::Quality;
use crate::api::codec::{CapacityResponse, Format, WantedFormat};
use crate::ident::RecordId;
use crate::imaging::cache::Covers;
use crate::imaging::decode::CoverFile;
use crate::imaging::metadata::Metadata;
use crate::record::{Digest, Durability, Method};
use crate::steganalysis;
use crate::stego::{self, Codec, EmbedParams, Passphrase, StegoError};
use crate::tools::client::{Client, EmbedRequest};

/// Flags that decide whether the cluster or this process does the work.
#[derive(Debug, Clone, clap::Args)]
pub struct WorkerArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Work in this process, without a server; nothing is entered in a ledger
    #[arg(long)]
    offline: bool,
}

impl WorkerArgs {
    /// Returns the worker that the flags ask for.
    ///
    /// # Errors
    /// Ctrl-C could not be caught, or the configuration file is wrong.
    pub fn worker(&self) -> anyhow::Result<Worker> {
        if self.offline {
            // Cache the cover, because several secrets may use the same one.
            return Ok(Worker::Offline(Codec::new(Covers::new(COVERS_BYTES))));
        }
        Ok(Worker::Cluster(Box::new(self.servers.client_for_pictures()?)))
    }
}

const COVERS_BYTES: u64 = 256 * 1024 * 1024;

/// Timeout for asking a node whether it is the only one in its cluster.
const STATUS_MAX: Duration = Duration::from_secs(1);

/// Embeds and extracts, in the cluster or in this process.
pub enum Worker {
    Cluster(Box<Client>),
    Offline(Codec),
}

/// A finished embed.
pub struct Embedded {
    pub picture: Vec<u8>,
    pub method: Method,
    /// A sentence for the user, for example why the result is a PNG and not a JPEG.
    pub note: Option<String>,
    /// A text for the user that names the record and the nodes that store it.
    pub entered: String,
    pub quality: Option<Quality>,
    /// The answer without the picture.
    pub json: Value,
}

/// An extracted secret.
pub struct Found {
    pub secret: Vec<u8>,
    pub mime: String,
    /// The original name of the file. Do not trust it: a stranger may have chosen it.
    pub name: Option<String>,
    pub json: Value,
}

impl Worker {
    /// Hides `request.secret` in a picture. The record's id is also the random seed, so that the
    /// cluster and `--offline` make the same picture.
    pub fn embed(&self, id: &RecordId, request: &EmbedRequest<'_>) -> anyhow::Result<Embedded> {
        let client = match self {
            Self::Cluster(client) => client,
            Self::Offline(codec) => return offline(codec, id, request),
        };
        let answered = client.embed(client.less_busy(0), id, request)?;
        let asked = client.servers().nth(answered.server_index);
        let mut answer = answered.value;
        let picture = answer.stego_image_b64.take().context("the answer has no picture")?;
        let (picture, json) = (decoded(&picture)?, serde_json::to_value(&answer)?);
        Ok(Embedded {
            picture,
            method: answer.method,
            note: answer.note,
            entered: match answer.durability {
                Durability::Quorum => {
                    let status = client.status(asked, STATUS_MAX);
                    let is_alone = status.is_ok_and(|status| status.nodes.len() == 1);
                    let keeper = if is_alone { "the only node keeps" } else { "a quorum keeps" };
                    format!("record {}, which {keeper}", answer.request_id)
                }
                Durability::Local => format!(
                    "record {}, which only {} keeps until it reaches a quorum",
                    answer.request_id, answer.node
                ),
            },
            quality: answer.quality,
            json,
        })
    }

    pub fn extract(&self, picture: &[u8], passphrase: Option<&str>) -> anyhow::Result<Found> {
        let (secret, mime, name, id) = match self {
            Self::Cluster(client) => {
                let answer = client.extract(client.less_busy(0), picture, passphrase)?.value;
                let secret = decoded(&answer.recovered_b64)?;
                (secret, answer.recovered_mime, answer.recovered_name, Some(answer.request_id))
            }
            Self::Offline(codec) => {
                let found = codec.extract(picture, sealed(passphrase)?.as_ref())?;
                let mime = stego::sniff_mime(&found.bytes).to_owned();
                (found.bytes, mime, found.name, None)
            }
        };
        let json = json!({
            "request_id": id,
            "recovered_size_bytes": secret.len(),
            "recovered_mime": mime,
            "recovered_name": name,
        });
        Ok(Found { secret, mime, name, json })
    }

    pub fn capacity(
        &self,
        cover: Option<&[u8]>,
        encrypted: bool,
    ) -> anyhow::Result<CapacityResponse> {
        match self {
            Self::Cluster(client) => Ok(client.capacity(0, cover, encrypted)?.value),
            Self::Offline(_) => {
                let cover = cover.unwrap_or_else(|| stego::default_cover());
                Ok(stego::safe_capacity(cover, None, None, encrypted)?)
            }
        }
    }
}

/// Prints the error for `file`, and returns its exit code.
pub fn complain(file: &str, error: &anyhow::Error) -> u8 {
    if error.is::<Unreadable>() {
        output::complain(&format!("{error:#}"));
    } else {
        output::complain(&format!("{file}: {error:#}"));
    }
    exit::of(error)
}

/// Decodes a file in a server's answer.
pub fn decoded(base64: &str) -> anyhow::Result<Vec<u8>> {
    STANDARD.decode(base64).context("the answer is not valid base64")
}

fn sealed(passphrase: Option<&str>) -> Result<Option<Passphrase>, StegoError> {
    passphrase.map(|text| Passphrase::new(text.to_owned())).transpose()
}

fn offline(codec: &Codec, id: &RecordId, request: &EmbedRequest<'_>) -> anyhow::Result<Embedded> {
    let passphrase = sealed(request.passphrase)?;
    let (mut method, mut bits) = (request.method, request.bits);
    let own;
    let cover = match request.cover {
        Some(cover) => cover,
        None if request.format == WantedFormat::Jpeg || method == Some(Method::Jpeg) => {
            return Err(StegoError::CoverNotJpeg.into());
        }
        None => {
            let (cover, secret_bytes) = (stego::default_cover(), request.secret.len() as u64);
            let encrypted = passphrase.is_some();
            let fit = stego::fit(cover, secret_bytes, request.name, method, bits, encrypted)?;
            (method, bits) = (Some(fit.method), Some(fit.bits));
            own = match fit.doublings {
                0 => cover.into(),
                doublings => stego::enlarged(cover, doublings)?,
            };
            &own
        }
    };
    let params = EmbedParams {
        cover: CoverFile { bytes: cover, sha256: Digest::of(cover) },
        secret: request.secret,
        passphrase: passphrase.as_ref(),
        method,
        format: request.format,
        bits,
        seed: id.as_str().as_bytes(),
        metadata: Metadata::wanted(request.keep_metadata),
        is_common: request.cover.is_none(),
        name: request.name,
    };
    let made = codec.embed(&params)?;
    let picture = Vec::from(made.file);
    let note = made.note.map(|note| note.to_string());
    let payload_bits = request.secret.len() as u64 * 8;
    let report = || steganalysis::compare(cover, &picture, payload_bits);
    let quality = request.report.then(report).transpose()?;
    let json = json!({
        "request_id": null,
        "method": made.method,
        "cover_info": made.cover_info,
        "secret_size_bytes": request.secret.len(),
        "format": Format::of(made.method),
        "note": note,
        "payload_size_bytes": picture.len(),
        "sha256": Digest::of(&picture),
        "quality": quality,
    });
    let entered = "offline, so in no ledger".to_owned();
    Ok(Embedded { picture, method: made.method, note, entered, quality, json })
}
