//! Reads a list of recipients, for the command line and for the dashboard. Begin with
//! [`RecipientList::parse`].
//!
//! A misread list later accuses the wrong person. So whatever has two readings is rejected.

mod columns;
mod header;
mod lines;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;
use utoipa::ToSchema;

use self::header::Header;
use crate::file_name::SafeName;
use stegcluster_api::mail_address::split_mailbox;
use stegcluster_api::record::in_message;
use stegcluster_api::record::{NameError, Recipient};

/// The largest list, in bytes.
pub const LIST_BYTES_MAX: u64 = 1 << 20;
/// The most recipients in one list.
pub const RECIPIENTS_MAX: usize = 10_000;
/// The most columns of a table.
const COLUMNS_MAX: usize = 1000;

/// Why a list was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ListError {
    #[error("the list has no recipient")]
    Empty,
    #[error("a list has at most {RECIPIENTS_MAX} recipients; split it")]
    TooLarge,
    /// A recipient beside the list is invalid.
    #[error(transparent)]
    BesideList(LineFault),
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
        "this list mixes mail addresses with other text, and has no header that says which is \
         which; write `Name <address>` on each line, or CSV with the header name,email"
    )]
    Addresses,
    #[error(
        "this is no plain list; write one name on each line, or CSV with the header name,email"
    )]
    OtherFormat,
    #[error(
        "it is not clear which columns make the name{}; in the header, call the column with the \
         whole name \"Full name\", or call its two parts \"First name\" and \"Last name\"",
        among(.0)
    )]
    UnclearName(Vec<String>),
    #[error(
        "it is not clear which column has the recipients' mail addresses{}; in the header, call \
         the one to use \"Email\", or delete the others",
        among(.0)
    )]
    UnclearAddress(Vec<String>),
    #[error(
        "it is not clear whether this line is a title, a header or a recipient; begin the list with \
         one header, such as name,email"
    )]
    UnclearHeader,
    #[error(
        "this row's name has no letter, or is a spreadsheet's error; correct it, or call the \
             column with the names \"Full name\""
    )]
    NoLetter,
    #[error(
        "this looks like a title or a note; delete the line, or put it in double quotes if it is a name"
    )]
    NotAName,
    #[error(
        "this has a comment or the marker of a list, such as #, - or 1.; leave only the name, or \
         delete the line. If it belongs to the name, put that in double quotes"
    )]
    Marker,
    #[error(
        "this row has a comment or the marker of a list, such as #, - or 1.; delete that, or the row"
    )]
    MarkedRow,
    #[error("this row looks like a note or a total; delete it, or give it a mail address")]
    NotARecipient,
    #[error("the row has two different mail addresses; remove the one beside the name")]
    TwoAddresses,
    #[error(
        "the header has {columns} columns, but this row has {cells}; delete the row if it is no \
         recipient, or else add its missing separators, or put a cell that contains one in double \
         quotes"
    )]
    RowLength { columns: usize, cells: usize },
    #[error("a table has at most {COLUMNS_MAX} columns; keep only the names and the addresses")]
    TooManyColumns,
    #[error("a double quote is never closed")]
    OpenQuote,
    #[error("the row has neither a name nor an address")]
    NoName,
    #[error("another row has the same name, and no address tells them apart; change one name")]
    SameName,
}

/// Lists the `titles` of some columns in parentheses, unless there are none.
fn among(titles: &[String]) -> String {
    if titles.is_empty() { String::new() } else { format!(" (\"{}\")", titles.join("\", \"")) }
}

impl LineFault {
    fn at(self, number: usize) -> ListError {
        ListError::Line { number, fault: self }
    }
}

/// How a list was read.
/// - `lines`: One name on each line. A comma is part of the name.
/// - `csv`: A table with a header, separated by commas, semicolons, tabs or vertical bars.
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
    /// The titles of the columns that make the names. Empty for `lines`, and if the addresses are
    /// the names.
    pub name_columns: Vec<String>,
    /// The titles of the columns with the mail addresses. A row takes the first that it has.
    pub address_columns: Vec<String>,
    /// In the order of the list. No two have the same name.
    pub recipients: Vec<ListedRecipient>,
    /// What the user should check, such as a repeated name.
    pub warnings: Vec<String>,
}

/// One recipient of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListedRecipient {
    /// The name for a manifest and for paths. It includes the address if somebody else in the list
    /// has the same name.
    pub name: String,
    /// The mail address. Absent if the list has none for this recipient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// What the ledger gets: the name, and the address if there is one.
    #[serde(rename = "for")]
    pub recipient: Recipient,
    /// The directory is unique within the list, even if case is ignored.
    #[serde(flatten)]
    pub safe_name: SafeName,
    /// The numbers of the lines on which the list has this recipient, counted from 1.
    pub lines: Vec<usize>,
}

impl ListedRecipient {
    /// Returns the name in paths without the address, and that with it. The second one tells the
    /// recipient from a namesake.
    pub fn safe_names(&self) -> [SafeName; 2] {
        [self.recipient.name(), self.recipient.as_str()].map(|name| SafeName::new(name, false))
    }
}

/// A recipient as the list spells it.
struct Entry {
    /// Without the address, unless that is all that the list has.
    name: Recipient,
    email: Option<String>,
    /// The name and the address.
    recipient: Recipient,
    /// `None` for a recipient beside the list.
    line: Option<usize>,
}

