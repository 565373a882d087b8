//! Steganography: hides bytes in images and extracts them again.
//!
//! The input and output are bytes in memory: no async, no files, no network. Callers run this code
//! on a codec thread (`pool`). Begin reading with [`Codec`]. `docs/FORMAT.md` describes the layout
//! of a payload.
//!
//! # Example
//! ```
//! use stegcluster::api::codec::WantedFormat;
//! use stegcluster::imaging::{cache::Covers, decode::CoverFile, metadata::Metadata};
//! use stegcluster::stego::{Codec, EmbedParams, Passphrase, StegoError, default_cover};
//!
//! let codec = Codec::new(Covers::new(16 << 20));
//! let passphrase = Passphrase::new("correct horse".to_owned())?;
//! let stego = codec.embed(&EmbedParams {
//!     cover: CoverFile::new(default_cover()),
//!     secret: b"Meet at noon.",
//!     name: None,
//!     passphrase: Some(&passphrase),
//!     method: None,
//!     format: WantedFormat::Auto,
//!     bits: None,
//!     seed: b"the id of the record",
//!     metadata: Metadata::Usual,
//!     is_common: true,
//! })?;
//!
//! assert_eq!(codec.extract(&stego.file, Some(&passphrase))?.bytes, b"Meet at noon.");
//! assert_eq!(codec.extract(&stego.file, None), Err(StegoError::NoPayload));
//! # Ok::<(), StegoError>(())
//! ```

mod cache;
pub(crate) mod capacity;
pub(crate) mod embed;
mod enlarge;
mod error;
mod extract;
pub(crate) mod method;
pub(crate) mod payload;
#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;

pub use self::enlarge::{Fit, doublings_between, enlarged, fit};
pub use self::error::StegoError;
pub use self::payload::compress::{Secret, plain_name};
pub use self::payload::keys::Passphrase;
pub use self::payload::mime::sniff_mime;

use self::cache::Prepared;
use self::capacity::{Plan, Room};
use self::method::jpeg::{self, JpegCover, JpegParams};
use self::method::lsb;
use self::payload::compress;
use self::payload::keys::Master;
use crate::api::codec::{CapacityResponse, CoverInfo, MethodCapacity, WantedFormat};
use crate::imaging::cache::Covers;
use crate::imaging::decode::{Appraisal, CoverFile, RowReader, Shape, Source, is_jpeg};
use crate::imaging::jpeg::segments;
use crate::imaging::jpeg_artifacts;
use crate::imaging::metadata::Metadata;
use crate::limits;
use crate::record::{Fingerprint, Method};

/// The parameters of an embed: the secret, the cover, and how to hide one in the other.
#[derive(Debug, Clone, Copy)]
pub struct EmbedParams<'a> {
    pub cover: CoverFile<'a>,
    /// At most [`limits::SECRET_BYTES_MAX`] bytes; may be empty.
    pub secret: &'a [u8],
    /// The name of the secret's file, to be hidden with it.
    pub name: Option<&'a str>,
    /// If given, the secret is encrypted and authenticated. With `spread` and `adaptive` the
    /// passphrase also decides where in the picture the payload is.
    pub passphrase: Option<&'a Passphrase>,
    /// `None` means `jpeg` for a JPEG. For other covers it means `adaptive` with a passphrase and
    /// `lsb` without.
    pub method: Option<Method>,
    pub format: WantedFormat,
    /// Low bits of each colour sample to use: 1 to 4 for `lsb`, 1 for the other methods. `None`
    /// means 1.
    pub bits: Option<u8>,
    /// The record's id. Equal parameters give the same result, byte for byte, on every node. A
    /// different seed gives different encryption keys.
    pub seed: &'a [u8],
    pub metadata: Metadata,
    /// True for a cover that many people have, such as the built-in one. Each encrypted secret then
    /// gets its own salt.
    pub is_common: bool,
}

/// A finished embed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stego {
    /// The stego image. With the method `jpeg` it is a JPEG like the cover, otherwise a PNG of the
    /// cover's depth and channels.
    pub file: Bytes,
    /// The method that was used.
    pub method: Method,
    pub note: Option<Note>,
    /// The cover that was used. `capacity_bytes` is for the method and bits of this embed.
    pub cover_info: CoverInfo,
    /// The cover's fingerprint. `None` if the cover has too little detail to be recognised.
    pub looks: Option<Fingerprint>,
}

