//! Hides a secret in a cover, and enters a record of it in the ledger before the client gets an
//! answer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Permit, Service, ServiceError, cost};
use crate::api::analysis::Quality;
use crate::api::codec::{CoverInfo, WantedFormat};
use crate::clock;
use crate::consensus::submit::Submitted;
use crate::ident::{RecordId, TokenName};
use crate::imaging::decode::CoverFile;
use crate::imaging::metadata::Metadata;
use crate::pool::Memory;
use crate::record::{Digest, Durability, Method, Record};
use crate::steganalysis;
use crate::stego::{self, Codec, EmbedParams, Fit, Note, Passphrase, Stego};

/// Larger files are hashed each time: comparing them would block an async thread for too long.
const CACHED_FILE_BYTES_MAX: usize = 1 << 20;

/// A request to hide a file.
pub struct EmbedRequest {
    /// The client's own id, if it sent one. Repeating a request with the same id and input gives
    /// the same picture and only one record.
    pub id: Option<RecordId>,
    pub secret: Bytes,
    /// The name of the secret's file. It is hidden with the secret and stored nowhere else.
    pub name: Option<String>,
    /// `None`: the node's own cover, enlarged if the secret needs more room.
    pub cover: Option<Bytes>,
    pub passphrase: Option<Passphrase>,
    /// `None`: `jpeg` for a JPEG; otherwise `adaptive` with a passphrase, and `lsb` without. A very
    /// large secret in the node's own cover is always hidden with `lsb`.
    pub method: Option<Method>,
    pub format: WantedFormat,
    /// Low bits of each colour sample to use. `None`: 1, or more for a large secret in the node's
    /// own cover.
    pub bits: Option<u8>,
    /// The weakest durability that the client accepts.
    pub least: Durability,
    /// Which of the cover's metadata the stego image keeps.
    pub metadata: Metadata,
    /// Also report what the embed changed, and what a steganalyst would find.
    pub report: bool,
    /// The picture will be sent as text in JSON.
    pub as_json: bool,
    /// The name of the client's token, if the node requires tokens.
    pub by: Option<TokenName>,
}

/// An acknowledged embed.
#[derive(Debug, Clone)]
pub struct Embedded {
    pub record: Record,
    /// The stego image.
    pub file: Bytes,
    pub note: Option<Note>,
    pub cover_info: CoverInfo,
    /// Present if a report was requested.
    pub quality: Option<Quality>,
    /// True if the ledger already had the record.
    pub replayed: bool,
    /// Whether a quorum or only this node acknowledged the record.
    pub durability: Durability,
    /// The memory reserved for the answer.
    pub memory: Arc<Memory>,
}

/// The result of the work on the codec thread.
struct Made {
    stego: Stego,
    stego_sha256: Digest,
    quality: Option<Quality>,
    memory: Memory,
}

/// A cover, and the settings for hiding the secret in it.
struct Chosen {
    cover: Bytes,
    sha256: Digest,
    /// True if many people have the same cover.
    is_common: bool,
    method: Option<Method>,
    bits: Option<u8>,
}

impl Service {
    /// Hides the secret and enters the record in the ledger. If the client hangs up before the
    /// record is submitted, the work ends and leaves nothing behind. After that, the record is
    /// entered anyway.
    ///
    /// # Errors
    /// After an error of the codec or the pool, nothing was entered. After an error of the ledger,
    /// the outcome is unknown, and a retry under the same id is safe.
    pub async fn embed(
        &self,
        request: EmbedRequest,
        permit: Permit,
    ) -> Result<Embedded, ServiceError> {
        let id = request.id.clone().unwrap_or_else(|| clock::fresh_time_ordered_uuid().into());
        let (secret_bytes, least) = (request.secret.len() as u64, request.least);
        let by = request.by.clone();
        let chosen = self.choose_cover(&request, permit.patience()).await?;
        let (cover_bytes, cover_sha256) = (chosen.cover.len() as u64, chosen.sha256);
        let made = self.make(request, chosen, id.clone(), permit.patience()).await?;
        // The bodies are not needed any more.
        drop(permit);
        let record = Record {
            id,
            time_ms: clock::unix_ms(),
            node: self.parts().node.clone(),
            method: made.stego.method,
            secret_bytes,
            cover_bytes,
            stego_bytes: made.stego.file.len() as u64,
            cover_sha256,
            stego_sha256: made.stego_sha256,
            durability: Durability::Quorum,
            by,
            looks: made.stego.looks,
            mark: None,
        };
        let Submitted { record, replayed, durability } = self.enter(record, least).await?;
        Ok(Embedded {
            record,
            file: made.stego.file,
            note: made.stego.note,
            cover_info: made.stego.cover_info,
            quality: made.quality,
            replayed,
            durability,
            memory: Arc::new(made.memory),
        })
    }

    /// Updates the metrics of the cover cache.
    pub(super) fn report_covers(&self) {
        let metrics = &self.parts().metrics;
        let stats = self.parts().covers.report();
        let lookups = |outcome| metrics.cover_lookups_total.with_label_values(&[outcome]);
        lookups("hit").inc_by(stats.hits);
        lookups("miss").inc_by(stats.misses);
        metrics.covers_evicted_total.inc_by(stats.evictions);
        metrics.covers.set(stats.entries as i64);
        metrics.covers_bytes.set(stats.bytes as i64);
    }

