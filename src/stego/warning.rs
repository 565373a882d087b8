//! The warnings of a successful embed.

use stegcluster_imaging::loss::Loss;
use stegcluster_types::{Remedy, Warning};

use super::safety::Risk;

/// A warning for the user about a successful embed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EmbedWarning {
    /// The result is a PNG, because the secret does not fit into the JPEG.
    #[error("the result is a PNG, because the JPEG holds only {available_bytes} bytes")]
    JpegTooSmall {
        /// The capacity of the JPEG.
        available_bytes: u64,
    },
    /// The result is a PNG, because the coefficients of this JPEG cannot be changed.
    #[error("the result is a PNG, because the JPEG cannot be changed: {cause}")]
    JpegUnsuitable {
        /// What is unusual about the JPEG.
        cause: String,
    },
    /// Somebody may read, detect or lose a secret.
    #[error("{0}")]
    Risk(Risk),
    /// An attacker who has the image can find the passphrase.
    #[error(
        "this passphrase is easy to guess, so whoever has the image may read the secret; use five \
         random words, or a generated passphrase"
    )]
    GuessablePassphrase,
    /// A robust secret needs a change that may show in flat areas.
    #[error(
        "sky, skin and other flat areas may look mottled; look at the result, and use a \
         shorter secret or a photo with more texture"
    )]
    Visible,
    /// The result tells where the cover was taken.
    #[error("the image has the GPS position where the photo was taken")]
    Position,
    /// The result has no location, but has text that may name one.
    #[error("the image keeps free text, such as a caption or keywords, which may name a place")]
    FreeText,
    /// The result lacks a part of the cover.
    #[error("{0}")]
    Loss(Loss),
}

impl From<&EmbedWarning> for Warning {
    fn from(warning: &EmbedWarning) -> Self {
        let (code, remedy) = match warning {
            EmbedWarning::Loss(loss) => return loss.into(),
            EmbedWarning::Position => ("location_kept", Some(Remedy::RemoveLocation)),
            EmbedWarning::FreeText => ("text_kept", Some(Remedy::RemoveMetadata)),
            EmbedWarning::GuessablePassphrase => ("weak_passphrase", None),
            EmbedWarning::Visible => ("visible", None),
            EmbedWarning::JpegTooSmall { .. } | EmbedWarning::JpegUnsuitable { .. } => {
                ("became_png", None)
            }
            EmbedWarning::Risk(Risk::NoPassphrase) => ("no_passphrase", None),
            EmbedWarning::Risk(Risk::NoSafeSize(_)) => ("no_safe_size", None),
            EmbedWarning::Risk(Risk::AboveSafeSize { .. }) => ("above_safe_size", None),
            EmbedWarning::Risk(Risk::ReusedCover) => ("cover_reused", None),
            EmbedWarning::Risk(Risk::OverwrittenSecret) => ("secret_overwritten", None),
        };
        Self { remedy, ..Self::new(code, warning) }
    }
}

/// Returns the warnings of an embed. `overwrites` is true if the cover had a secret.
pub(crate) fn warnings(risk: Option<Risk>, overwrites: bool, losses: &[Loss]) -> Vec<EmbedWarning> {
    let risks = risk.into_iter().chain(overwrites.then_some(Risk::OverwrittenSecret));
    risks.map(EmbedWarning::Risk).chain(losses.iter().cloned().map(EmbedWarning::Loss)).collect()
}
