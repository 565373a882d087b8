//! Makes the file names of copies. They are valid on Linux, macOS and Windows.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use stegcluster_types::Digest;
use unicode_normalization::char::is_combining_mark;
use utoipa::ToSchema;

use stegcluster_api::record::{Recipient, is_joiner};

/// The name of the CSV file that lists the copies of a delivery.
pub const MANIFEST_NAME: &str = "manifest.csv";
/// The longest name that file systems allow.
const FILE_NAME_BYTES_MAX: usize = 255;
/// The rest is for a hash and an extension.
const DIRECTORY_BYTES_MAX: usize = 120;
/// That is at most 192 bytes, which leaves room for the original's name.
const SUFFIX_CHARS_MAX: usize = 48;
/// The hexadecimal digits that tell two similar names apart.
const HASH_DIGITS: usize = 8;
/// A spreadsheet runs a cell with such a start as a formula.
const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

/// A recipient's name as it stands in paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SafeName {
    /// The name of the directory with the recipient's copies.
    pub directory: String,
    /// What the name of a copy has before its extension, if the recipient has no directory.
    pub suffix: String,
}

impl SafeName {
    /// Makes `name` safe, and bounds its bytes. `has_twin` is true if the directory must differ
    /// from that of a name with another case.
    pub fn new(name: &str, has_twin: bool) -> Self {
        let is_spelling = |c: char| c.is_alphanumeric() || is_combining_mark(c) || is_joiner(c);
        let safe = |c: char| if is_spelling(c) || "-_.@+".contains(c) { c } else { '_' };
        let suffix = name.chars().take(SUFFIX_CHARS_MAX).map(safe).collect();
        Self { directory: directory(name, has_twin), suffix }
    }

    /// Returns the name of a copy beside other recipients' copies: `photo.press.jpg` for
    /// `photo.jpg` and `press`.
    pub fn copy_name(&self, original: &str, media_type: &str) -> String {
        let (stem, extension) = stem_and_extension(original, media_type);
        bounded(stem, &format!(".{}.{extension}", self.suffix))
    }

    /// Returns true if `file`, the path of a copy in its delivery, has this name in any case.
    pub fn is_in(&self, file: &str) -> bool {
        let [file, directory, suffix] =
            [file, &self.directory, &self.suffix].map(str::to_lowercase);
        let (stem, _) = stem_and_extension(&file, "");
        file.starts_with(&format!("{directory}/")) || stem.ends_with(&format!(".{suffix}"))
    }
}

/// Returns the name of a copy in its recipient's directory: the original's name, with an extension
/// that suits `media_type`.
pub fn delivered_name(original: &str, media_type: &str) -> String {
    let (stem, extension) = stem_and_extension(original, media_type);
    bounded(stem, &format!(".{extension}"))
}

/// Returns true if `mark` may have put a recipient into `file_name`, as in `photo.press.jpg`.
pub fn may_have_recipient(file_name: &str) -> bool {
    let (stem, _) = stem_and_extension(file_name, "");
    stem.contains('.')
}

/// Returns the `file_name` of a copy without the recipients that `mark` has added, and without its
/// `recipient`, if that is known. The start of the file's `digest` takes their place, and tells it
/// from the original and from other recipients' copies.
pub fn without_recipient(file_name: &str, digest: Digest, recipient: Option<&Recipient>) -> String {
    let name = file_name.rsplit(['/', '\\']).next().unwrap_or_default();
    let (stem, _) = name.split_once('.').unwrap_or((name, ""));
    let (_, extension) = name.rsplit_once('.').unwrap_or_default();
    let has_name = recipient.is_some_and(|recipient| recipient.partly_occurs_in(stem));
    if !has_name && !may_have_recipient(name) {
        return name.to_owned();
    }
    let stem = if has_name { "image" } else { stem };
    format!("{stem}~{}.{extension}", &digest.to_string()[..HASH_DIGITS])
}

/// Joins `stem` and `ending`. A stem that is too long gets a hash in place of its end.
fn bounded(stem: &str, ending: &str) -> String {
    if stem.len() + ending.len() <= FILE_NAME_BYTES_MAX {
        return format!("{stem}{ending}");
    }
    let ending = format!("{}{ending}", hash_suffix(stem));
    format!(
        "{}{ending}",
        &stem[..stem.floor_char_boundary(FILE_NAME_BYTES_MAX.saturating_sub(ending.len()))]
    )
}

