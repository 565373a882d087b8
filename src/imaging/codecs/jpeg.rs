//! Decodes the samples of a JPEG with `zune-jpeg`.
//!
//! That library fills in grey where the data is corrupt, so our own strict parser checks the file
//! first.

use std::borrow::Cow;

use zune_jpeg::JpegDecoder;
use zune_jpeg::errors::DecodeErrors;
use zune_jpeg::zune_core::bytestream::ZCursor;
use zune_jpeg::zune_core::colorspace::ColorSpace;
use zune_jpeg::zune_core::options::DecoderOptions;

use super::{Header, Metadata};
use crate::format::FileFormat;
use crate::jpeg::Jpeg;
use crate::jpeg::segments::{APP1, COMMENT, segments};
use crate::limits::COVER_PIXELS_MAX;
use crate::loss::Loss;
use crate::metadata::jpeg_orientation;
use crate::raster::Shape;
use crate::{ImageError, colour};

type Decoder<'a> = JpegDecoder<ZCursor<Cow<'a, [u8]>>>;

const FORMAT: FileFormat = FileFormat::Jpeg;

pub(super) fn read_header(file: &[u8]) -> Result<Header, ImageError> {
    let (mut decoder, output) = open(file)?;
    let (width, height) = decoder.dimensions().unwrap_or_default();
    let colours = if output == ColorSpace::Luma { 1 } else { 3 };
    let width = width as u32;
    let height = height as u32;
    let mut header =
        Header::new(Shape { width, height, colours, alpha: false, sample_bytes: 1 }, 0);
    header.is_lossy = true;
    header.orientation = jpeg_orientation(file).to_exif();
    let exif = decoder.exif().cloned();
    let xmp = decoder.xmp().cloned();
    header.metadata = Metadata { icc_profile: decoder.icc_profile(), exif, xmp };

    // An MCU is at most 32 pixels wide and high.
    let padded_pixels = u64::from(width + 31) * u64::from(height + 31);
    let planes = decoder.raw_output().layout().map(|planes| {
        planes.iter().map(|plane| (plane.width as u64 + 31) * (plane.height as u64 + 31)).sum()
    });
    let coefficients = 2 * planes.unwrap_or(4 * padded_pixels);
    // The check holds the coefficients, an index of the blocks, and copies of the file. It ends
    // before the raster is allocated.
    let checking = coefficients + padded_pixels / 2 + 2 * file.len() as u64;
    let is_buffered = decoder.buffers_all_coefficients() != Some(false);
    let mut decoding = u64::from(width) * 1024 + if is_buffered { coefficients } else { 0 };
    if output == ColorSpace::CMYK {
        header.losses.push(Loss::Cmyk);
        let profile = header.metadata.icc_profile.take();
        decoding += padded_pixels + colour::cmyk_working_bytes(profile.as_deref());
    }
    header.working_bytes = decoding.max(checking.saturating_sub(header.raster_bytes()));
    Ok(header)
}

pub(super) fn decode(file: &[u8]) -> Result<Vec<u8>, ImageError> {
    check(FORMAT, file, COVER_PIXELS_MAX)?;
    let (mut decoder, output) = open(file)?;
    // The file is valid, so an error here is a gap in the library.
    let mut raster = decoder.decode().map_err(|error| ImageError::unsupported(FORMAT, error))?;
    if output == ColorSpace::CMYK {
        // Adobe's convention, which all viewers follow: 0 means full ink.
        raster.iter_mut().for_each(|sample| *sample = !*sample);
        colour::cmyk_to_srgb(&mut raster, false, decoder.icc_profile().as_deref())
            .map_err(|error| ImageError::unsupported(FORMAT, format!("CMYK profile: {error}")))?;
    }
    Ok(raster)
}

/// Decodes all coefficients of a JPEG stream, which is part of a file in `format`. Returns the
/// width and the height.
pub(super) fn check(
    format: FileFormat,
    stream: &[u8],
    pixels_max: u64,
) -> Result<(u32, u32), ImageError> {
    let jpeg = Jpeg::read(stream, pixels_max).map_err(|it| ImageError::from_jpeg(format, it))?;
    Ok((jpeg.width().into(), jpeg.height().into()))
}

/// Parses the segments before the first scan. Returns the colour space of the decoder's output.
fn open(file: &[u8]) -> Result<(Decoder<'_>, ColorSpace), ImageError> {
    // Strict mode would reject harmless bytes between segments.
    let options = DecoderOptions::default().set_strict_mode(false);
    let options = options.set_max_width(usize::MAX).set_max_height(usize::MAX);
    let mut decoder =
        JpegDecoder::new_with_options(ZCursor::new(without_truncated_xmp(file)), options);
    if let Err(error) = decoder.decode_headers() {
        // Our parser tells a rare coding process from corruption. With a limit of 0 pixels, it
        // stops at the frame header.
        let is_truncated = matches!(error, DecodeErrors::ExhaustedData | DecodeErrors::IoErrors(_));
        return Err(match check(FORMAT, file, 0) {
            Err(ImageError::TooManyPixels { .. }) if is_truncated => {
                ImageError::corrupt(FORMAT, "image data is missing")
            }
            Ok(_) | Err(ImageError::TooManyPixels { .. }) => {
                ImageError::unsupported(FORMAT, error.to_string().trim())
            }
            Err(other) => other,
        });
    }
    let output = match decoder.input_colorspace() {
        Some(ColorSpace::Luma) => ColorSpace::Luma,
        Some(ColorSpace::YCbCr | ColorSpace::RGB) => ColorSpace::RGB,
        Some(ColorSpace::CMYK | ColorSpace::YCCK) => ColorSpace::CMYK,
        _ => return Err(ImageError::unsupported(FORMAT, "unknown colour components")),
    };
    decoder.set_options(options.jpeg_set_out_colorspace(output));
    Ok((decoder, output))
}

/// Turns each segment of extended XMP that ends within its own header into a comment. The library
/// would reject the whole file.
fn without_truncated_xmp(file: &[u8]) -> Cow<'_, [u8]> {
    const HEADER_BYTES: usize = 40;
    let mut repaired = Cow::from(file);
    for segment in segments(file).filter(|segment| segment.kind == APP1) {
        let rest = segment.content(file).strip_prefix(b"http://ns.adobe.com/xmp/extension/\0");
        if rest.is_some_and(|rest| rest.len() < HEADER_BYTES) {
            repaired.to_mut()[segment.bytes.start + 1] = COMMENT;
        }
    }
    repaired
}
