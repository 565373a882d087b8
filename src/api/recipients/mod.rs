//! Reads a list of recipients, for the command line and for the dashboard. Begin with
//! [`RecipientList::parse`].
//!
//! A misread list later accuses the wrong person. So whatever has two readings is rejected.

mod lines;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};
use stegcluster_types::Digest;
use utoipa::ToSchema;

use crate::record::{NameError, Recipient, escape_invisible};

/// The name of the CSV file that lists the copies of a delivery.
pub const MANIFEST_NAME: &str = "manifest.csv";
/// The largest list, in bytes.
pub const LIST_BYTES_MAX: usize = 1 << 20;
/// The most recipients in one list.
pub const RECIPIENTS_MAX: usize = 10_000;
/// File systems allow 255 bytes. The rest is for a suffix and an extension.
const DIRECTORY_BYTES_MAX: usize = 120;
/// A spreadsheet runs a cell with such a start as a formula.
const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];
/// The hexadecimal digits that tell two similar directories apart.
const SUFFIX_DIGITS: usize = 8;

/// Why a list was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ListError {
    #[error("the list has no recipient")]
    Empty,
    #[error("a list has at most {RECIPIENTS_MAX} recipients and 1 MiB; split it")]
    TooLarge,
    #[error("cannot read the list as UTF-8 text; save it as \"CSV UTF-8\" or as plain UTF-8 text")]
    Encoding,
    /// `number` counts from 1.
    #[error("line {number}: {fault}")]
    Line { number: usize, fault: LineFault },
}

/// What is wrong with one line of a list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LineFault {
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(
        "this may be one name, several names, or a row of a table; write one name on each line \
         (in double quotes, if this is one), or add a header such as name,email"
    )]
    SeveralNames,
    #[error(
        "this list mixes mail addresses with other text; write one name on each line, or CSV with the \
         header name,email"
    )]
    Addresses,
    #[error(
        "this is no plain list; write one name on each line, or CSV with the header name,email"
    )]
    OtherFormat,
    #[error("several columns may be the name; keep only one of them")]
    SeveralNameColumns,
    #[error(
        "the header has {columns} columns, but this row has {cells}; put a cell that contains the \
         separator in double quotes"
    )]
    RowLength { columns: usize, cells: usize },
    #[error("a double quote is never closed")]
    OpenQuote,
    #[error("the row has neither a name nor an address")]
    NoName,
    #[error("another row has the same name, and no address tells them apart; change one name")]
    SameName,
}

impl LineFault {
    fn at(self, number: usize) -> ListError {
        ListError::Line { number, fault: self }
    }
}

/// How a list was read.
/// - `lines`: One name on each line. A comma is part of the name.
/// - `csv`: A table with a header, separated by commas, semicolons or tabs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum ListFormat {
    Lines,
    Csv,
}

/// Response to `POST /api/recipients`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecipientList {
    /// How the list was read.
    pub format: ListFormat,
    /// In the order of the list. No two have the same name.
    pub recipients: Vec<ListedRecipient>,
    /// What the user should check, such as a repeated name.
    pub warnings: Vec<String>,
}

/// One recipient of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListedRecipient {
    /// The name for the ledger. It includes the address if somebody else has the same name.
    pub name: Recipient,
    /// The mail address. Absent if the list has none for this recipient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// A file name for this recipient's copies. It is valid on Linux, macOS and Windows, and unique
    /// within the list even if case is ignored.
    pub directory: String,
}

/// A recipient as the list spells it.
struct Entry {
    name: Recipient,
    email: Option<String>,
    /// The number of its line.
    line: usize,
}

impl Entry {
    /// Uses the address as the name, if the name is blank.
    fn new(name: &str, email: Option<&str>, line: usize) -> Result<Self, ListError> {
        let name = Some(name.trim()).filter(|name| !name.is_empty()).or(email);
        let name = name.ok_or(LineFault::NoName.at(line))?;
        let name = name.parse().map_err(|error| LineFault::Name(error).at(line))?;
        Ok(Self { name, email: email.map(escape_invisible), line })
    }

    fn folded_email(&self) -> Option<String> {
        self.email.as_deref().map(str::to_lowercase)
    }
}

