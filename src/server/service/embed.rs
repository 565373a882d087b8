//! Embeds a secret in a cover, and commits a record before responding. [`NoRecord`] says when
//! there is none.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use stegcluster_api::codec::{Changes, Consistency};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::Record;
use stegcluster_cluster::submit::{Receipt, SubmitError};
use stegcluster_imaging::decode::{CoverFile, ProbedFile};
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_platform::clock;
use stegcluster_stego::{
    Codec, CoverFit, CoverNeeds, EmbedKind, EmbedOutcome, EmbedParams, Passphrase, Risk,
};
use stegcluster_types::{Digest, Method, OutputFormat};

use super::seed::{EmbedIdentity, Seed};
use super::{Clearance, QuotaError, ResponseForm, Result, Service, ServiceError, cost};
use crate::scheduler::Reservation;

/// Maximum file size for the digest cache. A lookup compares whole files, which would block the
/// async runtime for larger ones.
const CACHED_FILE_BYTES_MAX: usize = 1 << 20;

/// A request to embed a file.
pub struct EmbedRequest {
    /// The idempotency key. A retry with the same key and input returns the same image and record.
    pub id: Option<RecordId>,
    pub secret: Bytes,
    /// The secret's file name. It is embedded with the secret and stored nowhere else.
    pub name: Option<String>,
    /// `None` selects the default cover, enlarged as needed.
    pub cover: Option<Bytes>,
    pub passphrase: Option<Passphrase>,
    /// Defaults to `jpeg` for JPEG output; otherwise to `adaptive` with a passphrase, and `lsb`
    /// without. A very large secret in the default cover always uses `lsb`.
    pub method: Option<Method>,
    pub format: OutputFormat,
    /// LSBs to use per sample. Defaults to 1, or more for a large secret in the default cover.
    pub bits: Option<u8>,
    /// True if the client prefers an error to an embed without a record.
    pub needs_record: bool,
    /// Which of the cover's metadata the stego image keeps.
    pub metadata: MetadataPolicy,
    /// Makes a small secret survive scaling and recompression.
    pub robust: bool,
    /// True to also compare the stego image with its cover.
    pub wants_changes: bool,
    pub response_form: ResponseForm,
    /// The name of the client's token, if the node requires tokens.
    pub by: Option<TokenName>,
    /// If set, the record is a test record of this run.
    pub test_run: Option<RecordId>,
}

/// Why a successful embed has no record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoRecord {
    #[error("this node has no quorum, so it made no record of this embed")]
    Solo,
    #[error("this node made no record of this embed: {0}")]
    Quota(QuotaError),
}

/// A finished embed.
#[derive(Debug)]
pub struct EmbedResult {
    /// The id of the request, and of its record.
    pub id: RecordId,
    pub receipt: Result<Receipt, NoRecord>,
    pub outcome: EmbedOutcome,
    pub changes: Option<Changes>,
    /// The memory reserved for the response.
    pub memory: Reservation,
}

/// The result of the work on the codec thread.
struct EmbedOutput {
    outcome: EmbedOutcome,
    changes: Option<Changes>,
    memory: Reservation,
}

/// What an embed needs besides its seed.
struct EmbedInput {
    request: EmbedRequest,
    choice: CoverChoice,
}

/// The selected cover and embedding parameters.
struct CoverChoice {
    cover: Bytes,
    sha256: Digest,
    /// True for the default cover, which anyone can compare with the stego image.
    is_common: bool,
    method: Option<Method>,
    bits: Option<u8>,
}

impl Service {
    /// Embeds the secret and commits its record. Cancellation has no side effects until the record
    /// is submitted; after that, the commit continues in the background.
    ///
    /// # Errors
    /// A codec or scheduler error means that nothing was committed. After a ledger error the
    /// outcome is unknown, and a retry with the same id is safe.
    pub async fn embed(&self, request: EmbedRequest) -> Result<EmbedResult> {
        let id = request.id.clone().unwrap_or_else(|| clock::uuid_v7().into());
        let secret_bytes = request.secret.len() as u64;
        let identity =
            EmbedIdentity { id, by: request.by.clone(), test_run: request.test_run.clone() };
        let seed = self.new_seed(&identity).await?;
        let choice = self.choose_cover(&request).await?;
        let input = Arc::new(EmbedInput { request, choice });
        let mut output = self.run_embed(&input, seed.clone()).await?;
        // The exact sizes of the secret and of the image would confirm a guess of the secret.
        let record = Record {
            method: output.outcome.stego.method,
            secret_bytes: Record::size_class(secret_bytes),
            cover_bytes: input.choice.cover.len() as u64,
            cover_sha256: input.choice.sha256,
            stego_sha256: output.outcome.sha256,
            by: identity.by.clone(),
            test_run: identity.test_run.clone(),
            pdq: output.outcome.stego.pdq,
            ..Record::blank(identity.id.clone(), self.deps().node.clone(), clock::unix_ms())
        };
        let receipt = match self.put(record).await {
            Ok(receipt) => Ok(receipt),
            Err(error) if input.request.needs_record => return Err(error),
            Err(ServiceError::Submit(SubmitError::Solo)) => Err(NoRecord::Solo),
            Err(ServiceError::Quota(cause)) => Err(NoRecord::Quota(cause)),
            Err(error) => return Err(error),
        };
        if let Ok(Receipt { record, .. }) = &receipt
            && !describes(record, &input, &output)
        {
            // The id has an earlier record. The new image has none, and must not leave the node.
            let mut seeds = Vec::new();
            if has_same_cover(record, &input) {
                seeds = self.earlier_seeds(&identity, record).await?;
                seeds.retain(|earlier| *earlier != seed);
            }
            output = self.repeat_embed(record, &input, seeds, output).await?;
        }
        let id = receipt.as_ref().map_or(identity.id, |receipt| receipt.record.id.clone());
        if let Some(risk) = self.cover_risk(&input, &id).await {
            output.outcome.stego.add_cover_risk(risk);
        }
        let EmbedOutput { outcome, changes, memory } = output;
        Ok(EmbedResult { id, receipt, outcome, changes, memory })
    }

