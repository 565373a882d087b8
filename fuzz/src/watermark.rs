//! Fuzzes how `mark` and `trace` open an uploaded image.

use std::sync::LazyLock;

use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_types::{Background, CopyFormat};
use stegcluster_watermark::{CopyOptions, Embedder, HostImage, Key, SuspectImage};

use crate::images::PIXELS_MAX;

const FORMATS: [CopyFormat; 4] =
    [CopyFormat::Auto, CopyFormat::Jpeg, CopyFormat::Png, CopyFormat::WebP];
const BACKGROUNDS: [Option<Background>; 3] =
    [None, Some(Background::White), Some(Background::Black)];
const POLICIES: [MetadataPolicy; 3] =
    [MetadataPolicy::NoLocation, MetadataPolicy::Drop, MetadataPolicy::Keep];

static EMBEDDER: LazyLock<Embedder> = LazyLock::new(|| Embedder::new(&Key::new([7; 32])));

/// Opens and hashes arbitrary bytes as `trace` does. The image must have the size in its header.
pub fn suspect_image(file: &[u8]) {
    let Some(size) = upright_size(file) else { return };
    let Ok(suspect) = SuspectImage::open(file) else { return };
    assert_eq!(suspect.size(), size);
    suspect.pdq();
}

/// Opens and marks arbitrary bytes as `mark` does. The image and its copy must have the size in the
/// header. The file's length selects the options, so that any image file is a seed.
pub fn host_image(file: &[u8]) {
    let Some(size) = upright_size(file) else { return };
    let mut selector = file.len();
    let options = CopyOptions {
        format: select(&FORMATS, &mut selector),
        background: select(&BACKGROUNDS, &mut selector),
        metadata: select(&POLICIES, &mut selector),
    };
    let Ok(host) = HostImage::open(file, options, &EMBEDDER) else { return };
    assert_eq!([host.width, host.height], size);
    let Ok(copy) = host.embed(&EMBEDDER, 0x9e37_79b9_7f4a_7c15) else { return };
    assert_eq!(SuspectImage::open(&copy.file).map(|copy| copy.size()), Ok(size));
}

/// Returns the width and height that a viewer shows, or `None` if the header is invalid or the
/// image exceeds [`PIXELS_MAX`].
fn upright_size(file: &[u8]) -> Option<[u32; 2]> {
    let shape = ImageFile::open(file).ok()?.upright_shape();
    (shape.width.saturating_mul(shape.height) <= PIXELS_MAX).then_some([shape.width, shape.height])
}

/// Returns one of the choices, and leaves the rest of `selector` for the next call.
fn select<T: Copy>(choices: &[T], selector: &mut usize) -> T {
    let choice = choices[*selector % choices.len()];
    *selector /= choices.len();
    choice
}
