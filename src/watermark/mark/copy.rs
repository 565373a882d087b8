//! Makes watermarked copies of an image file, and checks them.
//!
//! In a JPEG with a usual tone curve, only the luma changes, in its DCT coefficients. Any other
//! image is decoded and encoded again.

use std::sync::{Mutex, OnceLock, PoisonError};

use ::png::Filter;
use bytes::Bytes;
use itertools::Itertools as _;
use stegcluster_imaging::cache::Cacheable;
use stegcluster_imaging::decode::{
    Image, ImageFile, Orientation, Shape, apply_orientation, to_8_bit,
};
use stegcluster_imaging::format::FileFormat;
use stegcluster_imaging::hidden::clear_hidden_colours;
use stegcluster_imaging::jpeg::{self, Jpeg};
use stegcluster_imaging::limits::COVER_PIXELS_MAX;
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
use stegcluster_imaging::luma::{contrasting_background, flatten, is_stencil, luma, white_level};
use stegcluster_imaging::metadata::{self, ImageMetadata, MetadataPolicy, OutputKind};
use stegcluster_imaging::pdq::hash_image;
use stegcluster_imaging::{ImageError, png};
use stegcluster_types::{Background, CopyFormat, PdqHash, Robustness, RobustnessCheck, Signal};

use crate::mark::check::{
    AMPLE_SCORE, CERTAIN_MARGIN, Checker, Graphic, lowest_score, required, safe_score,
};
use crate::mark::embed::{Embedder, Strength, WatermarkPlan};
use crate::mark::error::WatermarkError;
use crate::mark::strengths::{Candidate, GAIN_MAX, StrengthSearch};
use crate::mark::visibility::VisibilityMeter;
use crate::signal::pattern::SIDE;
use crate::signal::strokes::is_text;
use crate::suspect::decode_own_copy;
use crate::verify::original::Layer;
use crate::verify::thumbnail::Thumbnail;
use crate::vision::plane::{ImageView, Plane};
use crate::warning::{Improvement, WatermarkWarning};

/// In a JPEG with twice the steps of this quality, the smallest change is visible.
const FINE_QUALITY: u8 = 90;
/// The id of a trial copy. It is fixed, so that a tuning does not depend on the first recipient.
const TRIAL_ID: u64 = 0;
/// Lower scores are mostly noise, so their differences mean nothing.
const NOISE_SCORE: f32 = 6.0;
/// The watermark is weak if the image's long side has fewer pixels than this.
const LONG_SIDE_ROBUST: u32 = 512;
/// A lossy copy of a lossy original gets a warning if it is more than this many times as large.
const LOSSY_GROWTH_MAX: u64 = 2;
/// The same limit if the original or the copy is lossless.
const LOSSLESS_GROWTH_MAX: u64 = 5;
/// A stronger watermark is more visible, so its merit must be higher by this much.
const MERIT_MARGIN: f32 = 0.5;

/// The user's choices for the copies of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyOptions {
    /// The file format of the copies.
    pub format: CopyFormat,
    /// If set, transparent pixels are composited over it.
    pub background: Option<Background>,
    /// Which of the original's metadata the copies keep.
    pub metadata: MetadataPolicy,
}

impl Default for CopyOptions {
    fn default() -> Self {
        let metadata = MetadataPolicy::new(OutputKind::MarkedCopy, None);
        Self { format: CopyFormat::default(), background: None, metadata }
    }
}

impl CopyOptions {
    /// Returns true if the copies of a JPEG with a luma component keep its DCT coefficients.
    pub fn keeps_jpeg(&self) -> bool {
        matches!(self.format, CopyFormat::Auto | CopyFormat::Jpeg)
    }

    /// Returns true if the copies of `file` keep its DCT coefficients.
    fn keeps_coefficients(&self, file: &[u8]) -> bool {
        self.keeps_jpeg()
            && jpeg::coefficient_bytes(file).is_some()
            && !metadata::jpeg_has_unusual_curve(file)
    }

