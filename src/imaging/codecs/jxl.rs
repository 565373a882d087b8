//! Decodes the first frame of a JPEG XL file with `jxl-oxide`, which also applies the orientation.

use heifer_isobmff::BoxIter;
use jxl_oxide::frame::{BlendMode, Encoding};
use jxl_oxide::image::BitDepth;
use jxl_oxide::{AllocTracker, AuxBoxData, JxlImage};
use stegcluster_types::Digest;

use super::Header;
use crate::ImageError;
use crate::colour::{self, Cicp};
use crate::format::FileFormat;
use crate::loss::Loss;
use crate::raster::Shape;

const FORMAT: FileFormat = FileFormat::JpegXl;
/// By how much the sections may exceed the file. A truncated animation still has its first frame.
const MISSING_BYTES_MAX: usize = 16 << 20;

pub(super) fn read_header(file: &[u8]) -> Result<Header, ImageError> {
    let (image, shape) = open(file)?;
    let metadata = &image.image_header().metadata;
    let is_cmyk = image.pixel_format().has_black();
    let is_var_dct = image.frame_header(0).is_some_and(|frame| frame.encoding == Encoding::VarDct);
    // The library holds each channel several times, as 32-bit samples. Layers and reference frames
    // stay in memory until the first visible frame is complete.
    let channels = 3 + metadata.ec_info.len() as u64;
    let frames = (0..).map_while(|index| image.frame(index)).map(|frame| frame.header());
    let hidden = frames.take_while(|frame| !frame.is_keyframe());
    // With these modes, the library's result differs from the conformance suite's PNG.
    let mut modes =
        hidden.clone().chain(image.frame_header(0)).map(|frame| frame.blending_info.mode);
    if modes.any(|mode| matches!(mode, BlendMode::Mul | BlendMode::MulAdd)) {
        return Err(ImageError::unsupported(FORMAT, "its layers are multiplied"));
    }
    let area = |width: u32, height: u32| (u64::from(width) + 64) * (u64::from(height) + 64);
    let hidden = hidden.map(|frame| area(frame.color_sample_width(), frame.color_sample_height()));
    let pixels = hidden.fold(area(shape.width, shape.height), u64::saturating_add);
    let working_bytes = pixels.saturating_mul(12 * channels).saturating_add(2 * file.len() as u64);

    let mut header = Header::new(shape, working_bytes);
    header.coded_sha256 = codestream_digest(file);
    header.is_lossy = metadata.xyb_encoded || is_var_dct;
    header.note(Loss::Frames, image.num_loaded_keyframes() > 1);
    header.note(Loss::Cmyk, is_cmyk);
    let cicp = cicp(&image);
    let is_hdr = cicp.is_some_and(Cicp::is_hdr);
    // Floating-point samples may exceed white. They are clipped.
    let is_float = matches!(metadata.bit_depth, BitDepth::FloatSample { .. });
    header.note(Loss::Hdr, is_hdr || is_float);
    let mut boxes = BoxIter::new(file).map_while(Result::ok);
    header.note(Loss::GainMap, boxes.any(|part| part.header.box_type.0 == *b"jhgm"));
    if is_cmyk {
        let tables = colour::cmyk_working_bytes(image.original_icc());
        header.working_bytes = header.working_bytes.saturating_add(tables);
    } else if !is_hdr && (image.original_icc().is_some() || cicp != Some(Cicp::SRGB)) {
        // The library only approximates the profile of samples that it does not convert.
        let stored = if metadata.xyb_encoded { None } else { image.original_icc() };
        header.metadata.icc_profile =
            Some(stored.map_or_else(|| image.rendered_icc(), <[u8]>::to_vec));
    }
    if let Some(AuxBoxData::Data(exif)) = header.readable(image.aux_boxes().first_exif().map(Some))
    {
        let start = exif.tiff_header_offset() as usize;
        header.metadata.exif = exif.payload().get(start..).map(<[u8]>::to_vec);
    }
    if let AuxBoxData::Data(xmp) = image.aux_boxes().first_xml() {
        header.metadata.xmp = Some(xmp.to_vec());
    }
    Ok(header)
}

