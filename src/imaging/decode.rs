//! Decodes an image into samples. Begin with `ImageFile`. Size limits are checked on the header,
//! before decoding.
//!
//! Decoding preserves grey and RGB samples, and their colour profile. It expands palettes to RGB,
//! and depths to 8 or 16 bits. It converts CMYK and HDR colours to sRGB.
//!
//! PNG and JPEG, unless it is CMYK, are decoded in this process. The rest goes to [`subprocess`],
//! except in [`ImageFile::open_trusted`]. With a [`ProbedFile`], steps share one header.

use std::io::Cursor;

use bytes::Bytes;
pub use image::metadata::Orientation;
use itertools::Itertools as _;

use super::codecs::{self, Header, Metadata};
use super::format::{FileFormat, sniff};
use super::jpeg::{self, Jpeg, segments};
use super::loss::Loss;
use super::metadata::{
    ImageMetadata, container_losses, jpeg_has_unusual_curve, png_metadata_bytes, reading_bytes,
};
use super::raster::swaps_axes;
pub use super::raster::{Image, Shape, apply_orientation, to_8_bit};
use stegcluster_types::Digest;

use super::ImageError;
#[cfg(feature = "subprocess")]
use super::subprocess;
use crate::{cancel, limits, pixel_digest};

/// A cover file and its digest.
#[derive(Debug, Clone, Copy)]
pub struct CoverFile<'a> {
    /// A whole image file.
    pub bytes: &'a [u8],
    /// SHA-256 of `bytes`. This is not checked: a wrong digest may select another cover from the
    /// cache.
    pub sha256: Digest,
    /// The header of `bytes`, if it was read already.
    header: Option<&'a Header>,
}

impl<'a> CoverFile<'a> {
    /// Wraps `bytes` and computes their SHA-256.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::with_digest(bytes, Digest::sha256(bytes))
    }

    /// Wraps `bytes`, whose SHA-256 the caller knows.
    pub fn with_digest(bytes: &'a [u8], sha256: Digest) -> Self {
        Self { bytes, sha256, header: None }
    }

    /// Like [`ImageFile::open`], but reuses the header of a cover from [`ProbedFile::as_cover`].
    pub fn open(&self) -> Result<ImageFile<'a>, ImageError> {
        ImageFile::reopen(self.bytes, self.header)
    }
}

/// Returns true if the file starts with the JPEG signature.
pub fn is_jpeg(file: &[u8]) -> bool {
    file.starts_with(b"\xff\xd8\xff")
}

/// Image properties for estimating the memory of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageInfo {
    /// Width in pixels, before the orientation is applied.
    pub width: u32,
    /// Height in pixels, before the orientation is applied.
    pub height: u32,
    /// `width * height`.
    pub pixels: u64,
    /// Size of the decoded samples.
    pub raster_bytes: u64,
    /// Peak memory for decoding the image upright, including the result but not the file.
    pub decoding_bytes: u64,
    /// Peak memory for reading the metadata, apart from copies of the file.
    pub metadata_bytes: u64,
    /// Memory for the DCT coefficients. `None` unless the file is a JPEG with a luma component.
    pub coefficient_bytes: Option<u64>,
    /// Size of the file. 0 if the properties come from the cover cache.
    pub file_bytes: u64,
    /// True if the file is a JPEG.
    pub is_jpeg: bool,
    /// True if the file's compression has discarded detail.
    pub is_lossy: bool,
    /// True if the image has an alpha channel.
    pub has_alpha: bool,
    /// True for a JPEG in linear light, for example. A watermark needs its pixels.
    pub has_unusual_curve: bool,
    /// True if the cover cache holds the coefficients of this JPEG, or of one made from this image.
    pub dct_cached: bool,
}