    /// Returns the media type of the copies of `source`. Decodes no pixels, so a client can name
    /// the copies before it requests them.
    pub fn media_type(&self, source: &mut ImageFile<'_>) -> &'static str {
        if self.keeps_coefficients(source.bytes()) {
            return "image/jpeg";
        }
        let (metadata, _) = source.metadata().filtered(OutputKind::MarkedCopy, self.metadata);
        match self.lossy_format(source, &metadata) {
            Some(LossyFormat::Jpeg) => "image/jpeg",
            Some(LossyFormat::WebP) => "image/webp",
            None => "image/png",
        }
    }

    /// Returns the format in which a decoded image is encoded again, or `None` for PNG.
    fn lossy_format(
        &self,
        source: &ImageFile<'_>,
        metadata: &ImageMetadata,
    ) -> Option<LossyFormat> {
        match self.format {
            CopyFormat::Jpeg => Some(LossyFormat::Jpeg),
            CopyFormat::WebP => Some(LossyFormat::WebP),
            CopyFormat::Auto if source.is_lossy() => {
                let shape = source.shape();
                // The formats of the web are so compact that a JPEG of twice the size would be
                // coarse.
                let is_compact = matches!(source.format(), FileFormat::WebP | FileFormat::Avif);
                let format =
                    if is_compact || shape.alpha { LossyFormat::WebP } else { LossyFormat::Jpeg };
                check_format(format, &shape, metadata).is_ok().then_some(format)
            }
            CopyFormat::Auto | CopyFormat::Png => None,
        }
    }
}

/// An image prepared for watermarking, so that each copy is cheap to produce.
///
/// It keeps the decoded image in memory. Several threads may make copies of it at once.
pub struct HostImage {
    data: HostData,
    plan: WatermarkPlan,
    /// The strengths that are tried if `weakest` fails its checks.
    stronger: Vec<Candidate>,
    /// The first tuning that is tried.
    weakest: Tuning,
    /// The tuning of all copies. For a photo, the first copy sets it.
    tuning: OnceLock<Tuning>,
    /// Is held while `tuning` is chosen, so that only one thread makes trial copies.
    calibration: Mutex<()>,
    /// The original, for the checks of a graphic. `None` for a photo.
    graphic: Option<Graphic>,
    /// The warnings that apply to all copies.
    warnings: Vec<WatermarkWarning>,
    /// The checks of the first copy that reached [`AMPLE_SCORE`].
    ample_checks: OnceLock<Vec<RobustnessCheck>>,
    file_bytes: u64,
    is_lossy: bool,
    /// Width of the upright image in pixels.
    pub width: u32,
    /// Height of the upright image in pixels.
    pub height: u32,
    /// The perceptual hash, or `None` if the image has too little detail.
    pub pdq: Option<PdqHash>,
    /// A trace needs it to verify that a suspect shows this image.
    pub thumbnail: Thumbnail,
}

enum HostData {
    /// A JPEG whose metadata is already filtered.
    Jpeg(Box<Jpeg>),
    Raster(Raster),
}

impl HostData {
    /// Returns the strengths to try, the faintest first. `luma` is the image as it is stored.
    fn candidates(
        &self,
        embedder: &Embedder,
        plan: &WatermarkPlan,
        luma: ImageView,
    ) -> Vec<Candidate> {
        let (jpeg, level_size, is_reencoded) = match self {
            Self::Jpeg(jpeg) => (Some(&**jpeg), 1.0, false),
            Self::Raster(raster) => (None, raster.metadata.level_size(), raster.format.is_some()),
        };
        let meter = VisibilityMeter::new(luma, jpeg.map(|jpeg| jpeg.luma().steps), level_size);
        let signal = embedder.signal(plan, Strength::default(), TRIAL_ID);
        StrengthSearch::new(plan, signal, meter, jpeg).candidates(is_reencoded)
    }
}

/// A decoded, upright image, and how to encode its copies.
struct Raster {
    image: Image,
    /// See [`white_level`].
    white: u16,
    metadata: ImageMetadata,
    /// `None` for a PNG.
    format: Option<LossyFormat>,
}

/// A strength of the watermark, and the lossy encoder that suits it, if the copies need one.
#[derive(Clone, Copy, Default, PartialEq)]
struct Tuning {
    strength: Strength,
    encoder: Option<LossyEncoder>,
    is_visible: bool,
}

/// An encoded copy and the results of its checks.
struct CheckedFile {
    file: Bytes,
    checks: Vec<RobustnessCheck>,
}

/// The result of checking a trial copy.
struct Trial {
    tuning: Tuning,
    /// It is 0 if all checks reach [`AMPLE_SCORE`], and lower by what they lack.
    merit: f32,
    safe_score: f32,
}

impl Trial {
    fn new(tuning: Tuning, checks: &[RobustnessCheck]) -> Self {
        let scores = checks.iter().map(|check| check.score.clamp(NOISE_SCORE, AMPLE_SCORE));
        Self {
            tuning,
            merit: scores.map(|score| score - AMPLE_SCORE).sum(),
            safe_score: safe_score(checks),
        }
    }

