//! Decodes an image into samples. Size limits are checked on the header, before decoding.
//!
//! Decoding preserves bit depth and channels, except that it expands palettes to RGB and depths
//! below 8 bits to 8 bits.

use std::borrow::Cow;
use std::io::Cursor;

use image::metadata::Orientation;
use image::{ColorType, DynamicImage, ImageDecoder, ImageFormat, ImageReader};

use super::ImageError;
use super::jpeg::segments;
use super::metadata::AncillaryChunks;
use crate::limits;
use crate::record::Digest;

/// A cover file and its digest.
#[derive(Debug, Clone, Copy)]
pub struct CoverFile<'a> {
    /// A whole PNG, JPEG, WebP or BMP file.
    pub bytes: &'a [u8],
    /// SHA-256 of `bytes`. This is not checked: a wrong digest may select another cover from the
    /// cache.
    pub sha256: Digest,
}

impl<'a> CoverFile<'a> {
    /// Wraps `bytes` and computes their SHA-256.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, sha256: Digest::sha256(bytes) }
    }
}

/// Returns true if the file starts with the JPEG signature.
pub fn is_jpeg(file: &[u8]) -> bool {
    file.starts_with(b"\xff\xd8\xff")
}

/// Image properties for estimating the CPU time and memory of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageInfo {
    pub pixels: u64,
    /// Size of the decoded samples.
    pub raster_bytes: u64,
    /// Number of colour samples.
    pub carriers: u64,
    /// True if the decoder works row by row and needs no second copy of the image.
    pub is_streaming: bool,
    /// True if the cover cache holds the pixels of this image.
    pub pixels_cached: bool,
    pub is_jpeg: bool,
    /// True if the cover cache holds the coefficients of this JPEG.
    pub dct_cached: bool,
}

impl ImageInfo {
    /// Describes an image that is neither cached nor a JPEG.
    pub(crate) fn new(shape: &Shape, is_streaming: bool) -> Self {
        let raster_bytes = shape.pixels() * shape.pixel_bytes() as u64;
        let (pixels, carriers) = (shape.pixels(), shape.carriers());
        let (pixels_cached, is_jpeg, dct_cached) = (false, false, false);
        Self { pixels, raster_bytes, carriers, is_streaming, pixels_cached, is_jpeg, dct_cached }
    }
}

/// Parses the header of `image`, without decoding any pixels.
///
/// # Errors
/// If the header is not valid.
pub fn probe(image: &[u8]) -> Result<ImageInfo, ImageError> {
    let source = ImageFile::open(image)?;
    let info = ImageInfo::new(&source.shape(), source.is_streaming());
    Ok(ImageInfo { is_jpeg: is_jpeg(image), ..info })
}

/// The size and sample format of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Width in pixels; never 0.
    pub width: u32,
    /// Height in pixels; never 0.
    pub height: u32,
    /// Colour channels: 1 (grey) or 3.
    pub colours: u8,
    pub alpha: bool,
    /// Bytes per sample: 1 or 2.
    pub sample_bytes: u8,
}

impl Shape {
    /// Returns the size of one pixel, including alpha.
    pub fn pixel_bytes(&self) -> usize {
        usize::from(self.colours + u8::from(self.alpha)) * usize::from(self.sample_bytes)
    }

    /// Returns `width * height`.
    pub fn pixels(&self) -> u64 {
        u64::from(self.width) * u64::from(self.height)
    }

    /// Returns the size of one row of the raster.
    pub fn row_bytes(&self) -> usize {
        self.width as usize * self.pixel_bytes()
    }

    /// Returns the number of colour samples. Each of them can carry payload bits.
    pub fn carriers(&self) -> u64 {
        self.pixels() * u64::from(self.colours)
    }

    /// Returns how many rows, from the top, contain the first `count` colour samples.
    pub fn rows_for_carriers(&self, count: usize) -> u32 {
        let per_row = u64::from(self.width) * u64::from(self.colours);
        u32::try_from((count as u64).div_ceil(per_row)).unwrap_or(u32::MAX)
    }