/// Advice for the user about a finished embed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// The result is a PNG, because the secret does not fit into the JPEG.
    PngForRoom { available_bytes: u64 },
    /// The result is a PNG, because the coefficients of this JPEG cannot be changed.
    PngForCause { cause: String },
    /// The secret is so large that trained detectors may find it in this JPEG.
    AboveSafe { packed_bytes: u64, safe_bytes: u64 },
    /// Changed pixels stand out, because the cover is or was a JPEG.
    PixelsOfJpeg,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PngForRoom { available_bytes } => write!(
                f,
                "the result is a PNG, because the JPEG holds only {available_bytes} bytes"
            ),
            Self::PngForCause { cause } => {
                write!(f, "the result is a PNG, because the JPEG cannot be changed: {cause}")
            }
            Self::AboveSafe { packed_bytes, safe_bytes } => write!(
                f,
                "trained detectors may notice {packed_bytes} bytes in this JPEG; {safe_bytes} are \
                 safe"
            ),
            Self::PixelsOfJpeg => f.write_str(
                "this PNG was made from a JPEG and reveals that it was changed; hide in the JPEG \
                 itself, or scale the cover to 70 % first",
            ),
        }
    }
}

/// Embeds and extracts secrets. Caches covers between requests.
#[derive(Debug)]
pub struct Codec {
    covers: Covers,
}

impl Codec {
    pub fn new(covers: Covers) -> Self {
        Self { covers }
    }

    /// Hides `params.secret` in `params.cover`. Alpha samples do not change. A cached cover is not
    /// decoded again; the result is the same, byte for byte.
    ///
    /// # Errors
    /// The cover is unreadable or too small, the secret is too large, or method, bits and format do
    /// not fit together. Unless the method is `jpeg`, a cover that is too small is refused before
    /// it is decoded.
    pub fn embed(&self, params: &EmbedParams<'_>) -> Result<Stego, StegoError> {
        let bytes = params.secret.len() as u64;
        if bytes > limits::SECRET_BYTES_MAX {
            return Err(StegoError::SecretTooLarge { bytes, max_bytes: limits::SECRET_BYTES_MAX });
        }
        let (is_jpeg, encrypted) = (is_jpeg(params.cover.bytes), params.passphrase.is_some());
        let method = method_for(is_jpeg, params.method, params.bits, params.format, encrypted)?;
        let plan = Plan::new(Some(method), params.bits, encrypted)?;
        if method != Method::Jpeg {
            return self.embed_in_pixels(params, &plan);
        }
        let note = match self.embed_in_jpeg(params, &plan) {
            // With a passphrase, the secret must stay unseen, and a PNG would reveal it.
            done if encrypted || params.method.is_some() || params.format != WantedFormat::Auto => {
                return done;
            }
            Err(StegoError::CoverTooSmall { available_bytes, .. }) => {
                Note::PngForRoom { available_bytes }
            }
            Err(StegoError::UnsuitableJpeg { cause }) => Note::PngForCause { cause },
            done => return done,
        };
        let plan = Plan::new(None, None, encrypted)?;
        Ok(Stego { note: Some(note), ..self.embed_in_pixels(params, &plan)? })
    }

    fn embed_in_jpeg(&self, params: &EmbedParams<'_>, plan: &Plan) -> Result<Stego, StegoError> {
        let EmbedParams { secret, name, passphrase, seed, is_common, .. } = *params;
        let CoverFile { bytes, sha256 } = params.cover;
        let cover = self.covers.get_or_load(sha256, || JpegCover::open(bytes))?;
        let made = cover.embed(&JpegParams { secret, name, passphrase, seed, is_common })?;
        let file = match params.metadata {
            Metadata::Drop => segments::without_metadata(&made.file),
            Metadata::Usual | Metadata::Keep => made.file,
        };
        let (packed_bytes, safe_bytes) = (made.packed_bytes, cover.safe_bytes());
        let is_unsafe = plan.encrypted && packed_bytes > safe_bytes;
        let shape = cover.shape();
        Ok(Stego {
            file: file.into(),
            method: plan.method,
            note: is_unsafe.then_some(Note::AboveSafe { packed_bytes, safe_bytes }),
            cover_info: cover_info(&shape, plan, &Room::new(&shape, plan)),
            looks: cover.looks(),
        })
    }

