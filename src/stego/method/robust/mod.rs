//! Embeds a small secret so that it survives scaling and recompression. Begin with
//! [`embed_robust`].
//!
//! The payload is in the low frequencies of the DCT of the whole image, which do not depend on the
//! image's size. `layout` and `ldpc` are the format, `writer` finds the change, and `reader` reads
//! it. `bars` finds the photo in a story or a screenshot. Unlike the other methods, this one is
//! easy to detect.

mod bars;
mod channel;
mod cover;
mod host;
mod layout;
mod ldpc;
mod messenger;
mod plane;
mod reader;
mod spectrum;
#[cfg(test)]
mod tests;
mod writer;

use stegcluster_imaging::decode::{Image, ImageFile, Shape};
use stegcluster_imaging::luma::luma;
use stegcluster_imaging::parallel;
use stegcluster_types::{Background, CoverInfo, Method, OutputFormat, RobustCapacity};

use self::cover::RobustCover;
use self::host::Spread;
use self::messenger::Route;
use self::plane::{Plane, Size};
use self::spectrum::{frame, frame_size};
use self::writer::{Change, Writer};
use crate::error::{Result, StegoError};
use crate::limits::ROBUST_SIDE_PIXELS_MIN;
use crate::method::jpeg;
use crate::payload::compress::{self, PackFlags, PackedSecret, ReserveFn, Secret};
use crate::payload::keys::{MasterKey, Passphrase};
use crate::payload::warning::ExtractWarning;
use crate::warning::{EmbedWarning, warnings};
use crate::{EmbedParams, StegoImage};

/// A stronger change (a PSNR of 28 dB) spoils any image, so the cover is rejected.
const POWER_MAX: f32 = 103.0;
/// Above this [unmasked power](host::Host::unmasked_power), skies and skin begin to look mottled at
/// full size. At 0.5 we saw nothing without the cover beside it, and at 1.5 it was plain.
const VISIBLE_POWER: f32 = 0.75;
/// The written file may exceed the planned [load](Writer::load) by this factor.
const LOAD_TOLERANCE: f32 = 1.05;
/// How often the file is written. Rounding and clipping may take more of the change than planned.
const ATTEMPTS: usize = 5;
/// [`robust_capacity`] keeps this share of each limit, because the passphrase and the secret vary
/// the result.
const CAPACITY_MARGIN: f32 = 0.8;
/// Real encoders need about this many times the planned power in text.
const TEXT_POWER_FACTOR: f32 = 3.0;
/// The number of sizes that [`robust_capacity`] tries for each limit.
const CAPACITY_TRIALS: usize = 5;

/// Embeds a secret of up to [`crate::limits::ROBUST_BYTES_MAX`] bytes so that it survives scaling to
/// 1,080 pixels and two recompressions. It does not survive cropping, and steganalysis can detect
/// it. [`Codec::extract`](crate::Codec::extract) reads it.
///
/// The result is a JPEG of the cover's size, and was read back through a simulated messenger. Text
/// on white or black is also read back through a real scaler and encoder. The result's
/// `method` is `jpeg`. Its `capacity_bytes` follows from the cover's size alone: see
/// [`robust_capacity`]. The result depends on all of `params.seed`.
///
/// # Errors
/// - [`StegoError::RobustNeedsPassphrase`] and [`StegoError::RobustConflict`] for other parameters.
/// - [`StegoError::GuessablePassphrase`] if the passphrase is weak.
/// - [`StegoError::CoverHasRobustSecret`] if the receiver could still find an earlier secret.
///   One that has the same passphrase and fills the cover is replaced.
/// - [`StegoError::RobustTooLarge`] and [`StegoError::RobustTooWeak`] if the secret does not fit.
/// - [`StegoError::Image`] if the cover is unreadable.
pub fn embed_robust(params: &EmbedParams<'_>) -> Result<StegoImage> {
    let passphrase = params.passphrase.ok_or(StegoError::RobustNeedsPassphrase)?;
    if params.method.is_some_and(|method| method != Method::Jpeg)
        || params.bits.is_some_and(|bits| bits != 1)
        || params.format == OutputFormat::Png
    {
        return Err(StegoError::RobustConflict);
    }
    passphrase.check_for_robust()?;
    embed_with_key(params, || MasterKey::for_robust(passphrase))
}

