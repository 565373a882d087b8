//! Decodes the first frame of a GIF with the `gif` crate.
//!
//! The decoder of `image` would change pixel digests. It adds an alpha channel to an opaque GIF,
//! and crops a frame that exceeds the canvas.

use gif::{ColorOutput, DecodeOptions, Decoder, Frame};

use super::Header;
use crate::ImageError;
use crate::format::FileFormat;
use crate::loss::Loss;
use crate::raster::Shape;

pub(super) fn read_header(file: &[u8]) -> Result<Header, ImageError> {
    let FirstFrame { mut decoder, frame, shape } = open(file, true)?;
    let mut header = Header::new(shape, u64::from(frame.width) * u64::from(frame.height));
    // Metadata may follow the last frame. An error after the first frame does not affect us.
    while let Ok(Some(_)) = decoder.next_frame_info() {
        header.losses = vec![Loss::Frames];
    }
    header.metadata.icc_profile = decoder.icc_profile().map(<[u8]>::to_vec);
    header.metadata.xmp = decoder.xmp_metadata().map(<[u8]>::to_vec);
    Ok(header)
}

pub(super) fn decode(file: &[u8]) -> Result<Vec<u8>, ImageError> {
    let FirstFrame { mut decoder, frame, shape } = open(file, false)?;
    let mut indices = vec![0; decoder.buffer_size()];
    decoder.read_into_buffer(&mut indices).map_err(corrupt)?;
    let palette = decoder.palette().map_err(corrupt)?.as_chunks::<3>().0;
    let mut raster = vec![0; shape.raster_bytes()?];
    let size = shape.pixel_bytes();
    let rows = raster.chunks_exact_mut(shape.row_bytes()).skip(frame.top.into());
    for (row, indices) in rows.zip(indices.chunks_exact(frame.width.into())) {
        for (pixel, &index) in row.chunks_exact_mut(size).skip(frame.left.into()).zip(indices) {
            // Browsers show an index beyond the palette as black.
            let [red, green, blue] = palette.get(usize::from(index)).copied().unwrap_or_default();
            let alpha = if frame.transparent == Some(index) { 0 } else { 255 };
            pixel.copy_from_slice(&[red, green, blue, alpha][..size]);
        }
    }
    Ok(raster)
}

/// A file that has been read up to the pixels of its first frame.
struct FirstFrame<'a> {
    decoder: Decoder<&'a [u8]>,
    frame: Frame<'static>,
    /// The shape of the canvas.
    shape: Shape,
}

fn open(file: &[u8], skip_pixels: bool) -> Result<FirstFrame<'_>, ImageError> {
    let mut options = DecodeOptions::new();
    options.set_color_output(ColorOutput::Indexed);
    options.skip_frame_decoding(skip_pixels);
    let mut decoder = options.read_info(file).map_err(corrupt)?;
    let frame = decoder.next_frame_info().map_err(corrupt)?;
    let frame = frame.filter(|frame| frame.width > 0 && frame.height > 0);
    let frame = frame.ok_or_else(|| corrupt("it has no frame"))?.clone();
    // Like a browser, enlarge the canvas to fit the frame. The rest of the canvas is transparent.
    let width = (u32::from(frame.left) + u32::from(frame.width)).max(decoder.width().into());
    let height = (u32::from(frame.top) + u32::from(frame.height)).max(decoder.height().into());
    let fills_canvas = (width, height) == (frame.width.into(), frame.height.into());
    let alpha = frame.transparent.is_some() || !fills_canvas;
    let shape = Shape { width, height, colours: 3, alpha, sample_bytes: 1 };
    Ok(FirstFrame { decoder, frame, shape })
}

fn corrupt(cause: impl ToString) -> ImageError {
    ImageError::corrupt(FileFormat::Gif, cause)
}