impl ImageInfo {
    /// Describes a lossless image that is not cached. `is_streaming` is true if its decoder
    /// needs no second copy of the samples.
    pub fn new(shape: &Shape, is_streaming: bool) -> Self {
        let raster_bytes = shape.pixels() * shape.pixel_bytes() as u64;
        Self {
            width: shape.width,
            height: shape.height,
            pixels: shape.pixels(),
            raster_bytes,
            decoding_bytes: raster_bytes * if is_streaming { 1 } else { 3 },
            metadata_bytes: 0,
            coefficient_bytes: None,
            file_bytes: 0,
            is_jpeg: false,
            is_lossy: false,
            has_alpha: shape.alpha,
            has_unusual_curve: false,
            dct_cached: false,
        }
    }
}

/// Parses the header of `image`, without decoding any pixels. May wait for a child process.
pub fn probe(image: &[u8]) -> Result<ImageInfo, ImageError> {
    Ok(ImageFile::open(image)?.info())
}

/// Returns the memory limit of the child process that [`probe`] waits for, or `None` if it needs
/// none.
#[cfg(feature = "subprocess")]
pub fn probe_bytes(image: &[u8]) -> Option<u64> {
    let format = sniff(image).ok()?;
    if !subprocess::is_enabled() {
        return None;
    }
    let is_in_process = matches!(format, FileFormat::Png | FileFormat::Jpeg);
    (!is_in_process).then(|| subprocess::header_memory_bytes(image))
}

/// An image file and its header. It can be opened many times, on any thread, without another child
/// process. Only a PNG's header is parsed again, because that is a part of decoding it.
#[derive(Debug)]
pub struct ProbedFile {
    bytes: Bytes,
    info: ImageInfo,
    /// `None` for a PNG, and after [`Self::forget_header`].
    header: Option<Header>,
}

impl ProbedFile {
    /// Like [`probe`], but keeps the header.
    pub fn new(bytes: Bytes) -> Result<Self, ImageError> {
        let source = ImageFile::open(&bytes)?;
        let info = source.info();
        let header = (source.format != FileFormat::Png).then_some(source.header);
        Ok(Self { bytes: bytes.clone(), info, header })
    }

    /// Returns the whole file.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns what [`probe`] returns.
    pub fn info(&self) -> &ImageInfo {
        &self.info
    }

    /// Returns the memory of the header's metadata, which may be larger than a compressed file.
    pub fn header_bytes(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.metadata.bytes())
    }

    /// Frees the header. [`Self::open`] then reads it again.
    pub fn forget_header(&mut self) {
        self.header = None;
    }

    /// Returns this file as a cover whose digest is `sha256`.
    pub fn as_cover(&self, sha256: Digest) -> CoverFile<'_> {
        CoverFile { bytes: &self.bytes, sha256, header: self.header.as_ref() }
    }

    /// Like [`ImageFile::open`], but reuses the header.
    pub fn open(&self) -> Result<ImageFile<'_>, ImageError> {
        ImageFile::reopen(&self.bytes, self.header.as_ref())
    }

    /// Decodes the upright image, for a caller that looks at it before it passes the file on.
    pub fn decode_upright(&self) -> Result<DecodedFile<'_>, ImageError> {
        Ok(DecodedFile { file: self, upright: self.open()?.decode_upright()? })
    }
}

/// A [`ProbedFile`] and its upright image.
pub struct DecodedFile<'a> {
    file: &'a ProbedFile,
    upright: Image,
}

impl<'a> DecodedFile<'a> {
    /// Returns the upright image.
    pub fn image(&self) -> &Image {
        &self.upright
    }

    /// Opens the file so that [`ImageFile::decode_upright`] returns the image without decoding.
    pub fn open(self) -> Result<ImageFile<'a>, ImageError> {
        Ok(ImageFile { upright: Some(self.upright), ..self.file.open()? })
    }
}

/// An undecoded image file whose header is valid and within the size limits.
pub struct ImageFile<'a> {
    file: &'a [u8],
    format: FileFormat,
    header: Header,
    decoder: Decoder<'a>,
    /// The result of [`Self::decode_upright`], if it is known already.
    upright: Option<Image>,
}

