//! The names that a client gives to a watermarked copy: [`Recipient`] and [`Title`].
//!
//! People act on these names, so a name must be displayed as it is stored. Both types reject
//! characters that are invisible or that reorder text.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
pub use stegcluster_types::is_invisible;
use unicode_normalization::UnicodeNormalization as _;
use utoipa::ToSchema;

use crate::ident::string_newtype;

/// Longest recipient or title, in bytes of UTF-8.
const NAME_BYTES_MAX: usize = 200;

/// The error from parsing an invalid [`Recipient`] or [`Title`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NameError {
    #[error("a name needs 1 to {NAME_BYTES_MAX} bytes")]
    Length,
    #[error("listings show this text for an erased recipient; choose another name")]
    Reserved,
    #[error("the name has the invisible or control character U+{:04X}; remove it", u32::from(*.0))]
    Invisible(char),
}

/// The person or group that a watermarked copy is for, as named by the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 200)]
pub struct Recipient(String);

/// Tells people which image a copy shows. The default is the original's file name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 200)]
pub struct Title(String);

string_newtype!(Recipient);
string_newtype!(Title);

impl FromStr for Recipient {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.trim() == Self::ERASED { Err(NameError::Reserved) } else { parse(text).map(Self) }
    }
}

impl FromStr for Title {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        parse(text).map(Self)
    }
}

fn parse(text: &str) -> Result<String, NameError> {
    let name = text.trim();
    match name.chars().find(|c| is_invisible(*c)) {
        Some(c) => Err(NameError::Invisible(c)),
        None if (1..=NAME_BYTES_MAX).contains(&name.len()) => Ok(name.to_owned()),
        None => Err(NameError::Length),
    }
}

impl Recipient {
    /// What listings show for an erased recipient.
    pub const ERASED: &str = "(erased)";

    /// Returns the form in which names are compared. See [`folded`].
    pub fn folded(&self) -> String {
        folded(&self.0)
    }

    /// Returns true if `text` has this name as whole words, ignoring case and punctuation. For
    /// example, `photo.anna_b.jpg` has `Anna B.`, and `savanna.jpg` does not have `anna`.
    pub fn occurs_in(&self, text: &str) -> bool {
        let name = fold(&self.0);
        let text = fold(text);
        let name = words(&name);
        !name.is_empty() && words(&text).windows(name.len()).any(|window| window == name)
    }

    /// Returns true if `text` contains any word of this name, even within another word. Ignores
    /// initials and other words of one or two bytes.
    pub fn partly_occurs_in(&self, text: &str) -> bool {
        let text = fold(text);
        words(&fold(&self.0)).iter().any(|word| word.len() > 2 && text.contains(word))
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect()
}

/// Returns the form in which names are compared: lower case, NFKC (Unicode Standard Annex 15), and
/// one space between words.
pub fn folded(text: &str) -> String {
    if text.is_ascii() {
        // A search folds thousands of names, and most need no Unicode tables.
        return text.to_ascii_lowercase().split_whitespace().collect::<Vec<_>>().join(" ");
    }
    fold(text).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns `text` in lower case and NFKC.
pub(super) fn fold(text: &str) -> String {
    // The detour through upper case also equates ß with ss, and final with medial sigma.
    // As in Unicode's case folding, the dotless ı stays a letter of its own.
    let fold_case = |part: &str| part.to_uppercase().chars().flat_map(char::to_lowercase).collect();
    text.nfkc().collect::<String>().split('ı').map(fold_case).collect::<Vec<String>>().join("ı")
}

impl Title {
    /// Returns the last component of `path` as a title, escaped and truncated as needed. Returns
    /// `None` if that component is blank.
    pub fn from_file_name(path: &str) -> Option<Self> {
        let name = escape_invisible(path.rsplit(['/', '\\']).next()?.trim());
        name[..name.floor_char_boundary(NAME_BYTES_MAX)].parse().ok()
    }
}

/// Replaces each invisible or control character with an escape such as `\u{202e}`.
pub fn escape_invisible(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_invisible(c) { escaped.extend(c.escape_unicode()) } else { escaped.push(c) }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recipient(name: &str) -> Recipient {
        name.parse().unwrap()
    }

    #[test]
    fn invisible_characters_are_rejected() {
        for c in "\n\u{1b}\u{85}\u{ad}\u{61c}\u{200b}\u{202e}\u{2066}\u{3164}\u{e0041}".chars() {
            assert_eq!(format!("a{c}b").parse::<Recipient>(), Err(NameError::Invisible(c)));
            assert_eq!(format!("a{c}b").parse::<Title>(), Err(NameError::Invisible(c)));
        }
        for name in ["Zoë O'Neil", "محمد", "שרה", "李雷", "a@b.example"] {
            assert_eq!(recipient(name).as_str(), name);
        }
    }

    #[test]
    fn any_file_name_gives_a_valid_title() {
        let title = |path: &str| Title::from_file_name(path).map(String::from);
        assert_eq!(title("C:\\in/a\u{202e}gpj.exe").unwrap(), "a\\u{202e}gpj.exe");
        assert_eq!(title(&"李".repeat(99)).unwrap(), "李".repeat(66));
        assert_eq!(title("photos/ "), None);
    }

    #[test]
    fn spellings_of_one_name_compare_equal() {
        assert_eq!(recipient("ZOE\u{308}\u{a0} B").folded(), recipient("zoë b").folded());
        assert_eq!(recipient("STRAUSS").folded(), recipient("Strauß").folded());
        assert_ne!(recipient("Sila").folded(), recipient("Sıla").folded());
        assert_ne!(recipient("zoe b").folded(), recipient("zoë b").folded());
    }

    #[test]
    fn names_are_found_in_titles() {
        assert!(recipient("Anna B.").occurs_in("photo.anna_b.jpg"));
        assert!(!recipient("anna").occurs_in("savanna.jpg"));
        assert!(recipient("Mary J. Major").partly_occurs_in("DrMajor.jpg"));
        assert!(!recipient("Mary J. Major").partly_occurs_in("photo.jpg"));
        assert!(!recipient("?").occurs_in("what?.jpg"));
    }
}