impl RecipientList {
    /// Parses a list in UTF-8, or in UTF-16 with a byte order mark. `others` are further names,
    /// which come first and are taken literally.
    ///
    /// # Errors
    /// The list is ambiguous, too large or not text, a name is invalid, or there is no recipient.
    pub fn parse(list: &[u8], others: &[Recipient]) -> Result<Self, ListError> {
        if list.len() > LIST_BYTES_MAX {
            return Err(ListError::TooLarge);
        }
        let text = decode(list)?;
        let mut warnings = Vec::new();
        let (format, listed) = match table::parse(&text, &mut warnings)? {
            Some(entries) => (ListFormat::Csv, entries),
            None => (ListFormat::Lines, lines::parse(&text, &mut warnings)?),
        };
        if listed.len() > RECIPIENTS_MAX {
            return Err(ListError::TooLarge);
        }
        let others = others.iter().map(|name| Entry { name: name.clone(), email: None, line: 0 });
        let entries = qualify_namesakes(others.chain(listed).collect())?;
        let recipients = without_repeats(entries, &mut warnings);
        if recipients.is_empty() {
            return Err(ListError::Empty);
        }
        Ok(Self { format, recipients, warnings })
    }
}

/// Returns the text with `\n` as its only line ending.
fn decode(list: &[u8]) -> Result<String, ListError> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (units, rest) = list.as_chunks();
        let units: Vec<u16> = units.iter().copied().map(unit).collect();
        if rest.is_empty() { String::from_utf16(&units).ok() } else { None }
    };
    let text = match list {
        [0xFF, 0xFE, ..] => utf16(u16::from_le_bytes),
        [0xFE, 0xFF, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(list.to_vec()).ok(),
    };
    let text = text.filter(|text| !text.contains('\0')).ok_or(ListError::Encoding)?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Windows programs begin a file with a byte order mark, which survives concatenation.
    Ok(text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n"))
}

/// Adds the address to each name that several addresses share.
fn qualify_namesakes(mut entries: Vec<Entry>) -> Result<Vec<Entry>, ListError> {
    let mut emails: HashMap<String, HashSet<Option<String>>> = HashMap::new();
    for entry in &entries {
        emails.entry(entry.name.folded()).or_default().insert(entry.folded_email());
    }
    for entry in &mut entries {
        let has_namesake = emails[&entry.name.folded()].len() > 1;
        if has_namesake && let Some(email) = &entry.email {
            let name = format!("{} <{email}>", entry.name).parse();
            entry.name = name.map_err(|error| LineFault::Name(error).at(entry.line))?;
        }
    }
    Ok(entries)
}

/// Keeps the first entry of each name, and assigns the directories.
fn without_repeats(entries: Vec<Entry>, warnings: &mut Vec<String>) -> Vec<ListedRecipient> {
    let mut recipients = Vec::new();
    let mut names = HashSet::new();
    let mut folded_names = HashSet::new();
    let mut reported = HashSet::new();
    for Entry { name, email, .. } in entries {
        if !names.insert(name.to_string()) {
            if reported.insert(name.to_string()) {
                warnings.push(format!(
                    "the name {name} is repeated, and gets one copy; give different people \
                     different names"
                ));
            }
            continue;
        }
        let has_twin = !folded_names.insert(name.folded());
        if has_twin {
            warnings.push(format!(
                "the name {name} differs from another only in case or spacing; both get a copy"
            ));
        }
        recipients.push(ListedRecipient { directory: directory(&name, has_twin), name, email });
    }
    recipients
}

/// Returns the name itself if it is a portable file name. Otherwise the result ends with a hash of
/// the name, so that it does not depend on the rest of the list.
fn directory(recipient: &Recipient, has_twin: bool) -> String {
    let name = recipient.as_str();
    let start = &name[..name.floor_char_boundary(DIRECTORY_BYTES_MAX)];
    // Only suffixes have a `~`, so that no name can imitate another's directory.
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
    format!("{safe}~{}", &Digest::sha256(name.as_bytes()).to_string()[..SUFFIX_DIGITS])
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

/// Returns true if `text` contains a mail address. A handle such as `@anna` is none.
fn has_address(text: &str) -> bool {
    let joins_words = |(at, _): (usize, &str)| {
        text[..at].ends_with(|c: char| c.is_alphanumeric() || "_-+".contains(c))
            && text[at + 1..].starts_with(char::is_alphanumeric)
    };
    text.match_indices('@').any(joins_words)
}

/// Returns true if `text` is one mail address, and nothing else.
fn is_address(text: &str) -> bool {
    has_address(text) && !text.contains(|c: char| c.is_whitespace() || ",;:\"<>()".contains(c))
}