    fn is_ample(&self) -> bool {
        self.safe_score >= AMPLE_SCORE
    }
}

/// A watermarked copy whose watermark is readable.
#[derive(Debug, Clone, PartialEq)]
pub struct MarkedCopy {
    /// A JPEG, PNG or WebP file.
    pub file: Bytes,
    /// Weak if a check other than that in black and white failed, or if the image's long side has
    /// fewer than 512 pixels.
    pub robustness: Robustness,
    /// The results of simulated attacks. The first one is for the unchanged copy. Once a copy has
    /// passed with a wide margin, later copies of the same [`HostImage`] repeat its results.
    pub checks: Vec<RobustnessCheck>,
    /// What the user should know about this copy.
    pub warnings: Vec<WatermarkWarning>,
}

impl HostImage {
    /// Decodes an image file, filters its metadata, and prepares the watermark.
    ///
    /// # Errors
    /// The image cannot be decoded, is too small, or does not suit the requested format.
    pub fn open(
        file: &[u8],
        options: CopyOptions,
        embedder: &Embedder,
    ) -> Result<Self, WatermarkError> {
        Self::from_file(ImageFile::open(file)?, options, embedder)
    }

    /// Like [`Self::open`], for a file whose header was read already.
    pub fn from_file(
        source: ImageFile<'_>,
        options: CopyOptions,
        embedder: &Embedder,
    ) -> Result<Self, WatermarkError> {
        let file = source.bytes();
        let is_lossy = source.is_lossy();
        let mut warnings = Vec::new();
        let (data, stored_luma, orientation) = if options.keeps_coefficients(file) {
            let jpeg = open_jpeg(file, options.metadata, &mut warnings)?;
            let luma = jpeg.luma_image().map_err(ImageError::from)?;
            (HostData::Jpeg(Box::new(jpeg)), luma, source.orientation())
        } else {
            let raster = open_raster(source, options, &mut warnings)?;
            let luma = luma(&raster.image, contrasting_background(&raster.image));
            (HostData::Raster(raster), luma, Orientation::NoTransforms)
        };
        let plan = embedder.prepare(&ImageView::from_grey(&stored_luma), orientation)?;
        let mut stronger = data.candidates(embedder, &plan, ImageView::from_grey(&stored_luma));
        let weakest = stronger.remove(0);
        let upright = apply_orientation(stored_luma, orientation);
        let mut thumbnail = Thumbnail::new(&ImageView::from_grey(&upright));
        let mut graphic = plan.is_graphic().then(|| Graphic {
            layers: vec![(None, Layer::new(&upright))],
            is_page: is_page(&upright),
        });
        if let HostData::Raster(Raster { image, .. }) = &data
            && let Some(background) = contrasting_background(image)
        {
            let other = luma(image, Some(background.opposite()));
            thumbnail.add_layer(&ImageView::from_grey(&other));
            if let Some(Graphic { layers, is_page }) = &mut graphic {
                layers[0].0 = Some(background);
                layers.push((Some(background.opposite()), Layer::new(&other)));
                *is_page = false;
            }
        }
        let mut host = Self {
            data,
            plan,
            stronger,
            weakest: Tuning::default(),
            tuning: OnceLock::new(),
            calibration: Mutex::new(()),
            graphic,
            warnings,
            ample_checks: OnceLock::new(),
            file_bytes: file.len() as u64,
            is_lossy,
            width: upright.shape.width,
            height: upright.shape.height,
            pdq: hash_image(&upright).hash(),
            thumbnail,
        };
        drop(upright);
        host.weakest = host.tune(embedder, &weakest)?;
        if host.plan.is_graphic() {
            host.tuning = host.calibrate(embedder)?.into();
        } else if host.stronger.is_empty() {
            host.tuning = host.weakest.into();
        }
        Ok(host)
    }

    /// Returns what the watermark of the copies consists of. A trace needs to know that.
    pub fn signal(&self) -> Signal {
        if self.plan.is_graphic() { Signal::Strokes } else { Signal::TwoBands }
    }