    fn embed_in_pixels(&self, params: &EmbedParams<'_>, plan: &Plan) -> Result<Stego, StegoError> {
        let shape = match self.covers.peek::<Prepared>(params.cover.sha256) {
            Some(cover) => cover.picture.shape,
            None => Source::open(params.cover.bytes)?.upright_shape(),
        };
        let room = Room::new(&shape, plan);
        let packed = compress::pack(params.secret, params.name, room.capacity_bytes());
        room.check(packed.bytes.len(), &shape, plan)?;
        let cover =
            self.covers.get_or_load(params.cover.sha256, || Prepared::open(&params.cover))?;
        let file = if plan.is_plain() {
            let rows = embed::plainly(&cover.picture, plan.bits, &packed);
            cover.encode_plain(rows, params.metadata, &self.covers)
        } else {
            let cleared = embed::without_plain_payload(&cover.picture);
            let picture = cleared.as_ref().unwrap_or(&cover.picture);
            let is_fresh = params.is_common && params.passphrase.is_some();
            let mut first_rows = Vec::new();
            if is_fresh {
                let rows = embed::salt_rows(&shape) as usize;
                first_rows.extend_from_slice(&picture.raster[..rows * shape.row_bytes()]);
                embed::freshen_salt(&shape, &mut first_rows, params.seed);
            }
            let salted = if is_fresh { &first_rows } else { &picture.raster };
            let master = Master::new(params.passphrase, &embed::salt(&shape, salted));
            // Compute the costs from the original cover. `without_plain_payload` changes at most
            // one low bit, which makes no difference to them.
            let costs = || cover.costs(&self.covers);
            let mut rows = embed::keyed(picture, costs, plan, &master, params.seed, &packed);
            if is_fresh {
                embed::freshen_salt(&shape, &mut rows, params.seed);
            }
            drop(cleared);
            cover.encode(rows, params.metadata)
        };
        let reveals = plan.encrypted && (is_jpeg(params.cover.bytes) || cover.was_jpeg());
        Ok(Stego {
            file,
            method: plan.method,
            note: reveals.then_some(Note::PixelsOfJpeg),
            cover_info: cover_info(&shape, plan, &room),
            looks: cover.looks,
        })
    }

    /// Finds the secret that [`Self::embed`] hid, whichever method was used. A payload that was
    /// sealed with a passphrase opens only with that passphrase. A payload without a passphrase
    /// opens only if `passphrase` is `None`: a caller who gives one expects that the secret comes
    /// from someone who knows it.
    ///
    /// # Errors
    /// [`StegoError::NoPayload`] if there is no payload, if it is damaged, or if the passphrase is
    /// wrong or missing. [`StegoError::UnsupportedVersion`] if a newer program hid the secret.
    /// Other errors mean that the picture is unreadable or too large. Damage behind the payload may
    /// go unnoticed, because the picture is read only as far as necessary.
    pub fn extract(
        &self,
        picture: &[u8],
        passphrase: Option<&Passphrase>,
    ) -> Result<Secret, StegoError> {
        self.extract_within(picture, passphrase, &mut |_| true)
    }