    /// Returns the size of the raster, or an error if the image exceeds the limits.
    fn raster_bytes(&self) -> Result<usize, ImageError> {
        let pixels = u64::from(self.width) * u64::from(self.height);
        if pixels == 0 {
            return Err(not_an_image("it has no pixels"));
        }
        if pixels > limits::COVER_PIXELS_MAX {
            return Err(ImageError::TooManyPixels { pixels, max: limits::COVER_PIXELS_MAX });
        }
        usize::try_from(pixels)
            .ok()
            .and_then(|pixels| pixels.checked_mul(self.pixel_bytes()))
            .ok_or(too_large())
    }
}

/// A decoded image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Image {
    pub shape: Shape,
    /// Samples in PNG's order: rows from the top, pixels from the left, channels interleaved,
    /// 16-bit samples big-endian.
    pub raster: Vec<u8>,
}

impl Image {
    /// Returns the samples of row `index`. Row 0 is the top row.
    pub fn row(&self, index: usize) -> &[u8] {
        let row_bytes = self.shape.row_bytes();
        &self.raster[index * row_bytes..(index + 1) * row_bytes]
    }
}

/// Returns the raster with 8-bit samples. Truncates 16-bit samples to their high byte.
pub(crate) fn to_8_bit(image: &Image) -> Cow<'_, [u8]> {
    match image.shape.sample_bytes {
        1 => Cow::Borrowed(&image.raster),
        _ => Cow::Owned(image.raster.iter().step_by(2).copied().collect()),
    }
}

/// An undecoded image file whose header is valid and within the size limits.
pub(crate) struct ImageFile<'a> {
    file: &'a [u8],
    shape: Shape,
    orientation: Orientation,
    decoder: Decoder<'a>,
}

