//! Fuzzes the search of `trace`, with an index that has two copies of one small photo.
//!
//! Two steps of a trace take long however small the suspect is, because they try a fixed number of
//! transforms: the search for the periodic pattern, and the alignment with an original. Most inputs
//! skip both, so that the other steps get thousands of runs.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use stegcluster_imaging::decode::{Image, ImageFile, Orientation, Shape, apply_orientation};
use stegcluster_imaging::luma::luma;
use stegcluster_types::PdqHash;
use stegcluster_watermark::{
    CopyIndex, CopyOptions, Detector, Digest, Embedder, HostImage, Key, MemoryIndex, Original,
    Query, RecordedCopy, SimilarImage, SuspectImage, trace,
};

/// Has 256 x 256 pixels. `seeds/make.py` writes it.
const PHOTO: &[u8] = include_bytes!("../seeds/astronaut.jpg");
const LEAKED_ID: u64 = 0x9e37_79b9_7f4a_7c15;
/// The id of a copy that is recorded, but never made.
const UNINVOLVED_ID: u64 = 0x51c6_4e6d_30f9_a2b8;
const EDITS_MAX: usize = 8;
/// Maximum width and height of an edited copy.
const SIDE_MAX: usize = 256;
/// Larger image files are skipped.
const PIXELS_MAX: u64 = (SIDE_MAX * SIDE_MAX) as u64;
/// Each combination of the slow steps runs for one in this many inputs.
const SLOW_INTERVAL: u32 = 64;

/// What all inputs share.
struct Scene {
    index: MemoryIndex,
    originals: [Arc<Original>; 1],
    /// The luma of the leaked copy.
    leak: Image,
}

static SCENE: LazyLock<Scene> = LazyLock::new(|| {
    let key = Key::new([7; 32]);
    let embedder = Embedder::new(&key);
    let digest = Digest::sha256(PHOTO);
    let host = HostImage::open(PHOTO, CopyOptions::default(), &embedder).expect("a valid photo");
    let mut index = MemoryIndex::new(&key);
    for id in [LEAKED_ID, UNINVOLVED_ID] {
        index.insert(RecordedCopy::new(id, digest, &host));
    }
    let copy = host.embed(&embedder, LEAKED_ID).expect("the photo takes a watermark");
    let leak = ImageFile::open(&copy.file).and_then(ImageFile::decode).expect("we wrote it");
    let originals = [Arc::new(Original::open(PHOTO, digest).expect("a valid photo"))];
    Scene { index, originals, leak: luma(&leak, None) }
});

/// The slow steps that the trace of one input takes.
struct SlowSteps {
    searches_pattern: bool,
    aligns_original: bool,
}

impl SlowSteps {
    /// Selects by a checksum. A selector byte would survive most mutations, and the fuzzer would
    /// come to prefer the slow inputs, because they cover more code.
    fn of(input: &[u8]) -> Self {
        match crc32fast::hash(input) % SLOW_INTERVAL {
            0 => Self { searches_pattern: true, aligns_original: true },
            1 => Self { searches_pattern: true, aligns_original: false },
            2 => Self { searches_pattern: false, aligns_original: true },
            _ => Self { searches_pattern: false, aligns_original: false },
        }
    }
}

/// An index that offers no key to the search for the pattern. Its copies can still be scored.
struct WithoutPatterns<'a>(&'a MemoryIndex);

impl CopyIndex for WithoutPatterns<'_> {
    type Error = Infallible;

    fn keys(&self) -> usize {
        0
    }

    fn detector(&self, key: usize) -> Arc<Detector> {
        self.0.detector(key)
    }

    fn ids(&self) -> Vec<&[u64]> {
        self.0.ids()
    }

    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, Infallible> {
        self.0.copy(id)
    }

    fn family(&self, original: Digest) -> impl Iterator<Item = Result<RecordedCopy, Infallible>> {
        self.0.family(original)
    }

    fn similar(&self, distance: &dyn Fn(&PdqHash) -> Option<u32>) -> Vec<SimilarImage> {
        self.0.similar(distance)
    }

    fn copy_at(&self, position: u64) -> Result<Option<RecordedCopy>, Infallible> {
        self.0.copy_at(position)
    }
}

/// Traces an image file. Any other input is a list of edits to a marked copy, five bytes each.
/// The uninvolved copy must never be named.
pub fn tracer(input: &[u8]) {
    let suspect = match ImageFile::open(input) {
        Ok(source) if source.shape().pixels() > PIXELS_MAX => return,
        Ok(source) => match SuspectImage::from_file(source) {
            Ok(suspect) => suspect,
            Err(_) => return,
        },
        Err(_) => {
            let edits = input.as_chunks::<5>().0.iter().take(EDITS_MAX);
            SuspectImage::from_image(&edits.fold(SCENE.leak.clone(), edit))
        }
    };
    let steps = SlowSteps::of(input);
    let originals = if steps.aligns_original { &SCENE.originals[..] } else { &[] };
    let query = Query { originals, ..Query::new(&suspect) };
    let Ok(findings) = if steps.searches_pattern {
        trace(&SCENE.index, query)
    } else {
        trace(&WithoutPatterns(&SCENE.index), query)
    };
    assert!(findings.named().all(|(copy, _)| copy.id == LEAKED_ID));
}

/// Applies one edit to a grey image. The four arguments are shares of a side, in 256ths.
fn edit(image: Image, &[kind, a, b, c, d]: &[u8; 5]) -> Image {
    let width = image.shape.width as usize;
    let height = image.shape.height as usize;
    let share = |length: usize, share: u8| length * usize::from(share) / 256;
    let [left, right] = [a, c].map(|it| share(width, it));
    let [top, bottom] = [b, d].map(|it| share(height, it));
    let at = |x: usize, y: usize| image.raster[y % height * width + x % width];
    match kind % 7 {
        // Crop, and wrap around at the border.
        0 => draw([width - right, height - bottom], |x, y| at(x + left, y + top)),
        // Scale.
        1 => {
            let size = [a, b].map(|it| share(SIDE_MAX, it) + 1);
            draw(size, |x, y| at(x * width / size[0], y * height / size[1]))
        }
        // Add a border.
        2 => draw([left + width + right, top + height + bottom], |x, y| {
            let is_inside = (left..left + width).contains(&x) && (top..top + height).contains(&y);
            if is_inside { at(x - left, y - top) } else { kind }
        }),
        // Cover a rectangle.
        3 => draw([width, height], |x, y| {
            if (left..right).contains(&x) && (top..bottom).contains(&y) { kind } else { at(x, y) }
        }),
        // Shear.
        4 => draw([width, height], |x, y| at(x + share(y, a), y + share(x, b))),
        // Tile.
        5 => draw([a, b].map(|it| share(SIDE_MAX, it) + 1), at),
        _ => {
            let orientation = Orientation::from_exif(a % 8 + 1).expect("1 to 8 are valid");
            apply_orientation(image.clone(), orientation)
        }
    }
}

fn draw(size: [usize; 2], sample: impl Fn(usize, usize) -> u8) -> Image {
    let [width, height] = size.map(|side| side.min(SIDE_MAX));
    let raster = (0..width * height).map(|at| sample(at % width, at / width)).collect();
    let [width, height] = [width, height].map(|side| side as u32);
    Image { shape: Shape { width, height, colours: 1, alpha: false, sample_bytes: 1 }, raster }
}