enum Decoder<'a> {
    /// Uses the `png` crate directly instead of `image`: 16-bit samples need no byte swapping, and
    /// text and colour profiles are not inflated.
    Png(Box<png::Reader<Cursor<&'a [u8]>>>),
    InProcess,
    #[cfg(feature = "subprocess")]
    Subprocess,
}

#[cfg(not(feature = "subprocess"))]
impl Decoder<'_> {
    fn for_untrusted(_: FileFormat) -> Self {
        Self::InProcess
    }

    fn for_samples(self, _: &Header) -> Self {
        self
    }
}

#[cfg(feature = "subprocess")]
impl Decoder<'_> {
    /// Returns the decoder for a file from an untrusted source, unless it is a PNG.
    fn for_untrusted(format: FileFormat) -> Self {
        if format == FileFormat::Jpeg || !subprocess::is_enabled() {
            Self::InProcess
        } else {
            Self::Subprocess
        }
    }

    /// Moves a CMYK JPEG to a child process, because a library parses its colour profile.
    fn for_samples(self, header: &Header) -> Self {
        let is_cmyk = header.losses.contains(&Loss::Cmyk);
        if is_cmyk && subprocess::is_enabled() { Self::Subprocess } else { self }
    }
}

impl<'a> ImageFile<'a> {
    /// Parses the header, without allocating the raster. May wait for a child process.
    ///
    /// # Errors
    /// If the format is unsupported, the header is invalid, or the image exceeds the limits.
    pub fn open(file: &'a [u8]) -> Result<Self, ImageError> {
        let format = sniff(file)?;
        Self::open_with(file, format, Decoder::for_untrusted(format))
    }

    /// Like [`Self::open`], but never starts a child process for a WebP. Use it only for a file
    /// that this process has encoded.
    pub fn open_trusted(file: &'a [u8]) -> Result<Self, ImageError> {
        match sniff(file)? {
            FileFormat::WebP => Self::open_with(file, FileFormat::WebP, Decoder::InProcess),
            _ => Self::open(file),
        }
    }

    /// Like [`Self::open`], but takes the `header` of an earlier call, if there is one.
    fn reopen(file: &'a [u8], header: Option<&Header>) -> Result<Self, ImageError> {
        let Some(header) = header.cloned() else { return Self::open(file) };
        let format = sniff(file)?;
        let decoder = Decoder::for_untrusted(format).for_samples(&header);
        Ok(Self { file, format, header, decoder, upright: None })
    }

    /// Reads and checks the header. A PNG gets its own decoder in place of `decoder`.
    fn open_with(
        file: &'a [u8],
        format: FileFormat,
        decoder: Decoder<'a>,
    ) -> Result<Self, ImageError> {
        if format == FileFormat::Jpeg {
            segments::check_limits(file).map_err(|cause| not_an_image(&cause))?;
        }
        let (header, decoder) = match format {
            FileFormat::Png => Self::open_png(file)?,
            #[cfg(feature = "subprocess")]
            _ if matches!(decoder, Decoder::Subprocess) => {
                (subprocess::read_header(format, file)?, decoder)
            }
            _ => (codecs::read_header(format, file)?, decoder),
        };
        header.shape.raster_bytes()?;
        if header.working_bytes > limits::DECODE_BYTES_MAX {
            return Err(too_large());
        }
        Ok(Self { file, format, decoder: decoder.for_samples(&header), header, upright: None })
    }