/// Implements [`embed_robust`]. Derives the key only if the secret may fit.
fn embed_with_key(
    params: &EmbedParams<'_>,
    key: impl FnOnce() -> MasterKey + Send,
) -> Result<StegoImage> {
    params.check_secret_size()?;
    let source = params.cover.open()?;
    let Shape { width, height, .. } = source.upright_shape();
    let (packed, available_bytes) = pack(params, &source.shape())?;
    let needed_bytes = packed.bytes.len() as u64;
    let (master, (has_ordinary_secret, cover)) = parallel::join(key, || {
        (jpeg::has_secret(params.cover.bytes, params.passphrase), RobustCover::open(source))
    });
    let cover = cover?;
    // The writer erases a secret that has its own key and fills the image, but no other.
    let erases = reader::read(&cover.host.luma, &master).is_ok();
    let other_keys = params.passphrase.into_iter().flat_map(tried_by_receiver).skip(1);
    let other_keys = other_keys.map(|other| MasterKey::for_robust(&other));
    let own_key = (!erases).then(|| master.clone());
    check_for_secret(&cover.grey()?, own_key.into_iter().chain(other_keys))?;
    let overwrites = has_ordinary_secret || erases;
    let written = write_checked(&cover, &master, params.seed, &packed)?;
    let (file, change) = written.ok_or(StegoError::RobustTooWeak { needed_bytes })?;
    let (file, losses) = cover.finish(file, params.metadata);
    let visible = (change.unmasked_power > VISIBLE_POWER).then_some(EmbedWarning::Visible);
    let stego = StegoImage {
        file: file.into(),
        method: Method::Jpeg,
        warnings: visible.into_iter().chain(warnings(None, overwrites, &losses)).collect(),
        cover_info: CoverInfo {
            width,
            height,
            channels: 1,
            lsb_per_channel: 1,
            capacity_bytes: available_bytes,
        },
        pdq: cover.pdq,
    };
    Ok(stego.with_request_warnings(params))
}

/// Packs the secret for a cover of this `shape`. Also returns the most bytes that the shape allows.
pub(crate) fn pack<'a>(params: &EmbedParams<'a>, shape: &Shape) -> Result<(PackedSecret<'a>, u64)> {
    let bytes_max = packed_bytes_max(shape);
    let available_bytes = bytes_max.unwrap_or(0) as u64;
    let packed = compress::pack(params.secret, params.name, available_bytes);
    let needed_bytes = packed.bytes.len() as u64;
    if bytes_max.is_none() || needed_bytes > available_bytes {
        return Err(StegoError::RobustTooLarge { needed_bytes, available_bytes });
    }
    Ok((packed, available_bytes))
}

fn packed_bytes_max(shape: &Shape) -> Option<usize> {
    writer::packed_bytes_max(frame_size(Size::of(shape)))
}

/// Returns a JPEG whose secret survived the simulated channel, or `None` if there is none. Where
/// much of the change is clipped, it also survived the real ones.
fn write_checked(
    cover: &RobustCover<'_>,
    master: &MasterKey,
    seed: &[u8],
    packed: &PackedSecret<'_>,
) -> Result<Option<(Vec<u8>, Change)>> {
    for spread in [Spread::Textured, Spread::Even] {
        let Some(writer) = Writer::new(&cover.host, master, seed, packed, spread) else { break };
        let is_clipped = cover.host.has_clipped_edges || spread == Spread::Even;
        let routes: &[Route] = if is_clipped { &messenger::ROUTES } else { &[] };
        if let Some(written) = write_with(&writer, cover, routes, master, packed)? {
            return Ok(Some(written));
        }
    }
    Ok(None)
}

/// Strengthens the change of `writer` until it survives the simulated channel and all `routes`.
fn write_with(
    writer: &Writer<'_>,
    cover: &RobustCover<'_>,
    routes: &[Route],
    master: &MasterKey,
    packed: &PackedSecret<'_>,
) -> Result<Option<(Vec<u8>, Change)>> {
    let is_readable = |plane: &Plane| {
        let read = reader::read(plane, master);
        read.is_ok_and(|(bytes, flags)| bytes == *packed.bytes && flags == packed.flags)
    };
    let mut next = writer.search();
    for _ in 0..ATTEMPTS {
        let Some(change) = next.filter(|it| it.power <= POWER_MAX) else { break };
        let file = cover.write(&change.spectrum)?;
        let grey = luma(&ImageFile::open(&file)?.decode()?, None);
        let written = cover.host.reduce(&grey);
        let mut load = writer.load(&written, change.step);
        let mut received = vec![channel::recompress(&written)];
        for route in routes {
            if load > LOAD_TOLERANCE {
                break;
            }
            let plane = cover.host.reduce(&route.send(&grey)?);
            load = load.max(writer.real_load(&plane, change.step));
            received.push(plane);
        }
        // The load proves the margin. Reading proves that nothing else is wrong.
        if load <= LOAD_TOLERANCE && received.iter().all(is_readable) {
            return Ok(Some((file, change)));
        }
        next = writer.strengthen(&change, load, POWER_MAX);
    }
    Ok(None)
}