enum Decoder<'a> {
    /// Uses the `png` crate directly instead of `image`: 16-bit samples need no byte swapping, text
    /// and colour profiles are not inflated, and the end of the file is checked.
    Png(Box<png::Reader<Cursor<&'a [u8]>>>),
    Other(Box<dyn ImageDecoder + 'a>),
}

impl<'a> ImageFile<'a> {
    /// Parses the header, without allocating the raster.
    ///
    /// # Errors
    /// If the format is unsupported, the header is invalid, or the image exceeds the limits.
    pub fn open(bytes: &'a [u8]) -> Result<Self, ImageError> {
        match image::guess_format(bytes) {
            Ok(ImageFormat::Png) => Self::open_png(bytes),
            Ok(format @ (ImageFormat::Jpeg | ImageFormat::WebP | ImageFormat::Bmp)) => {
                Self::open_other(bytes, format)
            }
            Ok(format) => Err(not_an_image(&format!("{format:?} is not supported"))),
            Err(_) => Err(not_an_image("unknown file signature")),
        }
    }

    fn open_png(bytes: &'a [u8]) -> Result<Self, ImageError> {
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
        let exif = reader.info().exif_metadata.as_deref();
        let orientation = exif.and_then(Orientation::from_exif_chunk);
        Ok(Self {
            file: bytes,
            shape: Shape { colours, alpha, sample_bytes, ..worst_case },
            orientation: orientation.unwrap_or(Orientation::NoTransforms),
            decoder: Decoder::Png(Box::new(reader)),
        })
    }

    fn open_other(bytes: &'a [u8], format: ImageFormat) -> Result<Self, ImageError> {
        if format == ImageFormat::Jpeg && !segments::is_within_scan_limit(bytes) {
            return Err(not_an_image(&format!("more than {} scans", limits::JPEG_SCANS_MAX)));
        }
        let mut reader = ImageReader::with_format(Cursor::new(bytes), format);
        let mut budget = image::Limits::no_limits();
        budget.max_alloc = Some(limits::DECODE_BYTES_MAX);
        reader.limits(budget);
        let mut decoder = reader.into_decoder().map_err(from_image)?;
        let (width, height) = decoder.dimensions();
        let (colours, alpha, sample_bytes) = match decoder.color_type() {
            ColorType::L8 => (1, false, 1),
            ColorType::La8 => (1, true, 1),
            ColorType::Rgb8 => (3, false, 1),
            ColorType::Rgba8 => (3, true, 1),
            ColorType::L16 => (1, false, 2),
            ColorType::La16 => (1, true, 2),
            ColorType::Rgb16 => (3, false, 2),
            ColorType::Rgba16 => (3, true, 2),
            other => return Err(not_an_image(&format!("{other:?} samples are not supported"))),
        };
        let shape = Shape { width, height, colours, alpha, sample_bytes };
        shape.raster_bytes()?;
        // Ignore an unreadable orientation tag.
        let orientation = decoder.orientation().unwrap_or(Orientation::NoTransforms);
        let decoder = Decoder::Other(Box::new(decoder));
        Ok(Self { file: bytes, shape, orientation, decoder })
    }

    /// Returns the shape of the image that [`Self::decode_upright`] returns.
    pub fn upright_shape(&self) -> Shape {
        if swaps_axes(self.orientation) {
            Shape { width: self.shape.height, height: self.shape.width, ..self.shape }
        } else {
            self.shape
        }
    }

    /// Maps each displayed corner to its corner in the stored image, according to the EXIF
    /// orientation. Corners are numbered 0 to 3, clockwise from the top left.
    pub fn upright_corners(&self) -> [usize; 4] {
        let shape = Shape { width: 2, height: 2, colours: 1, alpha: false, sample_bytes: 1 };
        let numbers = Image { shape, raster: vec![0, 1, 3, 2] };
        let shown = apply_orientation(numbers, self.orientation).raster;
        [0, 1, 3, 2].map(|i| shown[i].into())
    }

    /// Returns the shape of the image that [`Self::decode`] returns.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns true if decoding needs no more memory than the decoded image.
    pub fn is_streaming(&self) -> bool {
        matches!(self.decoder, Decoder::Png(_)) && self.orientation == Orientation::NoTransforms
    }

    /// Returns the file's colour information and metadata as PNG chunks. They are adjusted for the
    /// upright image that [`Self::decode_upright`] returns.
    pub fn ancillary(&mut self) -> AncillaryChunks {
        match &mut self.decoder {
            Decoder::Png(_) => AncillaryChunks::from_png(self.file, swaps_axes(self.orientation)),
            // Skip unreadable metadata: the samples do not depend on it.
            Decoder::Other(decoder) => AncillaryChunks::from_parts(
                self.shape.colours == 1,
                decoder.icc_profile().ok().flatten(),
                decoder.exif_metadata().ok().flatten(),
                decoder.xmp_metadata().ok().flatten(),
            ),
        }
    }

    /// Returns a streaming reader for a non-interlaced PNG, and `Err(self)` for any other file.
    fn into_rows(self) -> Result<png::Reader<Cursor<&'a [u8]>>, Self> {
        match self.decoder {
            // Animations are excluded: their first frame may be smaller than the canvas.
            Decoder::Png(reader)
                if !reader.info().interlaced && reader.info().frame_control().is_none() =>
            {
                Ok(*reader)
            }
            decoder => Err(Self { decoder, ..self }),
        }
    }

    /// Decodes the samples as stored. Ignores the EXIF orientation, so that adding such a tag does
    /// not break extraction.
    ///
    /// # Errors
    /// If the image data is corrupt or exceeds the memory limit.
    pub fn decode(self) -> Result<Image, ImageError> {
        let shape = self.shape;
        let raster = match self.decoder {
            Decoder::Png(reader) => decode_png(*reader, shape)?,
            Decoder::Other(decoder) => decode_other(decoder, shape)?,
        };
        Ok(Image { shape, raster })
    }

    /// Like [`Self::decode`], but applies the EXIF orientation. Covers need this, because a stego
    /// PNG has no orientation tag.
    ///
    /// # Errors
    /// The image data is corrupt or exceeds the memory limit.
    pub fn decode_upright(self) -> Result<Image, ImageError> {
        let orientation = self.orientation;
        Ok(apply_orientation(self.decode()?, orientation))
    }
}

fn decode_png(mut reader: png::Reader<Cursor<&[u8]>>, shape: Shape) -> Result<Vec<u8>, ImageError> {
    let mut raster = vec![0; shape.raster_bytes()?];
    let frame = reader.next_frame(&mut raster).map_err(from_png)?;
    if (frame.width, frame.height) != (shape.width, shape.height) {
        return Err(not_an_image("its first frame does not fill the canvas"));
    }
    // Read up to `IEND` to detect a truncated file.
    reader.finish().map_err(from_png)?;
    Ok(raster)
}

