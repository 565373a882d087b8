//! Steganography: embeds secrets in images and extracts them.
//!
//! The input and output are bytes in memory: no async, no files, no network. Every call blocks
//! its thread. Begin reading with [`Codec`]. `docs/format.md` describes the layout of a payload.
//!
//! A program that accepts untrusted images should call [`subprocess::enable`]. Without it, all
//! image decoders run in the caller's process.
//!
//! # Example
//! ```
//! use stegcluster_stego::{Codec, CoverCache, CoverFile, EmbedParams, MetadataPolicy};
//! use stegcluster_stego::{OutputFormat, Passphrase, StegoError, default_cover};
//!
//! let codec = Codec::new(CoverCache::new(16 << 20));
//! let passphrase = Passphrase::new("correct horse".to_owned())?;
//! let stego = codec.embed(&EmbedParams {
//!     cover: CoverFile::new(default_cover()),
//!     secret: b"Meet at noon.",
//!     name: None,
//!     passphrase: Some(&passphrase),
//!     method: None,
//!     format: OutputFormat::Auto,
//!     bits: None,
//!     seed: b"the id of the record",
//!     metadata: MetadataPolicy::Drop,
//!     is_common: true,
//! })?;
//!
//! assert_eq!(codec.extract(&stego.file, Some(&passphrase))?.bytes, b"Meet at noon.");
//! assert_eq!(codec.extract(&stego.file, None), Err(StegoError::NoPayload));
//! # Ok::<(), StegoError>(())
//! ```

#![warn(missing_docs)]

mod cache;
mod capacity;
mod changes;
mod embed;
mod enlarge;
mod error;
mod extract;
#[doc(hidden)]
pub mod fuzzing;
mod job;
pub mod limits;
mod method;
mod old_images;
mod payload;
mod pixel_embed;
mod precover;
mod safety;
#[cfg(test)]
mod tests;
mod warning;

pub use bytes::Bytes;
pub use stegcluster_imaging::ImageError;
pub use stegcluster_imaging::cache::CoverCache;
pub use stegcluster_imaging::decode::{CoverFile, ImageInfo};
pub use stegcluster_imaging::format::FileFormat;
pub use stegcluster_imaging::loss::Loss;
pub use stegcluster_imaging::metadata::MetadataPolicy;
#[cfg(feature = "native")]
pub use stegcluster_imaging::subprocess;
pub use stegcluster_types::{
    CapacityResponse, CoverInfo, Digest, Format, Method, MethodCapacity, OutputFormat, PdqHash,
    RobustCapacity, Warning,
};

pub use self::changes::{ChangeMap, changes};
pub use self::enlarge::{
    ChosenCover, CoverFit, CoverNeeds, STEPS_PER_DOUBLING, choose_cover, default_cover, enlarge,
    fit, steps_between,
};
pub use self::error::StegoError;
pub use self::job::{EmbedJob, EmbedKind, EmbedOutcome};
pub use self::method::robust::{embed_robust, robust_capacity};
pub use self::payload::compress::{Secret, output_name};
pub use self::payload::keys::{Passphrase, PassphraseKind};
pub use self::payload::mime::sniff_mime;
pub use self::payload::warning::ExtractWarning;
pub use self::precover::defaults_to_jpeg;
pub use self::safety::{NoSafeSize, Risk, report_public_cover};
pub use self::warning::EmbedWarning;

use stegcluster_imaging::decode::{ImageFile, Shape, is_jpeg};
use stegcluster_imaging::luma::luma;
use stegcluster_imaging::metadata::{has_free_text, has_position};
use stegcluster_imaging::parallel;

use self::cache::PixelCover;
use self::capacity::EmbedPlan;
use self::embed::Padding;
use self::error::Result;
use self::method::jpeg::JpegCover;
use self::method::{lsb, robust};
use self::precover::{JpegSource, Precover};
use self::warning::warnings;