/// Returns how large a robust secret in this cover may be. It plans several embeds, and so takes
/// about as long as two real ones. For text on white or black it also writes and checks two or
/// more.
pub fn robust_capacity(source: ImageFile<'_>) -> Result<RobustCapacity> {
    let Some(bytes_max) = packed_bytes_max(&source.shape()) else {
        return Ok(RobustCapacity::default());
    };
    let cover = RobustCover::open(source)?;
    if cover.host.has_clipped_edges {
        // A change always shows between the strokes.
        let capacity_bytes = text_capacity(&cover, bytes_max)?;
        return Ok(RobustCapacity { capacity_bytes, invisible_bytes: 0 });
    }
    let mut trial = Trial::new(&cover, bytes_max, Rigour::Plan)?;
    let capacity_bytes = trial.shrink(&cover, |change| change.power / POWER_MAX)?;
    let invisible_bytes = trial.shrink(&cover, |change| change.unmasked_power / VISIBLE_POWER)?;
    Ok(RobustCapacity { capacity_bytes, invisible_bytes })
}

/// Returns the capacity of a cover with clipped edges. Plans estimate it, and real embeds confirm
/// it.
fn text_capacity(cover: &RobustCover<'_>, bytes_max: usize) -> Result<u64> {
    // A short code tolerates less of the noise around text, so it may fail where a long one does
    // not.
    if Trial::new(cover, 0, Rigour::Write)?.change.is_none() {
        return Ok(0);
    }
    let mut plan = Trial::new(cover, bytes_max, Rigour::Plan)?;
    let estimate = plan.shrink(cover, |change| TEXT_POWER_FACTOR * change.power / POWER_MAX)?;
    let mut trial = Trial::new(cover, estimate as usize, Rigour::Write)?;
    trial.shrink(cover, |change| change.power / POWER_MAX)
}

/// How far a [`Trial`] goes.
#[derive(Clone, Copy)]
enum Rigour {
    /// It finds the change.
    Plan,
    /// It also writes the file and checks it, as an embed does.
    Write,
}

/// The change for a secret of one size.
struct Trial {
    bytes: usize,
    rigour: Rigour,
    change: Option<Change>,
}

impl Trial {
    fn new(cover: &RobustCover<'_>, bytes: usize, rigour: Rigour) -> Result<Self> {
        let packed = PackedSecret { bytes: vec![0; bytes].into(), flags: PackFlags::default() };
        let master = MasterKey::well_known();
        let plan = |spread| Writer::new(&cover.host, &master, b"", &packed, spread)?.search();
        let change = match rigour {
            Rigour::Plan => plan(Spread::Textured).or_else(|| plan(Spread::Even)),
            Rigour::Write => write_checked(cover, &master, b"", &packed)?.map(|(_, change)| change),
        };
        Ok(Self { bytes, rigour, change })
    }

    /// Reduces the size until `excess` is well below 1, and returns it. Returns 0 if no size does.
    fn shrink(&mut self, cover: &RobustCover<'_>, excess: impl Fn(&Change) -> f32) -> Result<u64> {
        /// The next size aims this far below the limit.
        const AIM: f32 = 0.9;
        /// The excess that stands for a failed plan.
        const FAILED_EXCESS: f32 = 3.0;
        for remaining in (0..CAPACITY_TRIALS).rev() {
            let excess = self.change.as_ref().map_or(FAILED_EXCESS, &excess) / CAPACITY_MARGIN;
            if excess <= 1.0 {
                return Ok(self.bytes as u64);
            }
            if self.bytes == 0 || remaining == 0 {
                break;
            }
            // The powers grow at least in proportion to the size, and at most with its square.
            let bytes = (self.bytes as f32 * AIM / excess.powf(0.75)) as usize;
            *self = Self::new(cover, bytes, self.rigour)?;
        }
        Ok(0)
    }
}

