//! Searches titles for a name, in any script and spelling.
//!
//! An erasure cannot be undone, so the search tells certain occurrences from possible ones. Only
//! the node that starts an erasure searches, so these rules may differ between versions.

use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

use super::invisible::{is_joiner, without_escapes};
use super::name::{Recipient, fold, folded};
use crate::mail_address::is_address;

/// A shorter name occurs within too many words by chance.
const WITHIN_WORD_LETTERS_MIN: usize = 3;
/// Up to this length, a name in Latin letters is in many words by chance. One more letter is needed
/// within a word than at its start.
const INCIDENTAL_LETTERS_MAX: usize = 3;
/// The distance from a hiragana to the katakana with the same sound.
const KATAKANA_OFFSET: u32 = 0x60;

/// How certain it is that a text contains a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occurrence {
    /// The search found nothing like the name.
    Absent,
    /// A short name is a part of a longer word, as Ida is of Florida.
    Incidental,
    /// Within a word, with other accents, word breaks or endings, or with its words apart.
    Possible,
    /// As whole words, whatever their case, normal form and separators.
    Certain,
}

/// A letter, digit or combining mark, after case folding.
#[derive(Clone, Copy)]
struct Letter {
    value: char,
    /// True if a word may begin here.
    may_begin_word: bool,
    follows_separator: bool,
}

/// A name, prepared for searching many texts.
pub struct NameSearch {
    folded: String,
    letters: Vec<Letter>,
    /// The name without accents, in each order and transliteration.
    variants: Vec<Vec<Letter>>,
    /// Empty if the recipient has no mail address. Only the whole address counts.
    address: Vec<Letter>,
}

impl NameSearch {
    /// Prepares the search for the name and the mail address of `recipient`.
    pub fn new(recipient: &Recipient) -> Self {
        let without_brackets = recipient.name().trim_matches(['<', '>']);
        let (name, address) = if is_address(without_brackets) {
            ("", without_brackets)
        } else {
            (recipient.name(), recipient.address().unwrap_or_default())
        };
        let exact = letters(name);
        let mut variants = Vec::new();
        for plain in plain_spellings(&exact).into_iter().filter(|plain| !plain.is_empty()) {
            let words = (1..plain.len()).filter(|&at| plain[at].follows_separator);
            variants.extend(words.map(|at| [&plain[at..], &plain[..at]].concat()));
            variants.push(plain);
        }
        Self { folded: folded(name), letters: exact, variants, address: letters(address) }
    }

    /// Searches `text`. Also reads it without the escapes of [`super::escape_invisible`].
    pub fn find_in(&self, text: &str) -> Occurrence {
        let unescaped = text.contains("\\u{").then(|| self.find(&without_escapes(text)));
        self.find(text).max(unescaped.unwrap_or(Occurrence::Absent))
    }

    /// Returns true if `text` has the whole mail address.
    pub fn finds_address_in(&self, text: &str) -> bool {
        is_certain(&self.address, &letters(text))
    }

    /// Returns true if `other` has the name as whole words, whatever its accents, separators and
    /// word order. `Anna Berg` resembles `Berg, Anna (Reuters)`, but not `Anna Bergmann`. The
    /// same mail address is enough too.
    pub fn resembles(&self, other: &Recipient) -> bool {
        let has_name = |name: &[Letter], other: &[Letter]| {
            positions(name, other).any(|at| is_whole(name, other, at))
        };
        let spellings = plain_spellings(&letters(other.name()));
        self.finds_address_in(other.as_str())
            || spellings.iter().any(|other| self.variants.iter().any(|name| has_name(name, other)))
    }

    /// Returns true if the name has several words, and each begins a word of `text`. This finds a
    /// middle initial, and the endings of inflected names.
    fn has_all_words(&self, text: &[Letter]) -> bool {
        let [plain, _] = plain_spellings(&self.letters);
        let words: Vec<_> = plain.chunk_by(|_, next| !next.follows_separator).collect();
        let begins_word = |word: &&[Letter]| {
            word.len() >= WITHIN_WORD_LETTERS_MIN
                && positions(word, text).any(|at| text[at].may_begin_word)
        };
        words.len() > 1 && words.iter().all(begins_word)
    }

    fn find(&self, text: &str) -> Occurrence {
        let original = text;
        let text = letters(text);
        if is_certain(&self.letters, &text) || is_certain(&self.address, &text) {
            return Occurrence::Certain;
        }
        if self.letters.is_empty() {
            // The name has only symbols, which may also be the text's punctuation.
            let is_found = !self.folded.is_empty() && fold(original).contains(&self.folded);
            return if is_found { Occurrence::Possible } else { Occurrence::Absent };
        }
        let judge = |name: &[Letter], text: &[Letter], at: usize| {
            let next = &text[at + name.len()..];
            let is_genitive = text[at].may_begin_word
                && next.first().is_some_and(|letter| letter.value == 's')
                && next.get(1).is_none_or(|letter| letter.may_begin_word);
            let is_short = name.len()
                <= INCIDENTAL_LETTERS_MAX + usize::from(!text[at].may_begin_word)
                && name.iter().all(|letter| letter.value.is_ascii());
            if is_whole(name, text, at) {
                Occurrence::Possible
            } else if name.len() < WITHIN_WORD_LETTERS_MIN || !has_same_breaks(name, &text[at..]) {
                Occurrence::Absent
            } else if is_short && !is_genitive {
                Occurrence::Incidental
            } else {
                Occurrence::Possible
            }
        };
        let mut found = Occurrence::Absent;
        for text in plain_spellings(&text) {
            if self.has_all_words(&text) {
                return Occurrence::Possible;
            }
            for name in &self.variants {
                found =
                    positions(name, &text).map(|at| judge(name, &text, at)).fold(found, Ord::max);
            }
        }
        found
    }
}