/// The parameters of [`Codec::embed`].
#[derive(Debug, Clone, Copy)]
pub struct EmbedParams<'a> {
    /// The image file to embed in.
    pub cover: CoverFile<'a>,
    /// At most [`limits::SECRET_BYTES_MAX`] bytes; may be empty.
    pub secret: &'a [u8],
    /// A file name to embed with the secret. It is cleaned like [`Secret::name`].
    pub name: Option<&'a str>,
    /// If given, the secret is encrypted and authenticated. With `adaptive` the
    /// passphrase also decides where in the image the payload is.
    pub passphrase: Option<&'a Passphrase>,
    /// `None` means `jpeg` for JPEG output (see [`defaults_to_jpeg`]). For a PNG it means
    /// `adaptive` with a passphrase and `lsb` without.
    pub method: Option<Method>,
    /// The format of the stego image. It must agree with `method`, if that is given.
    pub format: OutputFormat,
    /// Low bits of each colour sample to use: 1 to 4 for `lsb`, 1 for the other methods. `None`
    /// means 1.
    pub bits: Option<u8>,
    /// Any bytes that identify this embed, such as a record's id. Equal parameters give the same
    /// result, byte for byte, on every machine. A different seed gives different encryption keys.
    pub seed: &'a [u8],
    /// Which of the cover's metadata the stego image keeps.
    pub metadata: MetadataPolicy,
    /// True for a widely shared cover, such as the built-in one. Each encrypted secret then gets
    /// its own salt.
    pub is_common: bool,
}

impl EmbedParams<'_> {
    /// Returns true if an ordinary embed searches the cover for a robust secret.
    pub fn searches_cover(&self) -> bool {
        self.passphrase.is_some() && !self.is_common
    }

    /// Returns true if grey covers should stay grey, and blank areas blank. That cannot hide an
    /// open payload, nor the changes to a public cover.
    fn keeps_structure(&self) -> bool {
        self.passphrase.is_some() && !self.is_common
    }

    fn check_secret_size(&self) -> Result<()> {
        let bytes = self.secret.len() as u64;
        if bytes > limits::SECRET_BYTES_MAX {
            return Err(StegoError::SecretTooLarge { bytes, max_bytes: limits::SECRET_BYTES_MAX });
        }
        Ok(())
    }
}

/// The result of [`Codec::embed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StegoImage {
    /// The stego image. With the method `jpeg` it is a JPEG, otherwise a PNG of the
    /// cover's depth and channels. With a passphrase, a grey image in RGB becomes a grey PNG.
    pub file: Bytes,
    /// The method that was used.
    pub method: Method,
    /// What the user should know about the result.
    pub warnings: Vec<EmbedWarning>,
    /// The cover's dimensions, and its capacity with this method and bit count.
    pub cover_info: CoverInfo,
    /// The cover's perceptual hash. `None` if the cover has too little detail to be recognised.
    pub pdq: Option<PdqHash>,
}

impl StegoImage {
    /// Adds a warning if the passphrase is weak, if the file has a GPS position, or if it has free
    /// text although its location was removed.
    fn with_request_warnings(mut self, params: &EmbedParams<'_>) -> Self {
        if params.passphrase.is_some_and(Passphrase::is_guessable) {
            self.warnings.push(EmbedWarning::GuessablePassphrase);
        }
        let policy = params.metadata;
        if policy == MetadataPolicy::Keep && has_position(&self.file) {
            self.warnings.push(EmbedWarning::Position);
        }
        if policy == MetadataPolicy::NoLocation && has_free_text(&self.file) {
            self.warnings.push(EmbedWarning::FreeText);
        }
        self
    }

    /// Adds a `risk` that only the caller knows of, such as [`Risk::ReusedCover`]. Does nothing if
    /// there is no passphrase, or if a warning already rules out the cover.
    pub fn add_cover_risk(&mut self, risk: Risk) {
        let outweighs = |warning: &EmbedWarning| matches!(warning, EmbedWarning::Risk(other) if other.outweighs_cover_risks());
        if !self.warnings.iter().any(outweighs) {
            self.warnings.push(EmbedWarning::Risk(risk));
        }
    }
}