/// Returns `~` and a short hash of `name`, which tells it from others that are shortened alike.
pub fn hash_suffix(name: &str) -> String {
    format!("~{}", &Digest::sha256(name.as_bytes()).to_string()[..HASH_DIGITS])
}

/// Splits the last component of `file_name`. Replaces an extension that misstates `media_type`.
fn stem_and_extension<'a>(file_name: &'a str, media_type: &str) -> (&'a str, &'a str) {
    let name = file_name.rsplit(['/', '\\']).next().unwrap_or_default();
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let suitable: &[&str] = match media_type {
        "image/jpeg" => &["jpg", "jpeg", "jpe", "jfif"],
        "image/webp" => &["webp"],
        _ => &["png"],
    };
    let is_suitable = suitable.iter().any(|it| it.eq_ignore_ascii_case(extension));
    (stem, if is_suitable { extension } else { suitable[0] })
}

/// Returns the name itself if it is a portable file name. Otherwise the result ends with a hash of
/// the name, so that it does not depend on the rest of the list.
fn directory(name: &str, has_twin: bool) -> String {
    let start = &name[..name.floor_char_boundary(DIRECTORY_BYTES_MAX)];
    // Only a hash has a `~`, so that no name can imitate another's directory.
    let safe = start.replace(|c| "/\\:*?\"<>|~".contains(c), "_");
    // The manifest would have to escape such a name, and a mail merge would then miss the file.
    let has_formula = safe.split(';').skip(1).any(starts_formula);
    let safe = if has_formula { safe.replace(';', "_") } else { safe };
    // Such a start would hide the file, or look like a flag or a spreadsheet's formula.
    let safe = safe.trim_start_matches(['.', '-', '+', '=', '@']).trim_end_matches(['.', ' ']);
    let is_reserved = is_reserved(safe);
    if safe == name && !has_twin && !is_reserved {
        return name.to_owned();
    }
    let safe = if is_reserved { safe.replace('.', "_") } else { safe.to_owned() };
    safe + &hash_suffix(name)
}

/// Returns true if a spreadsheet may run a cell that begins with `text`. It may skip spaces and
/// quotes. Apostrophes count too, so that the reader of a manifest knows which of them were added.
pub fn starts_formula(text: &str) -> bool {
    let is_skipped = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    text.trim_start_matches(is_skipped).starts_with(FORMULA_STARTS)
}

/// Returns true for the manifest's name, and for the devices of Windows.
fn is_reserved(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let stem = name.split('.').next().unwrap_or_default();
    let is_port = stem.len() == 4
        && ["com", "lpt"].contains(&stem.trim_end_matches(|c: char| c.is_ascii_digit()));
    name == MANIFEST_NAME || is_port || ["con", "prn", "aux", "nul"].contains(&stem)
}

/// Decodes a name such as `=?utf-8?B?TcO8bGxlcg==?=` (RFC 2047), as .NET uploads it. Returns `None`
/// for any other name.
pub fn decode_encoded_word(name: &str) -> Option<String> {
    const START: &str = "=?utf-8?B?";
    let (start, rest) = name.split_at_checked(START.len())?;
    if !start.eq_ignore_ascii_case(START) {
        return None;
    }
    String::from_utf8(STANDARD.decode(rest.strip_suffix("?=")?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_keeps_its_marks_and_joiners() {
        for name in ["ป้อม", "ป๋อม", "लक्ष्मी", "Jose\u{301}", "علی\u{200c}رضا"]
        {
            let expected = SafeName { directory: name.to_owned(), suffix: name.to_owned() };
            assert_eq!(SafeName::new(name, false), expected);
        }
    }

    #[test]
    fn long_names_are_shortened_and_stay_different() {
        let recipient = SafeName::new(&"𠮷".repeat(50), false);
        let originals = ["1", "2"].map(|number| "写".repeat(84) + number);
        let beside = originals.each_ref().map(|it| recipient.copy_name(it, "image/jpeg"));
        let delivered = originals.each_ref().map(|it| delivered_name(it, "image/jpeg"));
        for [first, second] in [beside, delivered] {
            assert!(first.len() <= FILE_NAME_BYTES_MAX && first.ends_with(".jpg"), "{first}");
            assert_ne!(first, second);
        }
    }
}