    /// Returns a copy that is watermarked with `id`. `embedder` must be the one passed to
    /// [`Self::open`]. The file depends only on the original, the options, the key and `id`.
    ///
    /// Give each copy its own random id. Consecutive ids have similar code words.
    ///
    /// # Errors
    /// [`WatermarkError::Unreadable`] if the watermark cannot be read from the encoded copy, and
    /// [`WatermarkError::Image`] if the copy cannot be encoded.
    pub fn embed(&self, embedder: &Embedder, id: u64) -> Result<MarkedCopy, WatermarkError> {
        let CheckedFile { file, checks } = match (self.tuning.get(), self.ample_checks.get()) {
            (Some(&tuning), Some(checks)) => {
                CheckedFile { file: self.encode(embedder, tuning, id)?, checks: checks.clone() }
            }
            (Some(&tuning), None) => self.encode_and_check(embedder, tuning, id)?,
            (None, _) => self.embed_and_calibrate(embedder, id)?,
        };
        if !checks[0].detected {
            return Err(WatermarkError::Unreadable { improvement: self.improvement(&checks) });
        }
        if lowest_score(&checks) >= AMPLE_SCORE {
            self.ample_checks.get_or_init(|| checks.clone());
        }
        let Self { width, height, .. } = *self;
        let weakness = if width.max(height) < LONG_SIDE_ROBUST {
            Some(WatermarkWarning::Small { width, height })
        } else {
            let failed = required(&checks).find(|check| !check.detected);
            failed.map(|&RobustnessCheck { attack, background, .. }| WatermarkWarning::Weak {
                attack,
                background,
                improvement: self.improvement(&checks),
            })
        };
        let robustness = if weakness.is_none() { Robustness::Strong } else { Robustness::Weak };
        let is_visible = self.tuning.get().is_some_and(|tuning| tuning.is_visible);
        let visibility = is_visible.then_some(WatermarkWarning::Visible);
        let warnings = weakness.into_iter().chain(visibility).chain(self.warnings.clone());
        let warnings = warnings.chain(self.growth(&file));
        Ok(MarkedCopy { robustness, warnings: warnings.collect(), checks, file })
    }

    /// Makes the first copy of a photo. Most such copies pass by the [`CERTAIN_MARGIN`], so that a
    /// trial copy would give the same tuning and only double the time.
    fn embed_and_calibrate(&self, embedder: &Embedder, id: u64) -> Result<CheckedFile, ImageError> {
        let first_copy = self.encode_and_check(embedder, self.weakest, id)?;
        // The copies of a transparent image may differ in which backgrounds are checked.
        let is_opaque = first_copy.checks[0].background.is_none();
        let certain_score = safe_score(&first_copy.checks) - CERTAIN_MARGIN;
        let is_certain =
            is_opaque && self.stronger.iter().all(|it| certain_score >= it.tried_below);
        // A cancelled job poisons the lock, but leaves nothing half done.
        let calibrating = self.calibration.lock().unwrap_or_else(PoisonError::into_inner);
        let tuning = match self.tuning.get() {
            Some(&tuning) => tuning,
            None if is_certain => self.weakest,
            None => self.calibrate(embedder)?,
        };
        self.tuning.get_or_init(|| tuning);
        drop(calibrating);
        if tuning == self.weakest {
            Ok(first_copy)
        } else {
            self.encode_and_check(embedder, tuning, id)
        }
    }

    /// Chooses the quality of the lossy encoder for `candidate`, so that the copy of a lossy
    /// original is at most twice as large.
    fn tune(&self, embedder: &Embedder, candidate: &Candidate) -> Result<Tuning, ImageError> {
        let strength = candidate.strength;
        let tuning = |encoder| Tuning { strength, encoder, is_visible: candidate.is_visible() };
        let HostData::Raster(Raster { image, white, metadata, format: Some(format) }) = &self.data
        else {
            return Ok(tuning(None));
        };
        if !self.is_lossy {
            return Ok(tuning(Some(format.finest())));
        }
        let marked = embedder.signal(&self.plan, strength, TRIAL_ID).apply(image, *white);
        // Leave a margin, because the size is estimated and differs between copies.
        let bytes_max = self.file_bytes * LOSSY_GROWTH_MAX * 93 / 100;
        let bytes_max = bytes_max.saturating_sub(metadata.bytes() as u64);
        Ok(tuning(Some(format.fit(&marked, bytes_max)?)))
    }

    /// Selects the lowest strength whose trial copy passes the checks.
    fn calibrate(&self, embedder: &Embedder) -> Result<Tuning, ImageError> {
        let mut best = self.check_trial_copy(embedder, self.weakest)?;
        for candidate in &self.stronger {
            if best.safe_score >= candidate.tried_below {
                continue;
            }
            let trial = self.check_trial_copy(embedder, self.tune(embedder, candidate)?)?;
            if trial.is_ample() || trial.merit > best.merit + MERIT_MARGIN {
                best = trial;
            }
        }
        Ok(best.tuning)
    }