impl Entry {
    /// `name` may have the form `Name <address>`. If it is blank, the address is the name.
    fn new(name: &str, email: Option<&str>) -> Result<Self, LineFault> {
        let (name, beside) = split_mailbox(name.trim()).unwrap_or((name.trim(), ""));
        let email = match email {
            _ if beside.is_empty() => email,
            Some(other) if !other.eq_ignore_ascii_case(beside) => {
                return Err(LineFault::TwoAddresses);
            }
            _ => Some(beside),
        };
        let name = if name.is_empty() { email.ok_or(LineFault::NoName)? } else { name };
        let recipient = match email {
            Some(email) if !email.eq_ignore_ascii_case(name) => format!("{name} <{email}>").parse(),
            _ => name.parse(),
        };
        let email = email.map(str::to_owned);
        Ok(Self { name: name.parse()?, email, recipient: recipient?, line: None })
    }
}

/// The rows of a list, before repeats and namesakes are resolved.
#[derive(Default)]
struct Reading {
    entries: Vec<Entry>,
    name_columns: Vec<String>,
    address_columns: Vec<String>,
    warnings: Vec<String>,
}

impl RecipientList {
    /// Parses a list whose lines end with `\n`. `others` are further recipients, which come first.
    ///
    /// # Errors
    /// The list is ambiguous or too long, a name is invalid, or there is no recipient.
    pub fn parse(text: &str, others: &[Recipient]) -> Result<Self, ListError> {
        let mut reading = Reading::default();
        for other in others {
            reading.entries.push(Entry::new(other.as_str(), None).map_err(ListError::BesideList)?);
        }
        let format = match Header::find(text, &mut reading.warnings)? {
            None => {
                lines::parse(text, None, &mut reading)?;
                ListFormat::Lines
            }
            Some(header) if header.titles.len() == 1 => {
                lines::parse(text, Some(&header), &mut reading)?;
                ListFormat::Csv
            }
            Some(header) => {
                table::parse(text, &header, &mut reading)?;
                ListFormat::Csv
            }
        };
        let Reading { entries, name_columns, address_columns, mut warnings } = reading;
        if entries.len() > others.len() + RECIPIENTS_MAX {
            return Err(ListError::TooLarge);
        }
        let recipients = without_repeats(entries, &mut warnings);
        if recipients.is_empty() {
            return Err(ListError::Empty);
        }
        Ok(Self { format, name_columns, address_columns, recipients, warnings })
    }
}

/// Keeps the first entry of each person, and assigns the names for paths.
fn without_repeats(entries: Vec<Entry>, warnings: &mut Vec<String>) -> Vec<ListedRecipient> {
    let mut addresses: HashMap<String, HashSet<Option<String>>> = HashMap::new();
    for Entry { name, email, .. } in &entries {
        addresses.entry(name.folded()).or_default().insert(email.as_deref().map(str::to_lowercase));
    }
    let mut recipients: Vec<ListedRecipient> = Vec::new();
    let mut indexes = HashMap::new();
    let mut folded_names = HashSet::new();
    let mut reported = HashSet::new();
    for Entry { name, email, recipient, line } in entries {
        let has_namesake = addresses[&name.folded()].len() > 1;
        let name = if has_namesake { &recipient } else { &name };
        // With the same address, another case does not make another person.
        let identity = if email.is_some() { name.folded() } else { name.to_string() };
        let index = *indexes.entry(identity).or_insert(recipients.len());
        if let Some(first) = recipients.get_mut(index) {
            first.lines.extend(line);
            if reported.insert(name.to_string()) {
                warnings.push(format!(
                    "the name {} is repeated, and gets one copy; give different people different \
                     names or addresses",
                    in_message(name)
                ));
            }
            continue;
        }
        let has_twin = !folded_names.insert(name.folded());
        if has_twin {
            warnings.push(format!(
                "the name {} differs from another only in case or spacing, and both get a copy",
                in_message(name)
            ));
        }
        let safe_name = SafeName::new(name.as_str(), has_twin);
        let (name, lines) = (name.to_string(), Vec::from_iter(line));
        recipients.push(ListedRecipient { name, email, recipient, safe_name, lines });
    }
    recipients
}

/// Returns true if `text` begins with a bullet, or has a comment.
fn has_marker(text: &str) -> bool {
    const BULLETS: [char; 17] =
        ['-', '*', '+', '>', '‐', '–', '—', '•', '·', '‣', '◦', '▪', '●', '○', '・', '☐', '✓'];
    let is_comment = |word: &str| matches!(word, "#" | "//");
    text.starts_with(BULLETS) && has_letter(text)
        || text.starts_with("//")
        || text.strip_prefix('#').is_some_and(|rest| !rest.starts_with(char::is_numeric))
        || text.split_whitespace().any(is_comment)
}

/// Returns true if `name` begins like an item of a list: with `1.`, `1 -`, `(1)`, `ii.`, `a)` or `[x]`.
fn is_numbered(name: &str) -> bool {
    let name: String = name.nfkc().collect();
    let Some((label, rest)) = name
        .trim_start_matches(['(', '['])
        .split_once(['.', ')', ']', ':', '、'])
        .or_else(|| name.split_once(" - "))
    else {
        return false;
    };
    // A capital letter before a full stop is an initial.
    let is_letter =
        label.len() == 1 && !(name.starts_with(char::is_uppercase) && name[1..].starts_with('.'));
    let is_roman = !label.is_empty() && label.chars().all(|c| "ivx".contains(c));
    label.parse::<u16>().is_ok() && has_letter(rest)
        || (is_letter || is_roman) && rest.starts_with(' ')
}

fn has_letter(text: &str) -> bool {
    text.contains(char::is_alphabetic)
}