/// Returns true if `text` has `name` as whole words. An empty name occurs nowhere.
fn is_certain(name: &[Letter], text: &[Letter]) -> bool {
    let is_at = |at| is_whole(name, text, at) && has_same_breaks(name, &text[at..]);
    !name.is_empty() && positions(name, text).any(is_at)
}

fn is_same(a: &[Letter], b: &[Letter]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.value == b.value)
}

/// Returns where `text` has the letters of `name`, which must not be empty.
fn positions(name: &[Letter], text: &[Letter]) -> impl Iterator<Item = usize> {
    text.windows(name.len()).enumerate().filter(|(_, part)| is_same(name, part)).map(|(at, _)| at)
}

/// Returns true if the occurrence of `name` at `at` begins and ends with a word.
fn is_whole(name: &[Letter], text: &[Letter], at: usize) -> bool {
    text[at].may_begin_word && text.get(at + name.len()).is_none_or(|next| next.may_begin_word)
}

/// Returns true if the start of `text` has separators only between the words of `name`.
fn has_same_breaks(name: &[Letter], text: &[Letter]) -> bool {
    name.iter().zip(text).skip(1).all(|(name, text)| name.may_begin_word || !text.follows_separator)
}

/// Returns the letters of `text` in NFKC, without separators.
fn letters(text: &str) -> Vec<Letter> {
    let mut letters = Vec::new();
    let mut previous = None;
    let mut follows_joiner = false;
    for c in text.nfkc() {
        // A joiner may stand between two words, or within one.
        if is_joiner(c) {
            follows_joiner = true;
            continue;
        }
        // Unicode counts these forms of the apostrophe as letters.
        let is_apostrophe = matches!(c, '\u{2b9}'..='\u{2bf}');
        if is_apostrophe || !c.is_alphanumeric() && !is_combining_mark(c) {
            previous = None;
            continue;
        }
        let mut follows_separator = previous.is_none();
        let mut may_begin_word = std::mem::take(&mut follows_joiner)
            || previous.is_none_or(|previous| is_word_break(previous, c));
        // The first step equates the capital ẞ with ß. The dotless ı stays a letter of its own.
        let upper = c.to_lowercase().flat_map(char::to_uppercase);
        for value in upper.flat_map(char::to_lowercase) {
            let value = if c == 'ı' { c } else { value };
            letters.push(Letter { value, may_begin_word, follows_separator });
            may_begin_word = false;
            follows_separator = false;
        }
        previous = Some(c);
    }
    letters
}

/// Returns true if a word may end between two letters, as in `anna2`, `forAnna` or `王小明的`.
fn is_word_break(before: char, after: char) -> bool {
    is_unspaced(before)
        || is_unspaced(after)
        || before.is_numeric() != after.is_numeric()
        || before.is_lowercase() && after.is_uppercase()
}

/// Returns true for the scripts that put no space after a name: Thai, Lao, Tibetan, Myanmar,
/// Hangul, Khmer, the Tai scripts, Balinese, Han, kana, Bopomofo, Yi and Javanese.
fn is_unspaced(c: char) -> bool {
    matches!(
        u32::from(c),
        0xE00..=0x109F | 0x1100..=0x11FF | 0x1780..=0x17FF | 0x1950..=0x19FF | 0x1A20..=0x1AAF
        | 0x1B00..=0x1B7F | 0x2E80..=0xA4CF | 0xA980..=0xA9FF | 0xAA60..=0xAADF | 0xAC00..=0xD7FF
        | 0xF900..=0xFAFF | 0x1AFF0..=0x1B16F | 0x20000..=0x3FFFF
    )
}

/// Returns `letters` without accents, twice: with `ü` as `u`, and as `ue`.
fn plain_spellings(letters: &[Letter]) -> [Vec<Letter>; 2] {
    [false, true].map(|expands_umlauts| {
        let mut plain = Vec::new();
        for &letter in letters {
            let value = match letter.value {
                // Accents, Hebrew and Arabic vowel marks, and the Arabic tatweel.
                '\u{300}'..='\u{36f}' | '\u{591}'..='\u{5c7}' | '\u{64b}'..='\u{65f}' => continue,
                '\u{640}' | '\u{670}' => continue,
                // The Persian and the Arabic forms of yeh and kaf.
                '\u{6cc}' | '\u{649}' => '\u{64a}',
                '\u{6a9}' => '\u{643}',
                c @ 'ァ'..='ヶ' => char::from_u32(u32::from(c) - KATAKANA_OFFSET).unwrap_or(c),
                'ı' => 'i',
                'ł' => 'l',
                'đ' => 'd',
                'ø' => 'o',
                c if c.is_ascii() || is_unspaced(c) => c,
                c => std::iter::once(c).nfd().next().unwrap_or(c),
            };
            plain.push(Letter { value, ..letter });
            if expands_umlauts && "äöüø".contains(letter.value) {
                plain.push(Letter { value: 'e', may_begin_word: false, follows_separator: false });
            }
        }
        plain
    })
}