    fn check_trial_copy(&self, embedder: &Embedder, tuning: Tuning) -> Result<Trial, ImageError> {
        let checker = Checker { embedder, graphic: self.graphic.as_ref(), is_trial: true };
        let checks = match &self.data {
            // A PNG would give the same pixels again.
            HostData::Raster(Raster { image, white, format: None, .. }) => {
                let mut signal = embedder.signal(&self.plan, tuning.strength, TRIAL_ID);
                checker.check(&signal.apply(image, *white), TRIAL_ID)
            }
            _ => check_file(checker, &self.encode(embedder, tuning, TRIAL_ID)?, TRIAL_ID)?,
        };
        Ok(Trial::new(tuning, &checks))
    }

    fn encode_and_check(
        &self,
        embedder: &Embedder,
        tuning: Tuning,
        id: u64,
    ) -> Result<CheckedFile, ImageError> {
        let file = self.encode(embedder, tuning, id)?;
        let checker = Checker { embedder, graphic: self.graphic.as_ref(), is_trial: false };
        Ok(CheckedFile { checks: check_file(checker, &file, id)?, file })
    }

    fn encode(&self, embedder: &Embedder, tuning: Tuning, id: u64) -> Result<Bytes, ImageError> {
        stegcluster_imaging::cancel::checkpoint();
        let mut signal = embedder.signal(&self.plan, tuning.strength, id);
        match &self.data {
            HostData::Jpeg(jpeg) => Ok(jpeg.with_changes(|y, row| signal.row(y, row))?.into()),
            HostData::Raster(Raster { image, white, metadata, .. }) => {
                let marked = signal.apply(image, *white);
                if let Some(encoder) = tuning.encoder {
                    return Ok(encoder.encode(&marked, metadata)?.into());
                }
                let chunks = metadata.chunks();
                if self.plan.is_graphic() {
                    Ok(png::encode_graphic(&marked, chunks))
                } else {
                    Ok(png::encode_with(&marked, Filter::Adaptive, chunks))
                }
            }
        }
    }

    fn improvement(&self, checks: &[RobustnessCheck]) -> Improvement {
        let is_long = self.width.max(self.height) > 3 * self.width.min(self.height);
        let Tuning { strength, encoder, .. } = self.weakest;
        let is_coarse = encoder.is_some() || strength.boost > GAIN_MAX / 2.0;
        match checks[0].background {
            Some(background) => Improvement::Background(background),
            None if is_long && checks[0].detected => Improvement::Split,
            None if is_coarse => Improvement::Lossless,
            None if self.graphic.as_ref().is_some_and(|it| it.is_page) => Improvement::MoreText,
            None => Improvement::OtherImage,
        }
    }