    /// Returns the client's cover, or the node's own cover, enlarged if the secret needs more room.
    /// If the client asks for a JPEG, the node's own cover is not enlarged, because that would turn
    /// it into a PNG.
    async fn choose_cover(
        &self,
        request: &EmbedRequest,
        patience: Duration,
    ) -> Result<Chosen, ServiceError> {
        let encrypted = request.passphrase.is_some();
        let (method, bits) = (request.method, request.bits);
        let wants_jpeg = request.format == WantedFormat::Jpeg || method == Some(Method::Jpeg);
        let Some(cover) = request.cover.clone() else {
            if wants_jpeg {
                let (cover, sha256) = self.own_cover(0, patience).await?;
                return Ok(Chosen { cover, sha256, is_common: true, method, bits });
            }
            let (own, secret_bytes) = (self.parts().default_cover.clone(), request.secret.len());
            let name = request.name.clone();
            let look = move || {
                stego::fit(&own, secret_bytes as u64, name.as_deref(), method, bits, encrypted)
            };
            let Fit { doublings, method, bits } =
                self.look(self.parts().default_cover.len(), look).await?;
            let (cover, sha256) = self.own_cover(doublings, patience).await?;
            let (method, bits) = (Some(method), Some(bits));
            return Ok(Chosen { cover, sha256, is_common: true, method, bits });
        };
        let sha256 = self.digest_of(&cover).await;
        Ok(Chosen {
            is_common: sha256 == self.inner.default_cover_sha256,
            method,
            bits,
            cover,
            sha256,
        })
    }

    /// Returns the digest of an image that a client sent. Covers are often sent again, and
    /// comparing a file takes a tenth of the time of hashing it.
    pub(super) async fn digest_of(&self, picture: &Bytes) -> Digest {
        let cached = self.inner.digests.get(&picture.len());
        if let Some((_, sha256)) = cached.filter(|(file, _)| file == picture) {
            return sha256;
        }
        let file = picture.clone();
        let sha256 = self.look(picture.len(), move || Digest::of(&file)).await;
        if picture.len() <= CACHED_FILE_BYTES_MAX {
            // Copy the file, because it may be a slice of a much larger body.
            self.inner.digests.insert(picture.len(), (Bytes::copy_from_slice(picture), sha256));
        }
        sha256
    }

    /// Hides the secret, on a codec thread.
    async fn make(
        &self,
        request: EmbedRequest,
        chosen: Chosen,
        id: RecordId,
        patience: Duration,
    ) -> Result<Made, ServiceError> {
        let cover = CoverFile { bytes: &chosen.cover, sha256: chosen.sha256 };
        let appraisal = match self.inner.codec.appraise_cached(&cover) {
            Some(appraisal) => appraisal,
            None => self.appraise(&chosen.cover).await?,
        };
        let (encrypted, as_json) = (request.passphrase.is_some(), request.as_json);
        let Chosen { method, bits, .. } = chosen;
        let method = stego::method_for(appraisal.is_jpeg, method, bits, request.format, encrypted)?;
        let bits = bits.unwrap_or(1);
        let secret_bytes = request.secret.len() as u64;
        let need =
            cost::of_embed(&appraisal, secret_bytes, method, bits, encrypted, request.report);
        let need = cost::with_answer(need, &appraisal, as_json);
        let codec = Arc::clone(&self.inner.codec);
        let job = move |mut memory: Memory| {
            let (stego, stego_sha256, quality) = hide(&codec, &request, &chosen, &id)?;
            drop((request, chosen));
            memory.shrink(cost::answer_bytes(stego.file.len() as u64, as_json));
            Ok(Made { stego, stego_sha256, quality, memory })
        };
        let made = self.on_codec(need, patience, job).await;
        self.report_covers();
        made?
    }
}

fn hide(
    codec: &Codec,
    request: &EmbedRequest,
    chosen: &Chosen,
    id: &RecordId,
) -> Result<(Stego, Digest, Option<Quality>), ServiceError> {
    let params = EmbedParams {
        cover: CoverFile { bytes: &chosen.cover, sha256: chosen.sha256 },
        secret: &request.secret,
        name: request.name.as_deref(),
        passphrase: request.passphrase.as_ref(),
        method: chosen.method,
        format: request.format,
        bits: chosen.bits,
        seed: id.as_str().as_bytes(),
        metadata: request.metadata,
        is_common: chosen.is_common,
    };
    let stego = codec.embed(&params)?;
    let stego_sha256 = Digest::of(&stego.file);
    // Compare the two files instead of trusting the embed's own numbers: the report must describe
    // the file that is sent.
    let quality = if request.report {
        let payload_bits = request.secret.len() as u64 * 8;
        Some(steganalysis::compare(&chosen.cover, &stego.file, payload_bits)?)
    } else {
        None
    };
    Ok((stego, stego_sha256, quality))
}