/// Embeds and extracts secrets. Caches covers between requests.
#[derive(Debug)]
pub struct Codec {
    cache: CoverCache,
}

impl Codec {
    /// Creates a codec that stores decoded covers in `cache`.
    pub fn new(cache: CoverCache) -> Self {
        Self { cache }
    }

    /// Embeds `params.secret` in `params.cover`. A PNG keeps its alpha samples. The output is
    /// identical whether or not the cover was cached.
    ///
    /// # Errors
    /// If the cover is unreadable or too small, the secret is too large, or method, bits and format
    /// conflict. Also if the passphrase opens a robust secret in the cover. Except for `jpeg`, the
    /// capacity is checked before the cover is decoded.
    pub fn embed(&self, params: &EmbedParams<'_>) -> Result<StegoImage> {
        let cover = match self.probe_cached(&params.cover) {
            Some(cover) => cover,
            None => params.cover.open()?.info(),
        };
        let method = Self::plan(params, EmbedKind::Ordinary, &cover)?.method;
        Ok(self.embed_by(method, params, None)?.with_request_warnings(params))
    }

    fn embed_by(
        &self,
        method: Method,
        params: &EmbedParams<'_>,
        padding: Option<&Padding>,
    ) -> Result<StegoImage> {
        params.check_secret_size()?;
        let encrypted = params.passphrase.is_some();
        let plan = EmbedPlan::new(Some(method), params.bits, encrypted)?;
        if method != Method::Jpeg {
            return self.embed_in_pixels(params, &plan, padding);
        }
        // Never fall back to PNG with a passphrase: a PNG made from a JPEG is easy to detect.
        if encrypted || params.method.is_some() || params.format != OutputFormat::Auto {
            return self.embed_in_jpeg(params, &plan);
        }
        let warning = match self.embed_in_jpeg(params, &plan) {
            Err(StegoError::CoverTooSmall { available_bytes, .. }) => {
                EmbedWarning::JpegTooSmall { available_bytes }
            }
            Err(StegoError::UnsuitableJpeg { cause }) => EmbedWarning::JpegUnsuitable { cause },
            result => return result,
        };
        let plan = EmbedPlan::new(None, None, encrypted)?;
        let mut stego = self.embed_in_pixels(params, &plan, padding)?;
        stego.warnings.insert(0, warning);
        Ok(stego)
    }

    fn embed_in_jpeg(&self, params: &EmbedParams<'_>, plan: &EmbedPlan) -> Result<StegoImage> {
        let bytes = params.cover.bytes;
        let source = JpegSource::load(&params.cover, &self.cache)?;
        let cover = source.jpeg();
        let ((pdq, safe_size), stego) =
            parallel::join(|| (cover.pdq(), cover.safe_size()), || cover.embed(params));
        let stego = stego?;
        robust::check_cover(params, &cover.shape, || match cover.luma_image() {
            Some(grey) => Ok(grey),
            None => Ok(luma(&params.cover.open()?.decode()?, None)),
        })?;
        let (file, mut losses) = match &source {
            JpegSource::Converted(precover) => {
                precover.conversion.add_metadata(&stego.file, params.metadata)
            }
            JpegSource::Original(_) => precover::keep_metadata(bytes, stego.file, params.metadata),
        };
        losses.extend(cover.has_stray_data().then_some(Loss::StrayData));
        let risk = Risk::of_request(plan.encrypted, params.is_common)
            .or_else(|| Risk::of_size(stego.packed_bytes, safe_size));
        let shape = cover.shape;
        Ok(StegoImage {
            file: file.into(),
            method: plan.method,
            warnings: warnings(risk, stego.overwrites, &losses),
            cover_info: cover_info(&shape, plan),
            pdq,
        })
    }