    /// Returns what this node knows against the cover of the embed `id`: it is public, a stego
    /// image, or the cover of another record. A client that may not read records learns only the
    /// first.
    ///
    /// The embed is done already, so this needs no quorum and never fails.
    async fn cover_risk(&self, input: &EmbedInput, id: &RecordId) -> Option<Risk> {
        let EmbedInput { request, choice, .. } = input;
        if request.passphrase.is_none() || request.test_run.is_some() || choice.is_common {
            return None;
        }
        if self.is_built_in(&choice.cover, choice.sha256) {
            return Some(Risk::PUBLIC_COVER);
        }
        if self.clearance < Clearance::Reader {
            return None;
        }
        let ledger = self.ledger_view(Consistency::Stale).await.ok()?;
        let filter = RecordFilter { image: Some(choice.sha256), ..RecordFilter::default() };
        // One of the two may be the record of this embed.
        let uses = self.blocking(move || ledger.list(&filter, None, 2)).await.ok()?;
        if uses.iter().any(|other| other.mark.is_none() && other.stego_sha256 == choice.sha256) {
            return Some(Risk::OverwrittenSecret);
        }
        uses.iter().any(|other| other.id != *id).then_some(Risk::ReusedCover)
    }

    /// Reproduces the image of `record` with one of `seeds`, if `input` is a retry of the request
    /// that made it. `rejected` is the result with another seed.
    async fn repeat_embed(
        &self,
        record: &Record,
        input: &Arc<EmbedInput>,
        seeds: Vec<Seed>,
        rejected: EmbedOutput,
    ) -> Result<EmbedOutput> {
        let conflict = ServiceError::IdempotencyConflict { id: record.id.clone() };
        if seeds.is_empty() {
            return Err(conflict);
        }
        drop(rejected);
        for seed in seeds {
            let output = self.run_embed(input, seed).await?;
            if describes(record, input, &output) {
                return Ok(output);
            }
        }
        Err(conflict)
    }

    /// Updates the metrics of the cover cache.
    pub(super) fn update_cache_metrics(&self) {
        let metrics = &self.deps().metrics;
        let stats = self.deps().covers.take_stats();
        let lookups = |outcome| metrics.cover_lookups_total.with_label_values(&[outcome]);
        lookups("hit").inc_by(stats.hits);
        lookups("miss").inc_by(stats.misses);
        metrics.covers_evicted_total.inc_by(stats.evictions);
        metrics.covers.set(stats.entries as i64);
        metrics.covers_bytes.set(stats.bytes as i64);
    }

    /// Returns the client's cover, or the default cover enlarged to fit the secret. A robust secret
    /// gains nothing from that.
    async fn choose_cover(&self, request: &EmbedRequest) -> Result<CoverChoice> {
        let encrypted = request.passphrase.is_some();
        let (method, bits) = (request.method, request.bits);
        let format = request.format;
        let Some(cover) = request.cover.clone() else {
            let cover = self.deps().default_cover.clone();
            if request.robust {
                let sha256 = self.inner.default_cover_sha256;
                return Ok(CoverChoice { cover, sha256, is_common: true, method, bits });
            }
            let secret_bytes = request.secret.len() as u64;
            let name = request.name.clone();
            let fit = move || {
                let name = name.as_deref();
                let needs = CoverNeeds { secret_bytes, name, encrypted, method, bits, format };
                stegcluster_stego::fit(&cover, &needs)
            };
            let CoverFit { steps, method, bits } =
                self.offload_if_large(self.deps().default_cover.len(), fit).await?;
            let (cover, sha256) = self.default_cover(steps).await?;

            return Ok(CoverChoice { cover, sha256, is_common: true, method, bits });
        };
        let sha256 = self.digest(&cover).await;
        let is_common = sha256 == self.inner.default_cover_sha256;
        Ok(CoverChoice { cover, sha256, is_common, method, bits })
    }

