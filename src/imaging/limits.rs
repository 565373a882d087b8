//! Limits on the images that are decoded, and on the resources of a decoder.

/// Maximum number of pixels in a cover, checked before decoding.
pub const COVER_PIXELS_MAX: u64 = 256 * 1024 * 1024;
/// Maximum number of scans in a JPEG. Even a tiny scan can cost a pass over the whole
/// image. Progressive files have about ten.
pub(crate) const JPEG_SCANS_MAX: usize = 64;
/// Maximum size of a JPEG's Huffman and quantisation tables. The decoder expands each one, which
/// takes 0.1 s for a megabyte. This is enough for eight full tables in each scan.
pub(crate) const JPEG_TABLE_BYTES_MAX: usize = 256 * 1024;
/// Maximum memory that an image decoder may allocate.
pub const DECODE_BYTES_MAX: u64 = 2048 * 1024 * 1024;
/// Maximum width and height of an image. Decoders and filters buffer whole rows.
pub(crate) const IMAGE_SIDE_PIXELS_MAX: u32 = 256 * 1024;
/// Maximum size of a colour profile, and of a block of EXIF or XMP data. A larger block is ignored,
/// and so is a larger profile in a PNG. In other formats, a larger profile is an error.
pub(crate) const IMAGE_METADATA_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Memory for a decoder's process, in addition to what its file and its image need.
pub(crate) const DECODER_BASE_BYTES: u64 = 24 * 1024 * 1024;
/// Address space for a decoder's stack. That is the usual limit of Linux.
pub(crate) const DECODER_STACK_BYTES: u64 = 8 * 1024 * 1024;
/// Address space for the program itself, if a decoder's process cannot measure it without `/proc`.
pub(crate) const DECODER_PROGRAM_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// CPU time for a decoder's process, in addition to what its pixels need.
pub(crate) const DECODER_BASE_CPU_S: u64 = 5;
/// A decoder's process gets at most one more second of CPU time for this many pixels.
pub(crate) const DECODER_PIXELS_PER_CPU_S: u64 = 250_000;
/// Pixels without compressed data behind them are cheap: this many get one second of CPU time.
pub(crate) const DECODER_FLAT_PIXELS_PER_CPU_S: u64 = 8_000_000;
/// This much of a file justifies one more second of CPU time.
pub(crate) const DECODER_FILE_BYTES_PER_CPU_S: u64 = 25_000;
/// Maximum CPU time of a decoder's process, whatever its file declares.
pub(crate) const DECODER_CPU_S_MAX: u64 = 120;
/// A decoder's process is killed after this multiple of its CPU time has passed on the clock.
pub(crate) const DECODER_TIMEOUT_FACTOR: u64 = 4;

// An image of the largest size, eight bytes a pixel, must fit the decoder's budget.
const _: () = assert!(COVER_PIXELS_MAX * 8 <= DECODE_BYTES_MAX);
