//! What a user should know about a secret that was extracted successfully.

use stegcluster_types::Warning;

/// A warning about a successful extraction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ExtractWarning {
    /// The key was only the first of the passphrase's lines.
    #[error(
        "only the first line of the key protects this image, as in stegcluster 0.1.0; if \
         others can guess that line, embed the secret again"
    )]
    FirstLineOnly,
    /// The key was the passphrase without normalisation, or in another normal form.
    #[error(
        "this image needs the passphrase as stegcluster 0.1.0 read it, with its byte order \
         mark, line ending or Unicode form; embed the secret again, and these do not matter"
    )]
    NotNormalised,
    /// The key was the plain SHA-256 of a key file, as in version 0.2.0.
    #[error(
        "this image uses the key file as stegcluster 0.2.0 did, so anybody who knows that \
         file's SHA-256 can read or forge it; embed the secret again"
    )]
    KeyChecksum,
    /// The key was the passphrase without the changes that a chat makes.
    #[error(
        "the passphrase worked after a space at its start or end, a capital first letter or \
         curly quotes were undone"
    )]
    Corrected,
    /// The payload has the format of phase1-steg-cluster.
    #[error(
        "this image comes from phase1-steg-cluster, which stored no file name and did not \
         encrypt"
    )]
    Phase1,
}

impl From<&ExtractWarning> for Warning {
    fn from(warning: &ExtractWarning) -> Self {
        let code = match warning {
            ExtractWarning::FirstLineOnly => "key_first_line_only",
            ExtractWarning::NotNormalised => "key_not_normalised",
            ExtractWarning::KeyChecksum => "key_is_checksum",
            ExtractWarning::Corrected => "passphrase_corrected",
            ExtractWarning::Phase1 => "phase1_format",
        };
        Self::new(code, warning)
    }
}