    fn open_png(bytes: &'a [u8]) -> Result<(Header, Decoder<'a>), ImageError> {
        let budget = usize::try_from(limits::DECODE_BYTES_MAX).unwrap_or(usize::MAX);
        let limits = png::Limits { bytes: budget };
        let mut decoder = png::Decoder::new_with_limits(Cursor::new(bytes), limits);
        decoder.set_ignore_text_chunk(true);
        decoder.set_ignore_iccp_chunk(true);
        decoder.set_transformations(png::Transformations::EXPAND);
        let info = decoder.read_header_info().map_err(from_png)?;
        let worst_case = Shape {
            width: info.width,
            height: info.height,
            colours: 3,
            alpha: true,
            sample_bytes: 2,
        };
        worst_case.raster_bytes()?;
        let reader = decoder.read_info().map_err(from_png)?;
        let (color, depth) = reader.output_color_type();
        let (colours, alpha) = match color {
            png::ColorType::Grayscale => (1, false),
            png::ColorType::GrayscaleAlpha => (1, true),
            png::ColorType::Rgb => (3, false),
            png::ColorType::Rgba => (3, true),
            png::ColorType::Indexed => return Err(not_an_image("its palette is missing")),
        };
        let sample_bytes = if depth == png::BitDepth::Sixteen { 2 } else { 1 };
        let shape = Shape { colours, alpha, sample_bytes, ..worst_case };
        // The inflater keeps several rows. The crate and our reader both copy metadata.
        let working_bytes = 12 * shape.row_bytes() as u64 + 3 * png_metadata_bytes(bytes);
        let mut header = Header::new(shape, working_bytes);
        let info = reader.info();
        header.orient_by_exif(info.exif_metadata.as_deref());
        // Without a frame control chunk, the image that we decode is not part of the animation.
        let extra = u32::from(info.frame_control.is_none());
        let frames = info.animation_control.map_or(1, |all| all.num_frames.saturating_add(extra));
        header.note(Loss::Frames, frames > 1);
        Ok((header, Decoder::Png(Box::new(reader))))
    }

    /// Returns what [`probe`] returns.
    pub fn info(&self) -> ImageInfo {
        ImageInfo {
            decoding_bytes: self.decoding_bytes(),
            metadata_bytes: reading_bytes(self.file, self.header.metadata.xmp.as_deref()),
            coefficient_bytes: jpeg::coefficient_bytes(self.file),
            file_bytes: self.file.len() as u64,
            is_jpeg: is_jpeg(self.file),
            is_lossy: self.is_lossy(),
            has_unusual_curve: jpeg_has_unusual_curve(self.file),
            ..ImageInfo::new(&self.shape(), false)
        }
    }

