//! The stored form of an [`Original`].
//!
//! A reference is a list of parts, and each part follows its length as a little-endian `u32`. The
//! parts are the image's size, the two planes of its chroma, and then the keypoints and the luma of
//! each layer. The samples of a plane are a grey JPEG or PNG file.

use bytes::Bytes;
use itertools::Itertools as _;
use stegcluster_imaging::decode::Image;
use stegcluster_imaging::{jpeg, png};
use stegcluster_types::Digest;

use crate::archive::index::{self, IndexEntry, POSTINGS_MAX};
use crate::signal::frame::Frame;
use crate::suspect::decode_own_copy;
use crate::verify::original::{Layer, Original};
use crate::vision::chroma::{Chroma, ChromaPlane};
use crate::vision::sift::Features;
use crate::vision::sift::packed::PackedFeatures;

/// The JPEG quality of the luma. `make bench-marks` has the same rates with it as with the original.
const LUMA_QUALITY: u8 = 80;
/// A trace only compares the chroma's means over large cells.
const CHROMA_QUALITY: u8 = 75;

/// What a trace needs of an original, in about 300 kB: its luma at about 2 megapixels, its
/// reduced chroma, and its coarse keypoints. **It shows the unmarked image, so keep it private.**
#[derive(Debug, Clone)]
pub struct Reference {
    frame: Frame,
    /// Both are empty if the original's chroma is corrupt.
    chroma: [Bytes; 2],
    layers: Vec<StoredLayer>,
}

#[derive(Debug, Clone)]
struct StoredLayer {
    keypoints: PackedFeatures,
    luma: Bytes,
}

impl Reference {
    /// Compresses `original`, and finds its keypoints.
    pub fn new(original: &Original) -> Self {
        let count = POSTINGS_MAX / original.layers.len();
        let store = |layer: &Layer| StoredLayer {
            keypoints: PackedFeatures::new(&Features::coarse(&layer.image()), count),
            luma: encode_luma(&layer.luma),
        };
        let chroma = original.chroma.as_ref().map(|it| it.planes.each_ref().map(encode_chroma));
        Self {
            frame: original.frame,
            chroma: chroma.unwrap_or_default(),
            layers: original.layers.iter().map(store).collect(),
        }
    }

    /// Returns the bytes to store.
    pub fn to_bytes(&self) -> Vec<u8> {
        let size = self.frame.pixels.map(|side| (side as u32).to_le_bytes());
        let head = [size.as_flattened(), &self.chroma[0], &self.chroma[1]];
        let layers = self.layers.iter().flat_map(|layer| [layer.keypoints.bytes(), &layer.luma]);
        let mut bytes = Vec::new();
        for part in head.into_iter().chain(layers) {
            bytes.extend((part.len() as u32).to_le_bytes());
            bytes.extend(part);
        }
        bytes
    }

    /// Reads the result of [`Self::to_bytes`]. It checks only the lengths, so the caller must detect
    /// corruption.
    pub fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let mut parts = Vec::new();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (length, tail) = rest.split_first_chunk()?;
            let (part, tail) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            parts.push(bytes.slice_ref(part));
            rest = tail;
        }
        let ([size, blue, red], layers) = parts.split_first_chunk()?;
        let (&[width, height], []) = size.as_chunks() else { return None };
        let (layers @ [_, ..], []) = layers.as_chunks() else { return None };
        let layer = |[keypoints, luma]: &[Bytes; 2]| {
            let keypoints = PackedFeatures::from_bytes(keypoints)?;
            Some(StoredLayer { keypoints, luma: luma.clone() })
        };
        Some(Self {
            frame: Frame { pixels: [width, height].map(|side| u32::from_le_bytes(side) as usize) },
            chroma: [blue.clone(), red.clone()],
            layers: layers.iter().map(layer).collect::<Option<_>>()?,
        })
    }

    /// Returns the entry by which [`Archive::scan`](crate::Archive::scan) offers this reference.
    /// That takes a few milliseconds, so store the entry.
    pub fn index_entry(&self) -> IndexEntry {
        index::entry(&self.keypoints().collect_vec())
    }

    /// Returns the keypoints of each layer.
    pub(crate) fn keypoints(&self) -> impl Iterator<Item = &PackedFeatures> {
        self.layers.iter().map(|layer| &layer.keypoints)
    }

    /// Decompresses the original of the marked file with the digest `sha256`. Returns `None` if the
    /// reference is corrupt.
    pub fn original(&self, sha256: Digest) -> Option<Original> {
        let layer =
            |it: &StoredLayer| Some(Layer::reduced(decode_own_copy(&it.luma).ok()?, self.frame));
        let [blue, red] = self.chroma.each_ref().map(|plane| decode_chroma(plane));
        Some(Original {
            sha256,
            layers: self.layers.iter().map(layer).collect::<Option<_>>()?,
            chroma: blue.zip(red).map(|planes| Chroma { planes: planes.into() }),
            frame: self.frame,
        })
    }
}

/// A graphic with many sharp edges, such as a page of text, is smaller without loss. For anything
/// else, trying that would only take time.
fn encode_luma(luma: &Image) -> Bytes {
    let lossy = encode_lossy(luma, LUMA_QUALITY);
    let exceeds_a_bit_per_pixel = 8 * lossy.len() > luma.raster.len();
    if exceeds_a_bit_per_pixel && png::is_graphic(luma) {
        return std::cmp::min_by_key(png::encode(luma), lossy, Bytes::len);
    }
    lossy
}

/// Returns a JPEG, unless a side is too long for that format.
fn encode_lossy(samples: &Image, quality: u8) -> Bytes {
    jpeg::compress(samples, quality).map_or_else(|_| png::encode(samples), |it| it.file.into())
}

/// Returns the plane's scale as two little-endian `f64`, followed by its samples.
fn encode_chroma(plane: &ChromaPlane) -> Bytes {
    let scale = plane.scale.map(f64::to_le_bytes);
    [scale.as_flattened(), &encode_lossy(&plane.samples, CHROMA_QUALITY)].concat().into()
}

fn decode_chroma(bytes: &[u8]) -> Option<ChromaPlane> {
    let (scale_x, rest) = bytes.split_first_chunk()?;
    let (scale_y, file) = rest.split_first_chunk()?;
    let scale = [*scale_x, *scale_y].map(f64::from_le_bytes);
    Some(ChromaPlane { samples: decode_own_copy(file).ok()?, scale })
}