/// Hashes the codestream in a container (ISO/IEC 18181-2). Returns `None` for a bare codestream.
fn codestream_digest(file: &[u8]) -> Option<Digest> {
    const PART_INDEX_BYTES: usize = 4;
    if file.starts_with(b"\xff\x0a") || BoxIter::new(file).any(|part| part.is_err()) {
        return None;
    }
    let parts = BoxIter::new(file).flatten().filter_map(|part| match &part.header.box_type.0 {
        b"jxlc" => Some(part.content),
        b"jxlp" => part.content.get(PART_INDEX_BYTES..),
        _ => None,
    });
    Some(Digest::sha256_parts(parts))
}

pub(super) fn decode(file: &[u8]) -> Result<Vec<u8>, ImageError> {
    let (image, shape) = open(file)?;
    let render = image.render_frame(0).map_err(corrupt)?;
    let mut stream = render.stream();
    let channels = stream.channels() as usize;
    let is_cmyk = image.pixel_format().has_black();
    if channels != usize::from(shape.colours + u8::from(is_cmyk) + u8::from(shape.alpha)) {
        return Err(ImageError::unsupported(FORMAT, "unexpected channels"));
    }
    let mut raster = vec![0; shape.pixels() as usize * channels * usize::from(shape.sample_bytes)];
    if shape.sample_bytes == 1 {
        stream.write_to_buffer(&mut raster);
    } else {
        let mut samples = vec![0_u16; shape.width as usize * channels];
        for row in raster.as_chunks_mut().0.chunks_exact_mut(samples.len()) {
            stream.write_to_buffer(&mut samples);
            row.iter_mut().zip(&samples).for_each(|(bytes, sample)| *bytes = sample.to_be_bytes());
        }
    }
    if is_cmyk {
        // In JPEG XL, 0 means full ink.
        let inks = raster.chunks_exact_mut(channels).flat_map(|pixel| &mut pixel[..4]);
        inks.for_each(|ink| *ink = !*ink);
        colour::cmyk_to_srgb(&mut raster, shape.alpha, image.original_icc())
            .map_err(|error| ImageError::unsupported(FORMAT, format!("CMYK profile: {error}")))?;
    }
    let extra_channels = &image.image_header().metadata.ec_info;
    if extra_channels.iter().find_map(|channel| channel.alpha_associated()) == Some(true) {
        colour::unpremultiply(&mut raster, shape);
    }
    if let Some(cicp) = cicp(&image).filter(|cicp| cicp.is_hdr()) {
        cicp.tone_map(&mut raster, shape)
            .ok_or_else(|| ImageError::unsupported(FORMAT, "unknown colour primaries"))?;
    }
    Ok(raster)
}

/// Indexes all frames, without decoding them.
fn open(file: &[u8]) -> Result<(JxlImage, Shape), ImageError> {
    // The library allocates the size that a section claims before it reads the section.
    let section_bytes_max = file.len() + MISSING_BYTES_MAX;
    let tracker = AllocTracker::with_limit(section_bytes_max);
    let image = JxlImage::builder().alloc_tracker(tracker.clone()).read(file).map_err(corrupt)?;
    // The caller limits the memory for the pixels.
    tracker.expand_limit(usize::MAX - section_bytes_max);
    let format = image.pixel_format();
    let is_deep = image.image_header().metadata.bit_depth.bits_per_sample() > 8;
    let shape = Shape {
        width: image.width(),
        height: image.height(),
        colours: if format.is_grayscale() { 1 } else { 3 },
        alpha: format.has_alpha(),
        sample_bytes: if is_deep && !format.has_black() { 2 } else { 1 },
    };
    shape.raster_bytes()?;
    if image.num_loaded_keyframes() == 0 {
        return Err(corrupt("it is truncated"));
    }
    Ok((image, shape))
}

fn cicp(image: &JxlImage) -> Option<Cicp> {
    let [primaries, transfer, ..] = image.rendered_cicp()?;
    Some(Cicp { primaries: primaries.into(), transfer: transfer.into() })
}

fn corrupt(cause: impl ToString) -> ImageError {
    ImageError::corrupt(FORMAT, cause)
}