    fn growth(&self, copy: &[u8]) -> Option<WatermarkWarning> {
        let original_bytes = self.file_bytes;
        let copy_bytes = copy.len() as u64;
        let is_png = matches!(self.data, HostData::Raster(Raster { format: None, .. }));
        let stays_lossy = self.is_lossy && !is_png;
        let factor_max = if stays_lossy { LOSSY_GROWTH_MAX } else { LOSSLESS_GROWTH_MAX };
        let warning = WatermarkWarning::Growth { original_bytes, copy_bytes, is_png };
        (copy_bytes > factor_max * original_bytes).then_some(warning)
    }
}

impl Cacheable for HostImage {
    fn bytes(&self) -> usize {
        let data_bytes = match &self.data {
            HostData::Jpeg(jpeg) => jpeg.memory_bytes(),
            HostData::Raster(raster) => raster.image.raster.capacity() + raster.metadata.bytes(),
        };
        let layers = self.graphic.iter().flat_map(|graphic| &graphic.layers);
        data_bytes + self.plan.bytes() + layers.map(|(_, layer)| layer.bytes()).sum::<usize>()
    }
}

/// Returns true if a graphic shows dark text or lines on light paper.
fn is_page(luma: &Image) -> bool {
    let factor = ((luma.shape.pixels() as f64).sqrt() / SIDE).max(1.0);
    is_text(&Plane::from_image(&ImageView::from_grey(luma), factor))
}

fn open_jpeg(
    file: &[u8],
    policy: MetadataPolicy,
    warnings: &mut Vec<WatermarkWarning>,
) -> Result<Jpeg, ImageError> {
    let (filtered, losses) = metadata::filter_jpeg(file, OutputKind::MarkedCopy, policy);
    let jpeg = Jpeg::read(&filtered, COVER_PIXELS_MAX)?;
    if jpeg.has_stray_data() {
        warnings.push(WatermarkWarning::Loss(Loss::StrayData));
    }
    warnings.extend(losses.into_iter().map(WatermarkWarning::Loss));
    Ok(jpeg.with_finer_luma(FINE_QUALITY)?)
}

fn open_raster(
    mut source: ImageFile<'_>,
    options: CopyOptions,
    warnings: &mut Vec<WatermarkWarning>,
) -> Result<Raster, WatermarkError> {
    if source.losses().contains(&Loss::Frames) {
        return Err(WatermarkError::SeveralFrames);
    }
    let (mut metadata, losses) =
        source.metadata().filtered(OutputKind::MarkedCopy, options.metadata);
    let losses = source.conversion_losses().into_iter().chain(losses);
    warnings.extend(losses.unique().map(WatermarkWarning::Loss));
    let format = options.lossy_format(&source, &metadata);
    let mut image = source.decode_upright()?;
    if let Some(curves) = metadata.take_tone_curves() {
        curves.convert(&mut image);
        warnings.push(WatermarkWarning::Loss(Loss::ToneCurve));
    }
    // A background does not replace this: it would leave a faint image in the low bits.
    clear_hidden_colours(&mut image);
    let is_transparent = options.background.is_none() && contrasting_background(&image).is_some();
    if is_transparent && format == Some(LossyFormat::Jpeg) {
        return Err(WatermarkError::TransparentJpeg);
    }
    if let Some(format) = format {
        check_format(format, &image.shape, &metadata)?;
    }
    if is_transparent && is_stencil(&image) {
        warnings.push(WatermarkWarning::UnmarkedAlpha);
    }
    if options.background.is_some() || (format.is_some() && !is_transparent) {
        image = flatten(image, options.background.unwrap_or(Background::White));
    }
    if format.is_some() && image.shape.sample_bytes == 2 {
        let shape = Shape { sample_bytes: 1, ..image.shape };
        image = Image { shape, raster: to_8_bit(&image).into_owned() };
    }
    Ok(Raster { white: white_level(&image), image, metadata, format })
}

/// Decodes a copy as a trace would, and checks it.
fn check_file(
    checker: Checker<'_>,
    file: &[u8],
    id: u64,
) -> Result<Vec<RobustnessCheck>, ImageError> {
    stegcluster_imaging::cancel::checkpoint();
    let image = decode_own_copy(file)?;
    Ok(checker.check(&image, id))
}

/// Checks that `format` can store the image with its colours.
fn check_format(
    format: LossyFormat,
    shape: &Shape,
    metadata: &ImageMetadata,
) -> Result<(), ImageError> {
    let loses_profile = format == LossyFormat::WebP && shape.colours == 1 && metadata.has_profile();
    let cause = if shape.width.max(shape.height) > format.side_max() {
        format!("it is larger than {} pixels on one side", format.side_max())
    } else if loses_profile || metadata.needs_png_for_colour() {
        "its colours would change".to_owned()
    } else {
        return Ok(());
    };
    Err(ImageError::Encoding { format: format.to_string(), cause })
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::PHOTO;

    use super::*;
    use crate::signal::key::Key;

    #[test]
    fn lossy_copy_has_the_tuning_of_the_trial_whichever_copy_comes_first() {
        let image = ImageFile::open(PHOTO).unwrap().decode().unwrap();
        let embedder = Embedder::new(&Key::new([7; 32]));
        let (first_id, second_id) = (0x9e37_79b9_7f4a_7c15, 0x2545_f491_4f6c_dd1d);
        for (quality, needs_boost) in [(95, false), (15, true)] {
            let encoder = LossyEncoder { format: LossyFormat::WebP, quality };
            let file = encoder.encode(&image, &ImageMetadata::default()).unwrap();
            let open = || HostImage::open(&file, CopyOptions::default(), &embedder).unwrap();
            let host = open();
            let tuning = host.calibrate(&embedder).unwrap();
            assert_eq!(tuning != host.weakest, needs_boost, "quality {quality}");
            let expected = host.encode(&embedder, tuning, second_id).unwrap();
            assert!(open().embed(&embedder, second_id).unwrap().file == expected);
            host.embed(&embedder, first_id).unwrap();
            assert!(host.embed(&embedder, second_id).unwrap().file == expected);
        }
    }
}