    /// Returns the whole file.
    pub fn bytes(&self) -> &'a [u8] {
        self.file
    }

    /// Returns a digest of the size, the orientation and the samples. Other metadata does not
    /// change it, and neither does the processor or a later version.
    pub fn pixel_digest(self) -> Result<Digest, ImageError> {
        let shape = self.shape();
        let orientation = self.orientation().to_exif();
        let samples = match pixel_digest::coded_samples(self.format, self.file, &self.header) {
            Some(coded) => coded,
            None => Digest::sha256_parts([&[shape.sample_bytes][..], &self.decode()?.raster]),
        };
        Ok(pixel_digest::combine(shape, orientation, samples))
    }

    /// Gives a JPEG the orientation with which it has the pixel digest `recorded`, if there is one.
    /// A stored record may have taken its orientation from another EXIF segment.
    pub fn oriented_as(mut self, recorded: Digest) -> Self {
        if self.format == FileFormat::Jpeg
            && let Some(samples) = pixel_digest::coded_samples(self.format, self.file, &self.header)
        {
            let fits = |tag: &u8| pixel_digest::combine(self.shape(), *tag, samples) == recorded;
            self.header.orientation = (1..=8).find(fits).unwrap_or(self.header.orientation);
        }
        self
    }

    /// Returns the format, as recognised by content.
    pub fn format(&self) -> FileFormat {
        self.format
    }

    /// Returns the transform that turns the result of [`Self::decode`] upright. HEIC and AVIF take
    /// it from the container and ignore EXIF. JPEG XL has none, because its decoder applies it.
    pub fn orientation(&self) -> Orientation {
        Orientation::from_exif(self.header.orientation).unwrap_or(Orientation::NoTransforms)
    }

    /// Returns true if the file's compression has discarded detail.
    pub fn is_lossy(&self) -> bool {
        self.header.is_lossy
    }

    /// Returns what the decoded image lacks, as far as the header tells.
    pub fn losses(&self) -> Vec<Loss> {
        self.header.losses.clone()
    }

    /// Returns what a new file with the decoded image lacks. Reads the whole file.
    pub fn conversion_losses(&self) -> Vec<Loss> {
        let has_stray_data = self.format == FileFormat::Jpeg
            && Jpeg::read(self.file, limits::COVER_PIXELS_MAX).is_ok_and(|it| it.has_stray_data());
        let losses = self.losses().into_iter().chain(container_losses(self.file));
        losses.chain(has_stray_data.then_some(Loss::StrayData)).unique().collect()
    }

    /// Returns the peak memory of [`Self::metadata`] and [`Self::decode_upright`] in bytes, for
    /// this process and its child together. Includes the result, but not the caller's file.
    pub fn decoding_bytes(&self) -> u64 {
        /// Covers the tables and buffers whose size does not depend on the image.
        const FIXED_BYTES: u64 = 2 * 1024 * 1024;
        let raster = self.header.raster_bytes();
        let decoding = match self.decoder {
            #[cfg(feature = "subprocess")]
            Decoder::Subprocess => raster + subprocess::memory_bytes(self.file, &self.header),
            Decoder::Png(_) | Decoder::InProcess => raster + self.header.working_bytes * 9 / 8,
        };
        let rotating = if self.orientation() == Orientation::NoTransforms { 0 } else { 2 * raster };
        decoding.max(rotating) + 3 * self.header.metadata.bytes() + FIXED_BYTES
    }

    /// Returns the shape of the image that [`Self::decode_upright`] returns.
    pub fn upright_shape(&self) -> Shape {
        let shape = self.shape();
        if swaps_axes(self.orientation()) {
            Shape { width: shape.height, height: shape.width, ..shape }
        } else {
            shape
        }
    }

    /// Returns the shape of the image that [`Self::decode`] returns.
    pub fn shape(&self) -> Shape {
        self.header.shape
    }

    /// Reads the file's colour information and its metadata. They are adjusted for the
    /// upright image that [`Self::decode_upright`] returns.
    pub fn metadata(&mut self) -> ImageMetadata {
        let is_grey = self.shape().colours == 1;
        let Metadata { icc_profile, exif, xmp } = &self.header.metadata;
        let mut metadata = match self.format {
            FileFormat::Png => ImageMetadata::from_png(self.file),
            FileFormat::Jpeg => ImageMetadata::from_jpeg(self.file, is_grey),
            _ => {
                let [profile, exif, xmp] = [icc_profile, exif, xmp].map(Option::as_deref);
                ImageMetadata::from_parts(self.file, profile, exif, xmp, is_grey)
            }
        };
        metadata.add_ai_label(self.file);
        if swaps_axes(self.orientation()) {
            metadata.swap_axes();
        }
        metadata
    }

    /// Returns a streaming reader for a non-interlaced PNG, and `Err(self)` for any other file.
    fn into_rows(self) -> Result<png::Reader<Cursor<&'a [u8]>>, Box<Self>> {
        match self.decoder {
            // Animations are excluded: their first frame may be smaller than the canvas.
            Decoder::Png(reader)
                if !reader.info().interlaced && reader.info().frame_control().is_none() =>
            {
                Ok(*reader)
            }
            decoder => Err(Box::new(Self { decoder, ..self })),
        }
    }

    /// Decodes the samples as stored. Ignores the orientation, so that adding such a tag does
    /// not break extraction.
    pub fn decode(self) -> Result<Image, ImageError> {
        cancel::checkpoint();
        let shape = self.shape();
        let raster = match self.decoder {
            Decoder::Png(reader) => decode_png(*reader, shape)?,
            Decoder::InProcess => codecs::decode(self.format, self.file)?,
            #[cfg(feature = "subprocess")]
            Decoder::Subprocess => subprocess::decode(self.format, self.file, &self.header)?,
        };
        cancel::checkpoint();
        if raster.len() != shape.raster_bytes()? {
            return Err(ImageError::corrupt(self.format, "its samples do not match its header"));
        }
        Ok(Image { shape, raster })
    }

    /// Like [`Self::decode`], but applies the orientation. Covers need this, because a stego
    /// PNG has no orientation tag.
    pub fn decode_upright(self) -> Result<Image, ImageError> {
        if let Some(upright) = self.upright {
            return Ok(upright);
        }
        let orientation = self.orientation();
        Ok(apply_orientation(self.decode()?, orientation))
    }
}

