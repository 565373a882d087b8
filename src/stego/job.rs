//! An embed as one job: its method and its stego image.

use stegcluster_imaging::decode::ImageInfo;
use stegcluster_types::{Digest, EmbedSummary, Format, Method};

use crate::capacity::{Capacity, EmbedPlan};
use crate::error::Result;
use crate::method::robust;
use crate::payload::compress;
use crate::{Codec, EmbedParams, StegoImage, defaults_to_jpeg, embed, embed_robust, method_for};

/// Which kind of stego image a job makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EmbedKind {
    /// The secret survives only in the unchanged file.
    Ordinary,
    /// The secret survives scaling and recompression. See [`embed_robust`].
    Robust,
}

impl EmbedKind {
    fn method_for(self, params: &EmbedParams<'_>, cover: &ImageInfo) -> Result<Method> {
        if self == Self::Robust {
            return Ok(Method::Jpeg);
        }
        let EmbedParams { method, bits, format, .. } = *params;
        method_for(defaults_to_jpeg(cover), method, bits, format, params.passphrase.is_some())
    }
}

/// An embed whose method is known. It borrows nothing, so it can wait in a queue.
#[derive(Debug, Clone, Copy)]
pub struct EmbedJob {
    /// The method that [`Codec::run`] uses.
    pub method: Method,
    kind: EmbedKind,
}

impl EmbedJob {
    /// Checks that the secret fits, without decoding the cover, and returns the cover's capacity in
    /// bytes. A robust secret that passes may still be too large for a cover with little texture.
    ///
    /// # Errors
    /// Those that [`Codec::run`] gives for the secret's size and for the cover's header.
    pub fn check_size(&self, params: &EmbedParams<'_>) -> Result<u64> {
        params.check_secret_size()?;
        let cover = params.cover.open()?;
        if self.kind == EmbedKind::Robust {
            let (_, capacity_bytes) = robust::pack(params, &cover.shape())?;
            return Ok(capacity_bytes);
        }
        let shape = cover.upright_shape();
        let plan = EmbedPlan::new(Some(self.method), params.bits, params.passphrase.is_some())?;
        let capacity = Capacity::new(&shape, &plan);
        let packed = compress::pack(params.secret, params.name, capacity.secret_bytes_max());
        capacity.check(packed.bytes.len(), &shape, &plan)?;
        Ok(plan.capacity_row(&shape).capacity_bytes)
    }
}

/// The result of an [`EmbedJob`].
#[derive(Debug, Clone)]
pub struct EmbedOutcome {
    /// The stego image, and its warnings.
    pub stego: StegoImage,
    /// The digest of the stego image.
    pub sha256: Digest,
    kind: EmbedKind,
    secret_bytes: u64,
}

impl EmbedOutcome {
    /// Describes the stego image for a client.
    pub fn summary(&self) -> EmbedSummary {
        let stego = &self.stego;
        EmbedSummary {
            method: stego.method,
            robust: self.kind == EmbedKind::Robust,
            cover_info: stego.cover_info,
            secret_size_bytes: self.secret_bytes,
            format: Format::for_method(stego.method),
            warnings: stego.warnings.iter().map(Into::into).collect(),
            payload_size_bytes: stego.file.len() as u64,
            sha256: self.sha256,
        }
    }
}

impl Codec {
    /// Describes the cover for [`Self::plan`], if the cache has what this embed needs of it.
    /// Otherwise the caller must read the cover's header.
    pub fn cached_cover(&self, params: &EmbedParams<'_>, kind: EmbedKind) -> Option<ImageInfo> {
        let cover = self.probe_cached(&params.cover)?;
        // Cached pixels do not spare the method `jpeg` the decoding of the file. A robust embed
        // uses no cache.
        let is_jpeg = kind.method_for(params, &cover) == Ok(Method::Jpeg);
        if kind == EmbedKind::Robust || is_jpeg && !cover.dct_cached { None } else { Some(cover) }
    }

    /// Chooses the method of an embed. `cover` describes `params.cover`.
    ///
    /// # Errors
    /// The method conflicts with the format.
    pub fn plan(params: &EmbedParams<'_>, kind: EmbedKind, cover: &ImageInfo) -> Result<EmbedJob> {
        Ok(EmbedJob { method: kind.method_for(params, cover)?, kind })
    }

    /// Runs `job`, which was planned for these `params`.
    ///
    /// Unlike that of [`Self::embed`], the result depends on `params.seed` with every method: `lsb`
    /// without a passphrase also writes 128 bits of padding. If the seed is secret, the result's
    /// hash then confirms no guess about the other parameters.
    pub fn run(&self, job: EmbedJob, params: &EmbedParams<'_>) -> Result<EmbedOutcome> {
        let stego = match job.kind {
            EmbedKind::Robust => embed_robust(params)?,
            EmbedKind::Ordinary => self
                .embed_by(job.method, params, Some(&embed::padding(params.seed)))?
                .with_request_warnings(params),
        };
        let secret_bytes = params.secret.len() as u64;
        let sha256 = Digest::sha256(&stego.file);
        Ok(EmbedOutcome { stego, sha256, kind: job.kind, secret_bytes })
    }
}
