//! A spread-spectrum watermark in an image's luma, and the search for it in a leak.
//!
//! The watermark has two layers. A periodic *pattern* carries a 64-bit id, and reveals how the
//! image was scaled, cropped and rotated. A *fingerprint* never repeats, and decides who is named.
//! Detection needs the key, but not the original. Anyone with the key can remove or forge both.
//!
//! Begin with [`HostImage::open`] for embedding, and with [`trace()`] for detection.
//!
//! | directory | job |
//! |---|---|
//! | `vision` | image planes, homographies, features and outlines |
//! | `signal` | the pattern, the fingerprint and the error-correcting code |
//! | `detect` | finding the pattern |
//! | `verify` | aligning a suspect image with a recorded one, and comparing them |
//! | `mark` | embedding and its check |
//! | `trace` | the order of the search, and naming recipients |
//!
//! Each directory imports only from those above it.
//!
//! # Terms
//! - The pattern is a sum of weak sinusoids, the *carriers*.
//! - *Pilots* are carriers with known symbols, used for synchronisation. The others carry the id.
//! - A *pattern unit*, or *unit*, is a length that scales with the image: every original has an
//!   area of 1,024² units. Its rectangle in units is its *frame*.
//! - A *warp* is a 2 × 2 matrix from the pixels of a suspect image to units.
//! - Detection is *blind* without the original, and *informed* with it.
//!
//! # Example
//! ```
//! use stegcluster_watermark::{CopyOptions, Embedder, HostImage, Key};
//!
//! let embedder = Embedder::new(&Key::new([7; 32])); // A real key must be random.
//! let original = std::fs::read("../../assets/astronaut.png")?;
//! let host = HostImage::open(&original, CopyOptions::default(), &embedder)?;
//! let copy = host.embed(&embedder, 42)?;
//! assert!(copy.checks.iter().all(|check| check.detected));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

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

pub use detect::detector::Detector;
pub use mark::copy::{CopyOptions, HostImage, MarkedCopy};
pub use mark::embed::Embedder;
pub use mark::error::WatermarkError;
pub use signal::key::Key;
pub use suspect::SuspectImage;
pub use trace::accuse::{CopyScore, Outcome, Scores};
pub use trace::finding::{Findings, Geometry, LocatedImage, Stray};
pub use trace::index::{CopyIndex, ParentCopy, RecordedCopy};
pub use trace::search::{Effort, Query, trace};
pub use verify::original::Original;
pub use verify::thumbnail::Thumbnail;
pub use warning::{Remedy, Warning};
