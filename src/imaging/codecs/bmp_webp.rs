//! Decodes BMP and WebP with the `image` crate.

use std::io::Cursor;

use image::codecs::bmp::BmpDecoder;
use image::codecs::webp::WebPDecoder;
use image::{ImageDecoder, ImageResult};

use super::{Header, Metadata};
use crate::ImageError;
use crate::format::FileFormat;
use crate::loss::Loss;
use crate::raster::Shape;
use crate::riff;

pub(super) fn read_header(format: FileFormat, file: &[u8]) -> Result<Header, ImageError> {
    let decoder = open(format, file).map_err(|error| convert(format, error))?;
    let (width, height) = decoder.dimensions();
    let colour = decoder.color_type();
    let colours = if colour.has_color() { 3 } else { 1 };
    let shape = Shape { width, height, colours, alpha: colour.has_alpha(), sample_bytes: 1 };
    shape.raster_bytes()?;
    let mut header = Header::new(shape, 2 * shape.row_bytes() as u64);
    if format == FileFormat::WebP {
        add_webp_details(&mut header, file)?;
    } else if bmp_lacks_palette(file) == Some(true) {
        return Err(ImageError::corrupt(format, "its pixels overlap its palette"));
    } else {
        header.metadata.icc_profile = bmp_profile(file).map(<[u8]>::to_vec);
    }
    Ok(header)
}

/// Adds a WebP's metadata, losses and working memory to `header`.
fn add_webp_details(header: &mut Header, file: &[u8]) -> Result<(), ImageError> {
    let mut webp = image_webp::WebPDecoder::new(Cursor::new(file))
        .map_err(|error| ImageError::corrupt(FileFormat::WebP, error))?;
    // The library allocates and decodes a lossy frame at whatever size the frame itself claims.
    if let Some(frame) = first_lossy_frame(file, &webp)
        && riff::lossy_frame_size(frame.content) != Some(frame.declared_size)
    {
        return Err(ImageError::corrupt(FileFormat::WebP, "its frame does not match its header"));
    }
    // It also allocates the claimed length of a metadata chunk, up to this limit.
    webp.set_memory_limit(file.len());
    let exif = header.readable(webp.exif_metadata());
    // Some writers keep the prefix that EXIF data has in a JPEG.
    let exif = exif.map(|exif| exif.strip_prefix(b"Exif\0\0").unwrap_or(&exif).to_vec());
    header.orient_by_exif(exif.as_deref());
    let icc_profile = webp.icc_profile().ok().flatten();
    let xmp = header.readable(webp.xmp_metadata());
    header.metadata = Metadata { icc_profile, exif, xmp };
    header.is_lossy = webp.is_lossy();
    header.note(Loss::Frames, webp.num_frames() > 1);
    // An animation needs a canvas and a frame in addition.
    let pixel_bytes = if webp.is_animated() { 15 } else { 7 };
    header.working_bytes += header.shape.pixels() * pixel_bytes + 2 * file.len() as u64;
    Ok(())
}

/// A lossy frame of a WebP.
struct LossyFrame<'a> {
    /// The content of its `VP8 ` chunk.
    content: &'a [u8],
    /// The width and height that the container gives it.
    declared_size: (u32, u32),
}

/// Returns the frame of `file` that `webp` would decode, unless it is lossless or missing.
fn first_lossy_frame<'a>(
    file: &'a [u8],
    webp: &image_webp::WebPDecoder<Cursor<&[u8]>>,
) -> Option<LossyFrame<'a>> {
    let find = |wanted| riff::webp_chunks(file).find(|(kind, _)| *kind == wanted);
    if !webp.is_animated() {
        let (_, content) = find(b"VP8 ")?;
        return Some(LossyFrame { content, declared_size: webp.dimensions() });
    }
    let (_, frame) = find(b"ANMF")?;
    let (fields, data) = frame.split_first_chunk::<16>()?;
    let mut chunks = riff::chunks(data);
    let (_, content) = match chunks.next()? {
        // The library takes any chunk after the alpha channel for the frame.
        (b"ALPH", _) => chunks.next()?,
        chunk @ (b"VP8 ", _) => chunk,
        _ => return None,
    };
    // The width and height are stored minus one, in three bytes each.
    let size = |at: usize| u32::from_le_bytes([fields[at], fields[at + 1], fields[at + 2], 0]) + 1;
    Some(LossyFrame { content, declared_size: (size(6), size(9)) })
}

pub(super) fn decode(format: FileFormat, file: &[u8]) -> Result<Vec<u8>, ImageError> {
    let decoder = open(format, file).map_err(|error| convert(format, error))?;
    let mut raster = vec![0; decoder.total_bytes() as usize];
    decoder.read_image_boxed(&mut raster).map_err(|error| convert(format, error))?;
    Ok(raster)
}

fn open(format: FileFormat, file: &[u8]) -> ImageResult<Box<dyn ImageDecoder + '_>> {
    Ok(match format {
        FileFormat::WebP => Box::new(WebPDecoder::new(Cursor::new(file))?),
        _ => Box::new(BmpDecoder::new(Cursor::new(file))?),
    })
}

/// Returns true if a BMP needs a palette, but its pixels begin right after the info header.
fn bmp_lacks_palette(file: &[u8]) -> Option<bool> {
    let info_bytes = bmp_field(file, 14)?;
    let bits = bmp_field(file, 28)? & 0xffff;
    Some(info_bytes >= 40 && bits <= 8 && bmp_field(file, 10)? <= 14 + info_bytes)
}

fn bmp_field(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?) as usize)
}

/// Returns the colour profile that a `BITMAPV5HEADER` points to.
fn bmp_profile(file: &[u8]) -> Option<&[u8]> {
    let info = file.get(14..)?;
    let field = |offset| bmp_field(info, offset);
    if field(0)? != 124 || info.get(56..60)? != b"DEBM" {
        return None;
    }
    info.get(field(112)?..)?.get(..field(116)?)
}

fn convert(format: FileFormat, error: image::ImageError) -> ImageError {
    match error {
        image::ImageError::Unsupported(error) => ImageError::unsupported(format, error),
        other => ImageError::corrupt(format, other),
    }
}