    /// Extracts a secret that was embedded with any method.
    ///
    /// `passphrase` must match the one used for embedding. If it is `Some`, payloads without a
    /// passphrase are rejected, because they are not authenticated. Tries each of its
    /// [readings](Passphrase::readings).
    ///
    /// # Errors
    /// - [`StegoError::NoPayload`] if the payload is absent or corrupt, or the passphrase is wrong.
    /// - [`StegoError::UnsupportedVersion`] if a newer release wrote the payload.
    /// - [`StegoError::DecompressionBomb`] if the secret is too large.
    /// - [`StegoError::Image`] if the image is unreadable or too large. Decoding stops after the
    ///   payload, so later corruption may go undetected.
    pub fn extract(&self, image: &[u8], passphrase: Option<&Passphrase>) -> Result<Secret> {
        self.extract_from_file(ImageFile::open(image)?, passphrase, &mut |_| true)
    }

    /// Like [`Self::extract`], for a file whose header was read already, and with a memory budget
    /// for decompression. Calls `reserve` with the number of additional bytes before each
    /// allocation.
    ///
    /// # Errors
    /// Also [`StegoError::OutOfMemory`] if `reserve` returns false.
    pub fn extract_from_file(
        &self,
        image: ImageFile<'_>,
        passphrase: Option<&Passphrase>,
        reserve: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Secret> {
        extract::from_file(image, passphrase, reserve)
    }

    /// Describes a cached cover without parsing its file. Returns `None` if neither its pixels nor
    /// its DCT coefficients are cached.
    fn probe_cached(&self, cover: &CoverFile<'_>) -> Option<ImageInfo> {
        if let Some(precover) = self.cache.peek::<Precover>(cover.sha256) {
            return Some(ImageInfo { dct_cached: true, ..precover.info });
        }
        let pixels = self.cache.peek::<PixelCover>(cover.sha256);
        let is_lossy = pixels.as_ref().is_none_or(|cover| cover.is_lossy);
        let pixels = pixels.map(|cover| cover.image.shape);
        let coefficients = self.cache.peek::<JpegCover>(cover.sha256).map(|cover| cover.shape);
        Some(ImageInfo {
            dct_cached: coefficients.is_some(),
            is_jpeg: is_jpeg(cover.bytes),
            is_lossy,
            ..ImageInfo::new(&pixels.or(coefficients)?, pixels.is_some())
        })
    }
}

/// Returns the default spatial-domain method: the least detectable one with a passphrase, and the
/// fastest one without.
pub fn default_method(encrypted: bool) -> Method {
    if encrypted { Method::Adaptive } else { Method::Lsb }
}

/// Selects the method for an embed. Without a passphrase, `jpeg` may later fall back to PNG output:
/// see [`EmbedWarning`]. `prefers_jpeg` is [`defaults_to_jpeg`] for the cover.
fn method_for(
    prefers_jpeg: bool,
    method: Option<Method>,
    bits: Option<u8>,
    format: OutputFormat,
    encrypted: bool,
) -> Result<Method> {
    // The `jpeg` method supports only one bit per carrier.
    let needs_pixels = bits.is_some_and(|bits| bits != 1);
    let method = method.unwrap_or(match format {
        OutputFormat::Jpeg => Method::Jpeg,
        OutputFormat::Auto if prefers_jpeg && !needs_pixels => Method::Jpeg,
        OutputFormat::Auto | OutputFormat::Png => default_method(encrypted),
    });
    let is_compatible = match format {
        OutputFormat::Auto => true,
        OutputFormat::Png => method != Method::Jpeg,
        OutputFormat::Jpeg => method == Method::Jpeg,
    };
    if !is_compatible {
        return Err(StegoError::FormatMismatch { method });
    }
    Ok(method)
}

/// Returns the capacity of `cover` in bytes, for the requested method and for all others. Parses
/// only the header, so it does not detect corrupt image data.
///
/// # Errors
/// If the method does not support `bits` or this kind of cover, or the image's header is not
/// valid.
pub fn capacity(
    cover: &[u8],
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<CapacityResponse> {
    // Report conflicting parameters before an invalid header.
    EmbedPlan::new(method, bits, encrypted)?;
    let source = ImageFile::open(cover)?;
    Ok(capacity_response(&source, capacity_plan(&source, method, bits, encrypted)?))
}

fn capacity_plan(
    cover: &ImageFile<'_>,
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<EmbedPlan> {
    let prefers_jpeg = defaults_to_jpeg(&cover.info());
    let method = method_for(prefers_jpeg, method, bits, OutputFormat::Auto, encrypted)?;
    if method == Method::Jpeg {
        precover::check_sides(cover)?;
    }
    EmbedPlan::new(Some(method), bits, encrypted)
}

fn capacity_response(cover: &ImageFile<'_>, plan: EmbedPlan) -> CapacityResponse {
    let encrypted = plan.encrypted;
    let shape = cover.upright_shape();
    let jpeg = precover::check_sides(cover).is_ok().then(|| {
        let plan = EmbedPlan { method: Method::Jpeg, bits: lsb::BitsPerSample::ONE, encrypted };
        plan.capacity_row(&shape)
    });
    CapacityResponse {
        cover: cover_info(&shape, &plan),
        method: plan.method,
        encrypted,
        methods: jpeg.into_iter().chain(capacity::capacities(&shape, encrypted)).collect(),
        was_jpeg: false,
        robust: None,
    }
}

/// Like [`capacity()`], but decodes the cover, and also fills in `safe_bytes`, `no_safe_size` and
/// `was_jpeg`.
///
/// # Errors
/// See [`capacity()`]. Also if the cover is corrupt, or if `method` is `jpeg` and this kind of JPEG
/// is unsupported.
pub fn safe_capacity(
    cover: &[u8],
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<CapacityResponse> {
    // Report conflicting parameters before an invalid header.
    EmbedPlan::new(method, bits, encrypted)?;
    safe_capacity_of_file(ImageFile::open(cover)?, method, bits, encrypted)
}

/// Like [`safe_capacity`], for a file whose header was read already.
pub fn safe_capacity_of_file(
    source: ImageFile<'_>,
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<CapacityResponse> {
    let cover = source.bytes();
    let mut response = capacity_response(&source, capacity_plan(&source, method, bits, encrypted)?);
    let mut adaptive = Err(NoSafeSize::DecodedJpeg);
    if is_jpeg(cover) {
        match JpegCover::open(cover) {
            Ok(jpeg) => safety::report(&mut response.methods[0], jpeg.safe_size()),
            Err(StegoError::UnsuitableJpeg { .. }) if method != Some(Method::Jpeg) => {
                let fallback = method.unwrap_or(default_method(encrypted));
                response = capacity(cover, Some(fallback), bits, encrypted)?;
                response.methods.remove(0);
            }
            Err(error) => return Err(error),
        }
    } else {
        // Nothing is cached, so the digest does not matter.
        let pixels = PixelCover::open(source, Digest([0; 32]))?;
        adaptive = pixels.safe_size_uncached();
        if let Some(row) = response.methods.iter_mut().find(|row| row.method == Method::Jpeg) {
            safety::report(row, precover::to_jpeg(pixels.image)?.safe_size());
        }
        response.was_jpeg = adaptive == Err(NoSafeSize::DecodedJpeg);
    }
    for row in response.methods.iter_mut().filter(|row| row.method != Method::Jpeg) {
        safety::report(row, safety::of_pixel_method(row.method, cover, || adaptive));
    }
    if cover == default_cover() {
        report_public_cover(&mut response);
    }
    Ok(response)
}

fn cover_info(shape: &Shape, plan: &EmbedPlan) -> CoverInfo {
    CoverInfo {
        width: shape.width,
        height: shape.height,
        channels: shape.colours,
        lsb_per_channel: plan.bits.get(),
        capacity_bytes: plan.capacity_row(shape).capacity_bytes,
    }
}