/// Decodes the pixels. As in a browser, the file may end or be damaged after them.
fn decode_png(mut reader: png::Reader<Cursor<&[u8]>>, shape: Shape) -> Result<Vec<u8>, ImageError> {
    let frame = reader.info().frame_control();
    if frame.is_some_and(|frame| (frame.width, frame.height) != (shape.width, shape.height)) {
        return Err(not_an_image("its first frame does not fill the canvas"));
    }
    let mut raster = vec![0; shape.raster_bytes()?];
    let rows_are_missing = || not_an_image("rows are missing");
    if reader.info().interlaced {
        let pixel_bits = 8 * shape.pixel_bytes() as u8;
        let mut decoded_bytes = 0;
        while decoded_bytes < raster.len() {
            let row =
                reader.next_interlaced_row().map_err(from_png)?.ok_or_else(rows_are_missing)?;
            let png::InterlaceInfo::Adam7(pass) = row.interlace() else {
                return Err(rows_are_missing());
            };
            png::expand_interlaced_row(
                &mut raster,
                shape.row_bytes(),
                row.data(),
                pass,
                pixel_bits,
            );
            decoded_bytes += row.data().len();
        }
    } else {
        for row in raster.chunks_exact_mut(shape.row_bytes()) {
            reader.read_row(row).map_err(from_png)?.ok_or_else(rows_are_missing)?;
        }
    }
    // This reads the checksum of the last pixels, unless the file ends before it.
    match reader.next_row() {
        Ok(_) | Err(png::DecodingError::IoError(_)) => Ok(raster),
        Err(error) => Err(from_png(error)),
    }
}

/// Creates an [`ImageError::NotAnImage`].
fn not_an_image(cause: &str) -> ImageError {
    ImageError::NotAnImage { cause: cause.to_owned() }
}

fn too_large() -> ImageError {
    ImageError::TooLarge { max_bytes: limits::DECODE_BYTES_MAX }
}

fn from_png(error: png::DecodingError) -> ImageError {
    match error {
        png::DecodingError::LimitsExceeded => too_large(),
        png::DecodingError::IoError(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            not_an_image("it is truncated")
        }
        other => ImageError::NotAnImage { cause: other.to_string() },
    }
}

/// Decodes rows lazily, from the top. For a non-interlaced PNG it stops at the last requested row,
/// so later corruption goes undetected. Other files are fully decoded on the first read.
pub struct RowReader<'a> {
    shape: Shape,
    mode: ReadMode<'a>,
    /// The rows that were read so far.
    raster: Vec<u8>,
}

