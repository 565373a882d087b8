//! The names that a client gives to a watermarked copy: [`Recipient`] and [`Title`].
//!
//! People act on these names, so both types reject characters that are invisible or that reorder
//! text. A joiner that belongs to the spelling is allowed, and a record stores it as an escape.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;
use utoipa::ToSchema;

use super::invisible::{escape_all_invisible, find_invisible, unescape_joiners};
use crate::mail_address::{has_address, split_mailbox};

/// Longest recipient or title, in bytes of UTF-8 as a record stores it.
const NAME_BYTES_MAX: usize = 200;

/// The error from parsing an invalid [`Recipient`] or [`Title`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NameError {
    #[error("a name needs 1 to {NAME_BYTES_MAX} bytes, including its mail address")]
    Length,
    #[error("listings show this text for an erased recipient; choose another name")]
    Reserved,
    #[error("the name has the invisible or control character U+{:04X}; remove it", u32::from(*.0))]
    Invisible(char),
}

/// The person or group that a watermarked copy is for: a name, or `Name <mail address>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 200)]
pub struct Recipient(String);

/// Tells people which image a copy shows. The default is the original's file name. The command
/// and the dashboard add its subdirectories below the directory that they were given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 200)]
pub struct Title(String);

/// Implements the conversions of a name. It is displayed with its joiners, and stored with escapes.
macro_rules! name_conversions {
    ($name:ident) => {
        impl $name {
            /// Returns the text to show.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns the text that a record stores, which has no invisible character.
            pub fn stored(&self) -> String {
                escape_all_invisible(&self.0)
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;

            fn try_from(text: String) -> Result<Self, NameError> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.stored()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

name_conversions!(Recipient);
name_conversions!(Title);

/// Serializes an optional name for a response, with its joiners instead of their escapes.
pub(crate) fn serialize_shown<S: serde::Serializer>(
    name: &Option<impl ToString>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    name.as_ref().map(ToString::to_string).serialize(serializer)
}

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
    if let Some(c) = find_invisible(name) {
        return Err(NameError::Invisible(c));
    }
    if !(1..=NAME_BYTES_MAX).contains(&escape_all_invisible(name).len()) {
        return Err(NameError::Length);
    }
    Ok(unescape_joiners(name))
}

/// What tells two recipients apart: the name and the mail address, both [`folded`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Person {
    /// The name without the address.
    pub name: String,
    /// `None` if the recipient was recorded without one.
    pub address: Option<String>,
}

impl Recipient {
    /// What listings show for an erased recipient.
    pub const ERASED: &str = "(erased)";

    /// Returns the whole stored text in the form in which it is compared. See [`folded`].
    pub fn folded(&self) -> String {
        folded(&self.stored())
    }

    /// Returns the name without the mail address.
    pub fn name(&self) -> &str {
        match split_mailbox(&self.0) {
            Some((name, _)) if !name.is_empty() => name,
            _ => &self.0,
        }
    }

    /// Returns the mail address after the name, if there is one.
    pub fn address(&self) -> Option<&str> {
        let (name, address) = split_mailbox(&self.0)?;
        (!name.is_empty() && !address.is_empty()).then_some(address)
    }

    /// Returns what tells this recipient from others.
    pub fn person(&self) -> Person {
        Person { name: folded(self.name()), address: self.address().map(folded) }
    }

    /// Returns true if a request for `self` means `other`. `Tom` selects everybody of that name,
    /// `Tom <t@example.org>` one of them, and `Tom <>` the one without an address. An address alone
    /// selects everybody who has it.
    pub fn selects(&self, other: &Self) -> bool {
        let is_plain_name = self.name() == self.as_str();
        let (wanted, other) = (self.person(), other.person());
        wanted.name == other.name && (is_plain_name || wanted.address == other.address)
            || is_plain_name && other.address == Some(wanted.name)
    }

    /// Returns true if a copy for `other` is one for this recipient. With the same address,
    /// another case does not make another person.
    pub fn is_same(&self, other: &Self) -> bool {
        self == other || self.address().is_some() && self.person() == other.person()
    }

    /// Returns the request that [selects](Self::selects) nobody but this recipient.
    pub fn selector(&self) -> String {
        format!("{} <{}>", self.name(), self.address().unwrap_or_default())
    }

    /// Returns the [selector](Self::selector) as a request. It may be too long for a record.
    pub fn without_namesakes(&self) -> Self {
        Self(self.selector())
    }

    /// Returns true if `text` has the name as whole words, ignoring case and punctuation. For
    /// example, `photo.anna_b.jpg` has `Anna B.`, and `savanna.jpg` does not have `anna`. The whole
    /// address counts too.
    pub fn occurs_in(&self, text: &str) -> bool {
        let text = fold(text);
        let text = words(&text);
        [self.name()].into_iter().chain(self.address()).any(|part| {
            let part = fold(part);
            let part = words(&part);
            !part.is_empty() && text.windows(part.len()).any(|window| window == part)
        })
    }

    /// Returns true if `text` contains any word of the name, even within another word. Ignores
    /// mail addresses, and initials and other words of one or two bytes.
    pub fn partly_occurs_in(&self, text: &str) -> bool {
        let text = fold(text);
        let name = fold(self.name());
        let parts = name.split_whitespace().filter(|part| !has_address(part));
        parts.flat_map(words).any(|word| word.len() > 2 && text.contains(word))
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
        let name = escape_all_invisible(path.rsplit(['/', '\\']).next()?.trim());
        name[..name.floor_char_boundary(NAME_BYTES_MAX)].parse().ok()
    }

    /// Like [`Self::from_file_name`], but keeps as many of the last directories as fit. `path` has
    /// slashes between its components.
    pub fn from_path(path: &str) -> Option<Self> {
        let escaped = escape_all_invisible(path);
        let shorter = escaped.match_indices('/').map(|(at, _)| &escaped[at + 1..]);
        let endings = std::iter::once(escaped.as_str()).chain(shorter);
        let mut endings = endings.skip_while(|ending| ending.len() > NAME_BYTES_MAX);
        endings.find_map(|ending| ending.parse().ok()).or_else(|| Self::from_file_name(path))
    }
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
    fn joiner_of_a_script_is_shown_and_is_stored_as_an_escape() {
        for (name, escape) in [
            ("علی\u{200c}رضا", "\\u{200c}"),
            ("ශ්\u{200d}රී", "\\u{200d}"),
            ("葛\u{e0100}城", "\\u{e0100}"),
            ("❤\u{fe0f}\u{200d}🔥", "\\u{fe0f}\\u{200d}"),
        ] {
            let stored = String::from(recipient(name));
            assert!(stored.contains(escape) && !stored.contains(stegcluster_types::is_invisible));
            assert_eq!(recipient(&stored).as_str(), name);
        }
        // These would look like another name.
        for name in ["An\u{200c}na", "\u{200c}علی", "علی \u{200c}رضا"] {
            assert_eq!(name.parse::<Recipient>(), Err(NameError::Invisible('\u{200c}')));
        }
        // A record's hash covers its text, so no other escape may change.
        for stored in ["a\\u{200c}b", "ع\\u{200C}ل", "ع\\u{0200c}ل", "ع\\u{202e}ل", "ع\\u{200c"]
        {
            assert_eq!(
                (recipient(stored).as_str(), &*recipient(stored).stored()),
                (stored, stored)
            );
        }
    }

    #[test]
    fn name_selects_all_namesakes_and_an_address_one_of_them() {
        let people = ["Tom", "tom <a@x.org>", "Tom <b@x.org>", "Tom <boss>", "Tim <a@x.org>"];
        for (request, expected) in [
            ("TOM", &[0, 1, 2][..]),
            ("Tom<A@x.org>", &[1]),
            ("Tom <>", &[0]),
            ("a@x.org", &[1, 4]),
        ] {
            let selected = (0..5).filter(|&it| recipient(request).selects(&recipient(people[it])));
            assert_eq!(selected.collect::<Vec<_>>(), expected, "{request}");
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
    fn long_path_loses_its_first_directories() {
        let title = |path: &str| Title::from_path(path).map(String::from).unwrap();
        assert_eq!(title("day\u{202e}1/a.jpg"), "day\\u{202e}1/a.jpg");
        assert_eq!(title(&format!("{}/day1/a.jpg", "x".repeat(190))), "day1/a.jpg");
        assert_eq!(title(&format!("day1/{}", "李".repeat(99))), "李".repeat(66));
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
