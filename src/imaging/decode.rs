//! Decodes a picture into samples. Size limits are checked on the header, before decoding.
//!
//! Depth and channels stay as they are in the file, with two exceptions: palette indices become
//! colours, and samples of less than 8 bits become 8 bits wide.

use std::borrow::Cow;
use std::io::Cursor;

use image::metadata::Orientation;
use image::{ColorType, DynamicImage, ImageDecoder, ImageFormat, ImageReader};

use super::ImageError;
use super::jpeg::segments;
use super::metadata::Ancillary;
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
    /// Computes the digest. Callers that know it already fill in the fields themselves.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, sha256: Digest::of(bytes) }
    }
}

/// Returns true if the file begins like a JPEG.
pub fn is_jpeg(file: &[u8]) -> bool {
    file.starts_with(b"\xff\xd8\xff")
}

/// The properties of a picture that decide how much time and memory it takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appraisal {
    pub pixels: u64,
    /// Size of the decoded samples.
    pub raster_bytes: u64,
    /// Number of colour samples.
    pub carriers: u64,
    /// True if the decoder works row by row and needs no second copy of the picture.
    pub is_by_rows: bool,
    /// True if the cover cache holds the pixels of this picture.
    pub is_held: bool,
    pub is_jpeg: bool,
    /// True if the cover cache holds the coefficients of this JPEG.
    pub is_read: bool,
}

impl Appraisal {
    pub(crate) fn new(shape: &Shape, is_by_rows: bool) -> Self {
        let raster_bytes = shape.pixels() * shape.pixel_bytes() as u64;
        let (pixels, carriers) = (shape.pixels(), shape.carriers());
        let (is_held, is_jpeg, is_read) = (false, false, false);
        Self { pixels, raster_bytes, carriers, is_by_rows, is_held, is_jpeg, is_read }
    }
}

/// Returns the properties that decide the cost of work on `picture`. Reads only the header.
///
/// # Errors
/// If the header is not valid.
pub fn appraise(picture: &[u8]) -> Result<Appraisal, ImageError> {
    let source = Source::open(picture)?;
    let appraisal = Appraisal::new(&source.shape(), source.is_by_rows());
    Ok(Appraisal { is_jpeg: is_jpeg(picture), ..appraisal })
}

/// The size and sample format of a picture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Pixels; never 0.
    pub width: u32,
    /// Pixels; never 0.
    pub height: u32,
    /// Colour channels: 1 (grey) or 3.
    pub colours: u8,
    pub alpha: bool,
    /// Bytes per sample: 1 or 2.
    pub sample_bytes: u8,
}

impl Shape {
    pub fn pixel_bytes(&self) -> usize {
        usize::from(self.colours + u8::from(self.alpha)) * usize::from(self.sample_bytes)
    }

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

    /// Returns how many rows, from the top, contain the first `count` carriers.
    pub fn rows_of_carriers(&self, count: usize) -> u32 {
        let in_row = u64::from(self.width) * u64::from(self.colours);
        u32::try_from((count as u64).div_ceil(in_row)).unwrap_or(u32::MAX)
    }