    /// Like [`Self::extract`], but asks for memory while it decompresses the secret: it calls
    /// `grant` with the number of additional bytes before it allocates them.
    ///
    /// # Errors
    /// Also [`StegoError::NoRoom`] if `grant` returns false.
    pub fn extract_within(
        &self,
        picture: &[u8],
        passphrase: Option<&Passphrase>,
        grant: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Secret, StegoError> {
        if is_jpeg(picture) {
            return jpeg::find(picture, passphrase, grant);
        }
        extract::payload(&mut RowReader::open(picture)?, passphrase, grant)
    }

    /// Returns the properties that decide the cost of an embed into a cached cover, or `None` if
    /// the cache has neither its pixels nor its DCT coefficients. Does not parse the file.
    pub fn appraise_cached(&self, cover: &CoverFile<'_>) -> Option<Appraisal> {
        let pixels = self.covers.peek::<Prepared>(cover.sha256).map(|cover| cover.picture.shape);
        let coefficients = self.covers.peek::<JpegCover>(cover.sha256).map(|cover| cover.shape());
        Some(Appraisal {
            is_held: pixels.is_some(),
            is_read: coefficients.is_some(),
            is_jpeg: is_jpeg(cover.bytes),
            ..Appraisal::new(&pixels.or(coefficients)?, pixels.is_some())
        })
    }
}

/// Returns the default method for hiding in pixels.
pub fn usual_method(encrypted: bool) -> Method {
    if encrypted { Method::Adaptive } else { Method::Lsb }
}

/// Returns the method that an embed uses. Without a passphrase, an embed into a JPEG may still give
/// a PNG: see [`Note`].
///
/// # Errors
/// If the cover or the method does not allow the wanted format.
pub fn method_for(
    cover_is_jpeg: bool,
    method: Option<Method>,
    bits: Option<u8>,
    format: WantedFormat,
    encrypted: bool,
) -> Result<Method, StegoError> {
    // Only pixels have several low bits.
    let needs_pixels = bits.is_some_and(|bits| bits != 1);
    let method = method.unwrap_or(match format {
        WantedFormat::Jpeg => Method::Jpeg,
        WantedFormat::Auto if cover_is_jpeg && !needs_pixels => Method::Jpeg,
        WantedFormat::Auto | WantedFormat::Png => usual_method(encrypted),
    });
    let fits = match format {
        WantedFormat::Auto => true,
        WantedFormat::Png => method != Method::Jpeg,
        WantedFormat::Jpeg => method == Method::Jpeg,
    };
    if !fits {
        return Err(StegoError::OtherFormat { method });
    }
    if method == Method::Jpeg && !cover_is_jpeg {
        return Err(StegoError::CoverNotJpeg);
    }
    Ok(method)
}

/// Returns how much `cover` can carry: with the requested method, and with every other one. Reads
/// only the header, so damage after it is found only by [`Codec::embed`].
///
/// # Errors
/// If the method does not support `bits` or this kind of cover, or the picture's header is not
/// valid.
pub fn capacity(
    cover: &[u8],
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<CapacityResponse, StegoError> {
    let is_jpeg = is_jpeg(cover);
    let method = method_for(is_jpeg, method, bits, WantedFormat::Auto, encrypted)?;
    let plan = Plan::new(Some(method), bits, encrypted)?;
    let shape = Source::open(cover)?.upright_shape();
    let jpeg = is_jpeg.then(|| {
        let plan = Plan { method: Method::Jpeg, bits: lsb::Bits::ONE, encrypted };
        let capacity_bytes = Room::new(&shape, &plan).capacity_bytes();
        MethodCapacity { method: Method::Jpeg, bits: 1, capacity_bytes, safe_bytes: None }
    });
    Ok(CapacityResponse {
        cover: cover_info(&shape, &plan, &Room::new(&shape, &plan)),
        method: plan.method,
        encrypted,
        methods: jpeg.into_iter().chain(capacity::capacities(&shape, encrypted)).collect(),
        was_jpeg: false,
    })
}

/// Like [`capacity()`], but decodes the cover, and also fills in `safe_bytes` (for a JPEG) and
/// `was_jpeg` (for other pictures).
///
/// # Errors
/// See [`capacity()`]. Also if the cover is damaged, or if `method` is `jpeg` and nothing can be
/// hidden in this JPEG.
pub fn safe_capacity(
    cover: &[u8],
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<CapacityResponse, StegoError> {
    let mut answer = capacity(cover, method, bits, encrypted)?;
    if !is_jpeg(cover) {
        answer.was_jpeg = jpeg_artifacts::was_jpeg(&Source::open(cover)?.decode()?);
        return Ok(answer);
    }
    match JpegCover::open(cover) {
        Ok(jpeg) => answer.methods[0].safe_bytes = Some(jpeg.safe_bytes()),
        Err(StegoError::UnsuitableJpeg { .. }) if method != Some(Method::Jpeg) => {
            let usual = method.unwrap_or(usual_method(encrypted));
            answer = capacity(cover, Some(usual), bits, encrypted)?;
            answer.methods.remove(0);
        }
        Err(error) => return Err(error),
    }
    Ok(answer)
}

/// Returns the cover that is used if neither the request nor the node's configuration provides one.
/// `assets/SOURCES.md` names its origin.
pub fn default_cover() -> &'static [u8] {
    include_bytes!("../../assets/astronaut.png")
}

fn cover_info(shape: &Shape, plan: &Plan, room: &Room) -> CoverInfo {
    CoverInfo {
        width: shape.width,
        height: shape.height,
        channels: shape.colours,
        lsb_per_channel: plan.bits.get(),
        capacity_bytes: room.capacity_bytes().min(limits::SECRET_BYTES_MAX),
    }
}
