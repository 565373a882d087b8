//! A spread-spectrum watermark in an image's luma, and the search for it in a leak.
//!
//! The watermark has two layers. A periodic *pattern* carries a 64-bit id, and reveals how the
//! image was scaled, cropped and rotated. A *fingerprint* never repeats, and decides who is named.
//! Detection needs the key, but not the original. Anyone with the key can remove or forge both.
//!
//! To mark, open the original as a [`HostImage`], and call [`HostImage::embed`] for each recipient.
//! Keep a [`RecordedCopy`] of each copy in a [`CopyIndex`], such as [`MemoryIndex`]. To find out
//! who leaked an image, open it as a [`SuspectImage`], and call [`trace()`].
//!
//! A trace is stronger with the original. Keep a [`Reference`] of each in an [`Archive`], and call
//! [`trace_with_references`] instead.
//!
//! # Example
//! ```
//! use stegcluster_watermark::{
//!     CopyOptions, Digest, Embedder, HostImage, Key, MemoryIndex, Query, RecordedCopy,
//!     SuspectImage, trace,
//! };
//!
//! let key = Key::new([7; 32]); // A real key must be random and secret.
//! let id = 0x9e37_79b9_7f4a_7c15; // Give each copy a random id.
//! let original = std::fs::read("../../assets/astronaut.png")?;
//!
//! let embedder = Embedder::new(&key);
//! let host = HostImage::open(&original, CopyOptions::default(), &embedder)?;
//! let copy = host.embed(&embedder, id)?;
//! assert!(copy.checks.iter().all(|check| check.detected));
//!
//! let mut index = MemoryIndex::new(&key);
//! index.insert(RecordedCopy::new(id, Digest::sha256(&original), &host));
//!
//! let suspect = SuspectImage::open(&copy.file)?;
//! let findings = trace(&index, Query::new(&suspect))?;
//! assert!(findings.named().any(|(copy, _)| copy.id == id));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Untrusted files
//! By default, all decoders run in your process. A hostile file can then make one of them panic,
//! loop or use too much memory. After [`subprocess::enable`], all formats but PNG and JPEG are
//! decoded in child processes with limits on time and memory.
//!
//! # Terms
//! - The pattern is a sum of weak sinusoids, the *carriers*.
//! - *Pilots* are carriers with known symbols, used for synchronisation. The others carry the id.
//! - A *pattern unit*, or *unit*, is a length that scales with the image: every original has an
//!   area of 1,024² units. Its rectangle in units is its *frame*.
//! - The fingerprint has a *fine band* and a *low band* of frequencies.
//! - A *page* is an image of dark text or lines on light paper. Their *strokes* carry the
//!   watermark.
//! - A *warp* is a 2 × 2 matrix from the pixels of a suspect image to units.
//! - Detection is *blind* without the original, and *informed* with it.
//!
//! # Source layout
//! Each directory imports only from those above it in this table.
//!
//! | directory | job |
//! |---|---|
//! | `vision` | image planes, homographies, features and outlines |
//! | `signal` | the pattern, the fingerprint and the error-correcting code |
//! | `detect` | finding the pattern |
//! | `verify` | aligning a suspect image with a recorded one, and comparing them |
//! | `mark` | embedding and its check |
//! | `archive` | stored originals, and the choice among them |
//! | `trace` | the order of the search, and naming recipients |

#![warn(missing_docs)]

mod archive;
mod detect;
mod mark;
mod signal;
mod suspect;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod trace;
mod verify;
mod vision;
mod warning;

pub use archive::Archive;
pub use archive::index::{INDEX_VERSION, IndexEntry};
pub use archive::reference::Reference;
pub use detect::detector::Detector;
pub use mark::copy::{CopyOptions, HostImage, MarkedCopy};
pub use mark::embed::Embedder;
pub use mark::error::WatermarkError;
pub use signal::key::Key;
pub use suspect::SuspectImage;
pub use trace::accuse::{CopyScore, Outcome, Scores};
pub use trace::finding::{Findings, Geometry, LocatedImage, SearchLimit, Stray};
pub use trace::index::{CopyIndex, ParentCopy, RecordedCopy, SimilarImage};
pub use trace::memory_index::MemoryIndex;
pub use trace::references::trace_with_references;
pub use trace::search::{Effort, Query, trace};
pub use verify::original::Original;
pub use verify::thumbnail::Thumbnail;
pub use vision::homography::{Point, Quad};
pub use warning::{Improvement, WatermarkWarning};

// The types of other crates that appear in this one's API.
pub use bytes::Bytes;
pub use stegcluster_imaging::loss::Loss;
pub use stegcluster_imaging::metadata::MetadataPolicy;
pub use stegcluster_imaging::pdq::DihedralHashes;
pub use stegcluster_imaging::{ImageError, subprocess};
pub use stegcluster_types::{
    Attack, Background, CopyFormat, Digest, ForgeryCheck, PdqHash, Robustness, RobustnessCheck,
    Signal,
};