    /// Returns the size of the raster, or an error if the picture exceeds the limits.
    fn raster_bytes(&self) -> Result<usize, ImageError> {
        let pixels = u64::from(self.width) * u64::from(self.height);
        if pixels == 0 {
            return Err(not_a_picture("it has no pixels"));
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

/// A decoded picture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Picture {
    pub shape: Shape,
    /// Samples in PNG's order: rows from the top, pixels from the left, channels interleaved,
    /// 16-bit samples big-endian.
    pub raster: Vec<u8>,
}

impl Picture {
    pub fn row(&self, index: usize) -> &[u8] {
        let row_bytes = self.shape.row_bytes();
        &self.raster[index * row_bytes..(index + 1) * row_bytes]
    }
}

/// Returns the samples with 8 bits each.
pub(crate) fn eight_bits(picture: &Picture) -> Cow<'_, [u8]> {
    match picture.shape.sample_bytes {
        1 => Cow::Borrowed(&picture.raster),
        _ => Cow::Owned(picture.raster.iter().step_by(2).copied().collect()),
    }
}

/// A picture file whose header was read and is within the limits.
pub(crate) struct Source<'a> {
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

impl<'a> Source<'a> {
    /// Reads the header. Memory use does not depend on the picture's size.
    pub fn open(bytes: &'a [u8]) -> Result<Self, ImageError> {
        match image::guess_format(bytes) {
            Ok(ImageFormat::Png) => Self::open_png(bytes),
            Ok(format @ (ImageFormat::Jpeg | ImageFormat::WebP | ImageFormat::Bmp)) => {
                Self::open_other(bytes, format)
            }
            Ok(format) => Err(not_a_picture(&format!("{format:?} is not supported"))),
            Err(_) => Err(not_a_picture("its first bytes are no known picture's")),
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
        let widest = Shape {
            width: info.width,
            height: info.height,
            colours: 3,
            alpha: true,
            sample_bytes: 2,
        };
        widest.raster_bytes()?;
        let reader = decoder.read_info().map_err(from_png)?;
        let (color, depth) = reader.output_color_type();
        let (colours, alpha) = match color {
            png::ColorType::Grayscale => (1, false),
            png::ColorType::GrayscaleAlpha => (1, true),
            png::ColorType::Rgb => (3, false),
            png::ColorType::Rgba => (3, true),
            png::ColorType::Indexed => return Err(not_a_picture("its palette is missing")),
        };
        let sample_bytes = if depth == png::BitDepth::Sixteen { 2 } else { 1 };
        let exif = reader.info().exif_metadata.as_deref();
        let orientation = exif.and_then(Orientation::from_exif_chunk);
        Ok(Self {
            file: bytes,
            shape: Shape { colours, alpha, sample_bytes, ..widest },
            orientation: orientation.unwrap_or(Orientation::NoTransforms),
            decoder: Decoder::Png(Box::new(reader)),
        })
    }

    fn open_other(bytes: &'a [u8], format: ImageFormat) -> Result<Self, ImageError> {
        if format == ImageFormat::Jpeg && !segments::are_few(bytes) {
            return Err(not_a_picture(&format!("more than {} scans", limits::JPEG_SCANS_MAX)));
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
            other => return Err(not_a_picture(&format!("{other:?} samples are not supported"))),
        };
        let shape = Shape { width, height, colours, alpha, sample_bytes };
        shape.raster_bytes()?;
        // Without a readable orientation, the rows are taken as they are.
        let orientation = decoder.orientation().unwrap_or(Orientation::NoTransforms);
        let decoder = Decoder::Other(Box::new(decoder));
        Ok(Self { file: bytes, shape, orientation, decoder })
    }

    /// Returns the shape of the picture that [`Self::decode_upright`] returns.
    pub fn upright_shape(&self) -> Shape {
        if swaps_sides(self.orientation) {
            Shape { width: self.shape.height, height: self.shape.width, ..self.shape }
        } else {
            self.shape
        }
    }

    /// Returns which corner of the stored picture is shown at the top left, top right, bottom right
    /// and bottom left. The stored corners are numbered in the same order, from 0.
    pub fn upright_corners(&self) -> [usize; 4] {
        let shape = Shape { width: 2, height: 2, colours: 1, alpha: false, sample_bytes: 1 };
        let numbers = Picture { shape, raster: vec![0, 1, 3, 2] };
        let shown = turned(numbers, self.orientation).raster;
        [0, 1, 3, 2].map(|i| shown[i].into())
    }

    /// Returns the shape of the picture that [`Self::decode`] returns.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns true if decoding needs no more memory than the decoded picture.
    pub fn is_by_rows(&self) -> bool {
        matches!(self.decoder, Decoder::Png(_)) && self.orientation == Orientation::NoTransforms
    }

    /// Returns the file's colour information and metadata as PNG chunks. They are adjusted for the
    /// upright picture that [`Self::decode_upright`] returns.
    pub fn ancillary(&mut self) -> Ancillary {
        match &mut self.decoder {
            Decoder::Png(_) => Ancillary::of_png(self.file, swaps_sides(self.orientation)),
            // Metadata that cannot be read is left out: the samples do not depend on it.
            Decoder::Other(decoder) => Ancillary::of_other(
                self.shape.colours == 1,
                decoder.icc_profile().ok().flatten(),
                decoder.exif_metadata().ok().flatten(),
                decoder.xmp_metadata().ok().flatten(),
            ),
        }
    }

    /// Returns a reader for one row after the other. This works only for a PNG that stores its rows
    /// in order; otherwise the source is returned as the error.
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

    /// Decodes the samples in the order of the file and ignores its orientation tag. So a payload
    /// can still be found after someone adds such a tag.
    pub fn decode(self) -> Result<Picture, ImageError> {
        let shape = self.shape;
        let raster = match self.decoder {
            Decoder::Png(reader) => decode_png(*reader, shape)?,
            Decoder::Other(decoder) => decode_other(decoder, shape)?,
        };
        Ok(Picture { shape, raster })
    }

    /// Decodes the samples and turns them as the file's orientation tag says. The stego image gets
    /// no such tag, so a photograph taken sideways would otherwise appear sideways.
    pub fn decode_upright(self) -> Result<Picture, ImageError> {
        let orientation = self.orientation;
        Ok(turned(self.decode()?, orientation))
    }
}

fn decode_png(mut reader: png::Reader<Cursor<&[u8]>>, shape: Shape) -> Result<Vec<u8>, ImageError> {
    let mut raster = vec![0; shape.raster_bytes()?];
    let frame = reader.next_frame(&mut raster).map_err(from_png)?;
    if (frame.width, frame.height) != (shape.width, shape.height) {
        return Err(not_a_picture("its first frame does not fill the canvas"));
    }
    // Read up to the end marker, so that a truncated file is not accepted.
    reader.finish().map_err(from_png)?;
    Ok(raster)
}

fn decode_other(decoder: Box<dyn ImageDecoder + '_>, shape: Shape) -> Result<Vec<u8>, ImageError> {
    let picture = DynamicImage::from_decoder(decoder).map_err(from_image)?;
    let mut raster = picture.into_bytes();
    if raster.len() != shape.raster_bytes()? {
        return Err(not_a_picture("its samples do not match its header"));
    }
    if shape.sample_bytes == 2 {
        for sample in raster.chunks_exact_mut(2) {
            let value = u16::from_ne_bytes([sample[0], sample[1]]);
            sample.copy_from_slice(&value.to_be_bytes());
        }
    }
    Ok(raster)
}

fn swaps_sides(orientation: Orientation) -> bool {
    matches!(
        orientation,
        Orientation::Rotate90
            | Orientation::Rotate270
            | Orientation::Rotate90FlipH
            | Orientation::Rotate270FlipH
    )
}

fn turned(picture: Picture, orientation: Orientation) -> Picture {
    if orientation == Orientation::NoTransforms {
        return picture;
    }
    let from = picture.shape;
    let to = if swaps_sides(orientation) {
        Shape { width: from.height, height: from.width, ..from }
    } else {
        from
    };
    let (from_width, from_height) = (from.width as usize, from.height as usize);
    let (right, bottom) = (from_width - 1, from_height - 1);
    let size = from.pixel_bytes();
    let mut raster = Vec::with_capacity(picture.raster.len());
    for y in 0..to.height as usize {
        for x in 0..to.width as usize {
            // The position in the original of the pixel that moves to (x, y).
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
            let at = (from_y * from_width + from_x) * size;
            raster.extend_from_slice(&picture.raster[at..at + size]);
        }
    }
    Picture { shape: to, raster }
}

pub(crate) fn not_a_picture(cause: &str) -> ImageError {
    ImageError::NotAPicture { cause: cause.to_owned() }
}

fn too_large() -> ImageError {
    ImageError::TooLarge { max_bytes: limits::DECODE_BYTES_MAX }
}

fn from_png(error: png::DecodingError) -> ImageError {
    match error {
        png::DecodingError::LimitsExceeded => too_large(),
        png::DecodingError::IoError(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            not_a_picture("it ends too early")
        }
        other => ImageError::NotAPicture { cause: other.to_string() },
    }
}

fn from_image(error: image::ImageError) -> ImageError {
    match error {
        image::ImageError::Limits(_) => too_large(),
        other => ImageError::NotAPicture { cause: other.to_string() },
    }
}

/// Reads a picture's rows from the top, in the order of the file. A PNG is decoded only down to
/// the requested rows, so damage below them is not noticed. Interlaced PNGs and all other formats
/// are decoded completely at the first request.
pub(crate) struct RowReader<'a> {
    shape: Shape,
    state: State<'a>,
    /// The rows that were read so far.
    raster: Vec<u8>,
}

enum State<'a> {
    InOrder(Box<png::Reader<Cursor<&'a [u8]>>>),
    /// `None` after the first request, which decodes the whole picture.
    AtOnce(Option<Box<Source<'a>>>),
}

impl<'a> RowReader<'a> {
    /// Reads the header. Memory use does not depend on the picture's size.
    ///
    /// # Errors
    /// If the header is not valid.
    pub fn open(file: &'a [u8]) -> Result<Self, ImageError> {
        let source = Source::open(file)?;
        let shape = source.shape();
        let state = match source.into_rows() {
            Ok(reader) => State::InOrder(Box::new(reader)),
            Err(source) => State::AtOnce(Some(Box::new(source))),
        };
        Ok(Self { shape, state, raster: Vec::new() })
    }

    /// Returns the picture's shape as stored in the file. Ignores the orientation tag.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns the first `count` rows, or all if there are fewer, in the format of
    /// `Picture::raster`.
    ///
    /// # Errors
    /// If the requested part of the picture cannot be decoded.
    pub fn rows(&mut self, count: u32) -> Result<&[u8], ImageError> {
        let row_bytes = self.shape.row_bytes();
        let wanted = count.min(self.shape.height) as usize * row_bytes;
        match &mut self.state {
            State::InOrder(reader) => {
                self.raster.reserve(wanted.saturating_sub(self.raster.len()));
                while self.raster.len() < wanted {
                    let start = self.raster.len();
                    self.raster.resize(start + row_bytes, 0);
                    let row = reader.read_row(&mut self.raster[start..]).map_err(from_png);
                    if !matches!(row, Ok(Some(_))) {
                        self.raster.truncate(start);
                        return Err(row.err().unwrap_or_else(|| not_a_picture("rows are missing")));
                    }
                }
            }
            State::AtOnce(source) => {
                if let Some(source) = source.take() {
                    self.raster = source.decode()?.raster;
                }
                if self.raster.len() < wanted {
                    return Err(not_a_picture("it was damaged when it was first read"));
                }
            }
        }
        Ok(&self.raster[..wanted])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corners_of_a_photograph_taken_sideways_are_in_the_order_in_which_they_are_shown() {
        // EXIF data with a single entry: orientation 6, a turn by 90 degrees.
        let exif = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0".to_vec();
        let mut file = Vec::new();
        let mut encoder = image::codecs::jpeg::JpegEncoder::new(&mut file);
        image::ImageEncoder::set_exif_metadata(&mut encoder, exif).unwrap();
        encoder.encode(&[0; 6 * 4 * 3], 6, 4, image::ExtendedColorType::Rgb8).unwrap();
        assert_eq!(Source::open(&file).unwrap().upright_corners(), [3, 0, 1, 2]);
    }

    /// `image` has its own implementation of the eight orientations. Ours must agree with it.
    #[test]
    fn turns_agree_with_the_image_crate() {
        let (width, height) = (5, 3);
        let raster: Vec<u8> = (0..45).collect();
        for note in 1..=8 {
            let orientation = Orientation::from_exif(note).unwrap();
            let mut theirs = DynamicImage::ImageRgb8(
                image::RgbImage::from_raw(width, height, raster.clone()).unwrap(),
            );
            theirs.apply_orientation(orientation);
            let shape = Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 };
            let ours = turned(Picture { shape, raster: raster.clone() }, orientation);
            assert_eq!((ours.shape.width, ours.shape.height), (theirs.width(), theirs.height()));
            assert_eq!(ours.raster, theirs.into_bytes(), "orientation {note}");
        }
    }

    #[test]
    fn huge_dimensions_are_refused_by_the_header() {
        // A PNG header that claims 65535 x 65535, and nothing after it.
        let mut bomb =
            b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0\xff\xff\0\0\xff\xff\x08\x02\0\0\0".to_vec();
        let crc = crc32fast::hash(&bomb[12..]);
        bomb.extend_from_slice(&crc.to_be_bytes());
        let pixels = 65535 * 65535;
        assert_eq!(
            Source::open(&bomb).err(),
            Some(ImageError::TooManyPixels { pixels, max: limits::COVER_PIXELS_MAX })
        );
    }
}