/// Extracts a robust secret. The image is reduced to its luma before the key needs its memory.
pub(crate) fn extract(
    image: Image,
    passphrase: &Passphrase,
    reserve: ReserveFn<'_>,
) -> Result<Secret> {
    let grey = luma(&image, image.shape.alpha.then_some(Background::White));
    drop(image);
    for (reading, warning) in readings(passphrase) {
        stegcluster_imaging::cancel::checkpoint();
        match search(&grey, &MasterKey::for_robust(reading)) {
            Ok((packed, flags)) => {
                return Ok(Secret { warning, ..compress::unpack(packed, flags, reserve)? });
            }
            Err(StegoError::NoPayload) => {}
            Err(error) => return Err(error),
        }
    }
    Err(StegoError::NoPayload)
}

/// Iterates over the readings of `passphrase` that a robust secret can have. The others come from
/// earlier versions, and are not worth their keys.
fn readings(
    passphrase: &Passphrase,
) -> impl Iterator<Item = (&Passphrase, Option<ExtractWarning>)> {
    let readings = passphrase.readings();
    readings.filter(|(_, warning)| matches!(warning, None | Some(ExtractWarning::KeyChecksum)))
}

/// Iterates over the passphrases that an extraction with `passphrase` tries, beginning with itself.
fn tried_by_receiver(passphrase: &Passphrase) -> impl Iterator<Item = Passphrase> {
    readings(passphrase).map(|(reading, _)| reading.clone()).chain(passphrase.corrections())
}

/// Checks that the passphrase of an ordinary embed opens no robust secret in its cover. `grey`
/// returns the cover's luma, and is called only if there can be one.
///
/// # Errors
/// [`StegoError::CoverHasRobustSecret`].
pub(crate) fn check_cover(
    params: &EmbedParams<'_>,
    shape: &Shape,
    grey: impl FnOnce() -> Result<Image>,
) -> Result<()> {
    if !params.searches_cover() || shape.width.min(shape.height) < ROBUST_SIDE_PIXELS_MIN {
        return Ok(());
    }
    let passphrases = params.passphrase.into_iter().flat_map(tried_by_receiver);
    check_for_secret(&grey()?, passphrases.map(|it| MasterKey::for_robust(&it)))
}

/// Fails if one of the `keys` opens a robust secret in `grey`.
fn check_for_secret(grey: &Image, keys: impl Iterator<Item = MasterKey>) -> Result<()> {
    for key in keys {
        stegcluster_imaging::cancel::checkpoint();
        if search(grey, &key).is_ok() {
            return Err(StegoError::CoverHasRobustSecret);
        }
    }
    Ok(())
}

/// Reads the payload of an 8-bit grey image, or else of a photo between its bars.
fn search(grey: &Image, master: &MasterKey) -> Result<(Vec<u8>, PackFlags)> {
    match reader::read(&frame(grey), master) {
        Err(StegoError::NoPayload) => {}
        result => return result,
    }
    for area in bars::candidates(grey) {
        match reader::read(&frame(&area.crop(grey)), master) {
            Err(StegoError::NoPayload) => {}
            result => return result,
        }
    }
    Err(StegoError::NoPayload)
}

/// The robust part of the `payload` fuzz target: reads a frame that has the pilots and the head of
/// `head`, as an attacker with the key may forge them, and `noise` as the rest of its spectrum.
pub(crate) fn read_forged(size: [u8; 2], head: &[u8; layout::FIELD_BYTES], noise: &[u8]) {
    const STEP: f32 = 64.0;
    let [width, height] = size.map(|side| usize::from(side) + 1);
    let size = Size { width, height };
    let mut noise = noise.iter().cycle();
    let mut spectrum = Plane::from_fn(size, |_, _| noise.next().map_or(0.0, |&it| f32::from(it)));
    let master = MasterKey::well_known();
    let section = layout::Section::head(&master);
    let bits = section.head_bits(&layout::with_checksum(head));
    for (carrier, bit) in section.carriers.iter().zip(bits) {
        if carrier.u < width && carrier.v < height {
            spectrum.values[carrier.v * width + carrier.u] = STEP * carrier.phase(bit);
        }
    }
    let frame = spectrum::Dct::new(size).inverse(&spectrum);
    assert!(reader::read(&frame, &master).is_err(), "a forged body passed authentication");
}
