//! Finds and escapes the characters that could hide or reorder a part of a text.

use std::path::Path;

use stegcluster_types::is_invisible;

const ESCAPE_START: &str = "\\u{";

/// Returns true for the invisible characters that some scripts need: the zero-width joiner and
/// non-joiner, and the variation selectors.
pub fn is_joiner(c: char) -> bool {
    matches!(u32::from(c), 0x180B..=0x180F | 0x200C | 0x200D | 0xFE00..=0xFE0F | 0xE0100..=0xE01EF)
}

/// Returns true if a joiner after `before` can belong to the spelling. After a Latin, Greek or
/// Cyrillic letter, it would only let one name imitate another.
fn takes_joiner(before: &str) -> bool {
    /// An emoji may have a variation selector and a joiner.
    const JOINERS_MAX: usize = 2;
    let base = before.chars().rev().take(JOINERS_MAX).find(|c| !is_joiner(*c));
    let is_european = |c: char| matches!(u32::from(c), ..0x590 | 0x1E00..=0x1FFF);
    base.is_some_and(|c| !is_european(c) && !c.is_whitespace() && !is_invisible(c))
}

/// Iterates over the characters of `text`, each with true if it must not be shown as it is.
pub fn classify_chars(text: &str) -> impl Iterator<Item = (char, bool)> {
    let is_spelling = |at: usize, c: char| is_joiner(c) && takes_joiner(&text[..at]);
    text.char_indices().map(move |(at, c)| (c, is_invisible(c) && !is_spelling(at, c)))
}

/// Returns the first character of `text` that must not be shown as it is.
pub(super) fn find_invisible(text: &str) -> Option<char> {
    classify_chars(text).find(|(_, is_hidden)| *is_hidden).map(|(c, _)| c)
}

/// Replaces each invisible or control character with an escape such as `\u{202e}`. Keeps the
/// joiners that belong to the spelling.
pub fn escape_invisible(text: &str) -> String {
    escape(classify_chars(text))
}

/// Returns a user's `text` for an error or a warning, in which it must not pose as a hint or a
/// command. Those need an ordinary space after a semicolon or between backticks.
pub fn in_message(text: &dyn std::fmt::Display) -> String {
    let text = text.to_string();
    if text.contains([';', '`']) { text.replace(' ', "\u{a0}") } else { text }
}

/// Formats paths for messages. Use it instead of [`Path::display`]: file names are untrusted.
pub trait EscapedPath {
    /// Returns the path with all control, bidirectional and invisible characters escaped.
    fn escaped(&self) -> String;
}

impl EscapedPath for Path {
    fn escaped(&self) -> String {
        escape_invisible(&self.to_string_lossy())
    }
}

/// Like [`escape_invisible`], but also escapes all joiners.
pub(super) fn escape_all_invisible(text: &str) -> String {
    escape(text.chars().map(|c| (c, is_invisible(c))))
}

fn escape(chars: impl Iterator<Item = (char, bool)>) -> String {
    let mut escaped = String::with_capacity(chars.size_hint().0);
    for (c, is_hidden) in chars {
        if is_hidden { escaped.extend(c.escape_unicode()) } else { escaped.push(c) }
    }
    escaped
}

/// Reverts [`escape_all_invisible`] for the joiners that belong to the spelling.
pub(super) fn unescape_joiners(text: &str) -> String {
    let mut parts = text.split(ESCAPE_START);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match escaped_joiner(part) {
            Some((joiner, rest)) if takes_joiner(&shown) => {
                shown.push(joiner);
                shown.push_str(rest);
            }
            _ => shown.extend([ESCAPE_START, part]),
        }
    }
    shown
}

/// Parses what follows `\u{`. Returns the joiner and the text after its escape, if that is spelled
/// exactly as we write it.
fn escaped_joiner(text: &str) -> Option<(char, &str)> {
    let (digits, rest) = text.split_once('}')?;
    let code = u32::from_str_radix(digits, 16).ok()?;
    let c = char::from_u32(code)?;
    (is_joiner(c) && format!("{code:x}") == digits).then_some((c, rest))
}

/// Removes each escape such as `\u{200b}`.
pub(super) fn without_escapes(text: &str) -> String {
    let mut parts = text.split(ESCAPE_START);
    let first = parts.next().unwrap_or_default();
    let rests = parts.map(|part| part.split_once('}').map_or(part, |(_, rest)| rest));
    std::iter::once(first).chain(rests).collect()
}