enum ReadMode<'a> {
    Streaming(Box<png::Reader<Cursor<&'a [u8]>>>),
    /// `None` after the first read, which decodes the whole image.
    Buffered(Option<Box<ImageFile<'a>>>),
}

impl<'a> RowReader<'a> {
    /// Parses the header, without allocating the raster.
    pub fn open(file: &'a [u8]) -> Result<Self, ImageError> {
        ImageFile::open(file).map(Self::new)
    }

    /// Reads the rows of a file that is open already.
    pub fn new(source: ImageFile<'a>) -> Self {
        let shape = source.shape();
        let mode = match source.into_rows() {
            Ok(reader) => ReadMode::Streaming(Box::new(reader)),
            Err(source) => ReadMode::Buffered(Some(source)),
        };
        Self { shape, mode, raster: Vec::new() }
    }

    /// Returns the image's shape as stored in the file. Ignores the orientation tag.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns the first `count` rows, or all if there are fewer, in the format of
    /// `Image::raster`.
    pub fn rows(&mut self, count: u32) -> Result<&[u8], ImageError> {
        let row_bytes = self.shape.row_bytes();
        let len = count.min(self.shape.height) as usize * row_bytes;
        match &mut self.mode {
            ReadMode::Streaming(reader) => {
                self.raster.reserve(len.saturating_sub(self.raster.len()));
                while self.raster.len() < len {
                    let start = self.raster.len();
                    self.raster.resize(start + row_bytes, 0);
                    let row = reader.read_row(&mut self.raster[start..]).map_err(from_png);
                    if !matches!(row, Ok(Some(_))) {
                        self.raster.truncate(start);
                        return Err(row.err().unwrap_or_else(|| not_an_image("rows are missing")));
                    }
                }
            }
            ReadMode::Buffered(source) => {
                if let Some(source) = source.take() {
                    self.raster = source.decode()?.raster;
                }
                if self.raster.len() < len {
                    return Err(not_an_image("an earlier read failed"));
                }
            }
        }
        Ok(&self.raster[..len])
    }
}

#[cfg(test)]
mod tests {
    use image::DynamicImage;

    use super::*;

    #[test]
    fn orientations_match_the_image_crate() {
        let (width, height) = (131, 70);
        let raster = stegcluster_fixtures::images::noise(1, 131 * 70 * 3);
        for tag in 1..=8 {
            let orientation = Orientation::from_exif(tag).unwrap();
            let mut theirs = DynamicImage::ImageRgb8(
                image::RgbImage::from_raw(width, height, raster.clone()).unwrap(),
            );
            theirs.apply_orientation(orientation);
            let shape = Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 };
            let ours = apply_orientation(Image { shape, raster: raster.clone() }, orientation);
            assert_eq!((ours.shape.width, ours.shape.height), (theirs.width(), theirs.height()));
            assert_eq!(ours.raster, theirs.into_bytes(), "orientation {tag}");
        }
    }

    #[test]
    fn probed_file_decodes_like_its_bytes() {
        let files: [&[u8]; 3] = [
            include_bytes!("codecs/testdata/turned.heic"),
            include_bytes!("codecs/testdata/frames.png"),
            include_bytes!("codecs/testdata/cmyk.jpg"),
        ];
        for file in files {
            let expected = ImageFile::open(file).unwrap().decode_upright();
            let mut probed = ProbedFile::new(Bytes::from_static(file)).unwrap();
            assert_eq!(*probed.info(), probe(file).unwrap());
            assert_eq!(probed.decode_upright().unwrap().open().unwrap().decode_upright(), expected);
            probed.forget_header();
            assert_eq!(probed.header_bytes(), 0);
            assert_eq!(probed.open().unwrap().decode_upright(), expected);
        }
    }

    #[test]
    fn huge_dimensions_are_rejected_before_decoding() {
        // A PNG header that claims 65535 x 65535, and nothing after it.
        let mut bomb =
            b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0\xff\xff\0\0\xff\xff\x08\x02\0\0\0".to_vec();
        let crc = crc32fast::hash(&bomb[12..]);
        bomb.extend_from_slice(&crc.to_be_bytes());
        let pixels = 65535 * 65535;
        assert_eq!(
            ImageFile::open(&bomb).err(),
            Some(ImageError::TooManyPixels { pixels, max: limits::COVER_PIXELS_MAX })
        );
    }
}
