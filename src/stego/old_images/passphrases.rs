//! How earlier versions read a passphrase or a key file.

use stegcluster_types::Digest;
use unicode_normalization::UnicodeNormalization as _;

use crate::payload::normalise::{BYTE_ORDER_MARK, Text, VERBATIM_BYTES_MAX, collect};
use crate::payload::warning::ExtractWarning;

/// Returns what version 0.2.0 used in the place of the digest of a long or binary key.
pub(crate) fn checksum(bytes: &[u8]) -> Text {
    Text::new(format!("sha256:{}", Digest::sha256(bytes)))
}

/// Returns the texts that version 0.1.0 may have used for the passphrase `text`. It normalised
/// nothing, and read only the first line of a file. The list may have duplicates.
pub(crate) fn older_readings(text: &str, has_lines: bool) -> Vec<(Text, ExtractWarning)> {
    let mut readings = Vec::new();
    let line = text.lines().next().filter(|line| line.len() <= VERBATIM_BYTES_MAX);
    if let Some(line) = line {
        let warning =
            if has_lines { ExtractWarning::FirstLineOnly } else { ExtractWarning::NotNormalised };
        let unmarked = line.trim_start_matches(BYTE_ORDER_MARK);
        let forms = [collect(line.chars()), collect(unmarked.nfc()), collect(unmarked.nfd())];
        readings.extend(forms.map(|form| (form, warning)));
    }
    readings.push((Text::new(text.to_owned()), ExtractWarning::NotNormalised));
    readings.retain(|(text, _)| (1..=VERBATIM_BYTES_MAX).contains(&text.len()));
    readings
}