    /// Returns the SHA-256 of an upload, using a cache. Covers often repeat, and comparing bytes is
    /// ten times faster than hashing them.
    pub(super) async fn digest(&self, image: &Bytes) -> Digest {
        let cached = self.inner.digests.get(&image.len());
        if let Some((_, sha256)) = cached.filter(|(file, _)| file == image) {
            return sha256;
        }
        let file = image.clone();
        let sha256 = self.offload_if_large(image.len(), move || Digest::sha256(&file)).await;
        if image.len() <= CACHED_FILE_BYTES_MAX {
            // Copy the file, because it may be a slice of a much larger body.
            self.inner.digests.insert(image.len(), (Bytes::copy_from_slice(image), sha256));
        }
        sha256
    }

    /// Embeds the secret on a codec thread.
    async fn run_embed(&self, input: &Arc<EmbedInput>, seed: Seed) -> Result<EmbedOutput> {
        let EmbedRequest { robust, response_form, wants_changes, .. } = input.request;
        let kind = if robust { EmbedKind::Robust } else { EmbedKind::Ordinary };
        let params = input.params(None, &seed);
        let mut probed = None;
        let info = match self.inner.codec.cached_cover(&params, kind) {
            Some(info) if !wants_changes => info,
            _ => *probed.insert(self.probe(input.choice.cover.clone()).await?).info(),
        };
        let planned = Codec::plan(&params, kind, &info)?;
        let mut cost = if robust {
            cost::robust(&info)
        } else {
            cost::embed(
                &info,
                planned.method,
                params.secret.len() as u64,
                params.passphrase.is_some(),
            )
        };
        if !robust && params.searches_cover() {
            cost = cost.max(cost::cover_search(&info, params.secret.len() as u64));
        }
        // The comparison is part of the job. A job of its own would wait for memory while it holds
        // that of the image, and many such jobs would block each other.
        let comparison = cost::compare(&info, &info) + info.raster_bytes;
        if wants_changes && comparison <= self.deps().scheduler.jobs.bytes() {
            cost = cost.max(comparison);
        }
        let codec = Arc::clone(&self.inner.codec);
        let input = Arc::clone(input);
        let job = move |mut memory: Reservation| {
            let outcome = codec.run(planned, &input.params(probed.as_ref(), &seed))?;
            let changes = match probed {
                Some(cover) if wants_changes => compare(&cover, &outcome.stego.file, cost),
                _ => None,
            };
            let map_bytes = changes.as_ref().map_or(0, |changes| changes.map_b64.len());
            memory.shrink(cost::response(
                (outcome.stego.file.len() + map_bytes) as u64,
                response_form,
            ));
            Ok(EmbedOutput { outcome, changes, memory })
        };
        let output = self.run_job(cost, job).await;
        self.update_cache_metrics();
        output?
    }
}

/// Returns where `stego` differs from `cover`, unless they cannot be compared in `memory_bytes`.
fn compare(cover: &ProbedFile, stego: &Bytes, memory_bytes: u64) -> Option<Changes> {
    let image = ProbedFile::new(stego.clone()).ok()?;
    if cost::compare(cover.info(), image.info()) + stego.len() as u64 > memory_bytes {
        return None;
    }
    let changes = stegcluster_stego::changes(cover.open().ok()?, image.open().ok()?).ok()??;
    let map_b64 = BASE64_STANDARD.encode(&changes.map);
    Some(Changes { map_b64, samples: changes.samples, psnr_db: changes.psnr_db })
}

/// Returns true if `record` is that of an embed in the cover of `input`.
fn has_same_cover(record: &Record, input: &EmbedInput) -> bool {
    record.has_image() && record.mark.is_none() && record.cover_sha256 == input.choice.sha256
}

/// Returns true if `record` is that of `output`.
fn describes(record: &Record, input: &EmbedInput, output: &EmbedOutput) -> bool {
    has_same_cover(record, input) && record.stego_sha256 == output.outcome.sha256
}

impl EmbedInput {
    /// Returns the parameters for the codec. `probed` is the chosen cover, if its header was read.
    fn params<'a>(&'a self, probed: Option<&'a ProbedFile>, seed: &'a Seed) -> EmbedParams<'a> {
        let Self { request, choice, .. } = self;
        let cover = match probed {
            Some(file) => file.as_cover(choice.sha256),
            None => CoverFile::with_digest(&choice.cover, choice.sha256),
        };
        EmbedParams {
            cover,
            secret: &request.secret,
            name: request.name.as_deref(),
            passphrase: request.passphrase.as_ref(),
            method: choice.method,
            format: request.format,
            bits: choice.bits,
            seed: seed.as_bytes(),
            metadata: request.metadata,
            is_common: choice.is_common,
        }
    }
}