fn decode_other(decoder: Box<dyn ImageDecoder + '_>, shape: Shape) -> Result<Vec<u8>, ImageError> {
    let image = DynamicImage::from_decoder(decoder).map_err(from_image)?;
    let mut raster = image.into_bytes();
    if raster.len() != shape.raster_bytes()? {
        return Err(not_an_image("its samples do not match its header"));
    }
    if shape.sample_bytes == 2 {
        for sample in raster.chunks_exact_mut(2) {
            let value = u16::from_ne_bytes([sample[0], sample[1]]);
            sample.copy_from_slice(&value.to_be_bytes());
        }
    }
    Ok(raster)
}

fn swaps_axes(orientation: Orientation) -> bool {
    matches!(
        orientation,
        Orientation::Rotate90
            | Orientation::Rotate270
            | Orientation::Rotate90FlipH
            | Orientation::Rotate270FlipH
    )
}

fn apply_orientation(image: Image, orientation: Orientation) -> Image {
    if orientation == Orientation::NoTransforms {
        return image;
    }
    let from = image.shape;
    let to = if swaps_axes(orientation) {
        Shape { width: from.height, height: from.width, ..from }
    } else {
        from
    };
    let (from_width, from_height) = (from.width as usize, from.height as usize);
    let (right, bottom) = (from_width - 1, from_height - 1);
    let size = from.pixel_bytes();
    let mut raster = Vec::with_capacity(image.raster.len());
    for y in 0..to.height as usize {
        for x in 0..to.width as usize {
            // Map (x, y) back to its source pixel.
            let (from_x, from_y) = match orientation {
                Orientation::NoTransforms => (x, y),
                Orientation::FlipHorizontal => (right - x, y),
                Orientation::FlipVertical => (x, bottom - y),
                Orientation::Rotate180 => (right - x, bottom - y),
                Orientation::Rotate90 => (y, bottom - x),
                Orientation::Rotate270 => (right - y, x),
                Orientation::Rotate90FlipH => (y, x),
                Orientation::Rotate270FlipH => (right - y, bottom - x),
            };
            let offset = (from_y * from_width + from_x) * size;
            raster.extend_from_slice(&image.raster[offset..offset + size]);
        }
    }
    Image { shape: to, raster }
}

/// Creates an [`ImageError::NotAnImage`].
pub(crate) fn not_an_image(cause: &str) -> ImageError {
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

fn from_image(error: image::ImageError) -> ImageError {
    match error {
        image::ImageError::Limits(_) => too_large(),
        other => ImageError::NotAnImage { cause: other.to_string() },
    }
}

/// Decodes rows lazily, from the top. For a non-interlaced PNG it stops at the last requested row,
/// so later corruption goes undetected. Other files are fully decoded on the first read.
pub(crate) struct RowReader<'a> {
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
    ///
    /// # Errors
    /// If the header is not valid.
    pub fn open(file: &'a [u8]) -> Result<Self, ImageError> {
        let source = ImageFile::open(file)?;
        let shape = source.shape();
        let mode = match source.into_rows() {
            Ok(reader) => ReadMode::Streaming(Box::new(reader)),
            Err(source) => ReadMode::Buffered(Some(Box::new(source))),
        };
        Ok(Self { shape, mode, raster: Vec::new() })
    }

    /// Returns the image's shape as stored in the file. Ignores the orientation tag.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns the first `count` rows, or all if there are fewer, in the format of
    /// `Image::raster`.
    ///
    /// # Errors
    /// If the requested part of the image cannot be decoded.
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
    use super::*;

    #[test]
    fn corners_follow_exif_orientation() {
        // EXIF data with a single entry: orientation 6, a rotation by 90 degrees.
        let exif = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0".to_vec();
        let mut file = Vec::new();
        let mut encoder = image::codecs::jpeg::JpegEncoder::new(&mut file);
        image::ImageEncoder::set_exif_metadata(&mut encoder, exif).unwrap();
        encoder.encode(&[0; 6 * 4 * 3], 6, 4, image::ExtendedColorType::Rgb8).unwrap();
        assert_eq!(ImageFile::open(&file).unwrap().upright_corners(), [3, 0, 1, 2]);
    }

    #[test]
    fn orientations_match_the_image_crate() {
        let (width, height) = (5, 3);
        let raster: Vec<u8> = (0..45).collect();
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
