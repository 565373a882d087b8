//! Reads and writes the CSV text of a manifest. A user may have saved it from a spreadsheet.

use itertools::Itertools as _;
use stegcluster_api::mail_address::split_mailbox;

use crate::file_name::starts_formula;
use crate::recipients::ListedRecipient;

/// The largest manifest. That is about as many rows as a cluster can have records.
pub const BYTES_MAX: u64 = 2 << 30;
const HEADER: [&str; 4] = ["recipient", "email", "file", "record"];
const DELIMITERS: [u8; 3] = *b",;\t";
/// Without it, Excel reads the file in the code page of Windows.
const BYTE_ORDER_MARK: &str = "\u{feff}";
/// A spreadsheet that expects another separator than the comma ignores our quotes. It then begins a
/// new cell after each of these.
const CELL_ENDS: [char; 4] = [';', '\t', '\r', '\n'];

/// Why a manifest cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ManifestError {
    /// The file has only the name of a manifest.
    #[error("its first line lacks the columns {}", HEADER.join(","))]
    Foreign,
    #[error("line {0} lacks a cell, or has too many")]
    RowLength(u64),
    #[error("a manifest has at most {BYTES_MAX} bytes; use another --out")]
    TooLarge,
    #[error(transparent)]
    Csv(#[from] csv::Error),
}

type Result<T> = std::result::Result<T, ManifestError>;

/// One copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The name, with which a mail merge greets the recipient.
    pub recipient: String,
    /// Empty if the recipient has no address.
    pub email: String,
    /// The path below the manifest's directory. Empty if that path has another copy by now.
    pub file: String,
    /// The id of the copy's record.
    pub record: String,
    /// The cells of the columns that the user has added, as they were written.
    pub added: Vec<String>,
}

impl Row {
    /// Returns the row of the copy for `to` at the path `file`.
    pub fn new(to: &ListedRecipient, file: &str, record: &str) -> Self {
        Self {
            recipient: to.recipient.name().to_owned(),
            email: to.email.clone().unwrap_or_default(),
            file: file.to_owned(),
            record: record.to_owned(),
            added: Vec::new(),
        }
    }

    /// Returns the recipient's name. In a stored manifest, that of a namesake includes the address.
    pub fn name(&self) -> &str {
        match split_mailbox(&self.recipient) {
            Some((name, _)) if !name.is_empty() => name,
            _ => &self.recipient,
        }
    }

    fn is_ascii(&self) -> bool {
        let own = [&self.recipient, &self.email, &self.file];
        own.into_iter().chain(&self.added).all(|cell| cell.is_ascii())
    }
}

/// The content of a manifest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The titles of the columns that the user has added.
    added_titles: Vec<String>,
    /// The oldest first.
    pub rows: Vec<Row>,
}

impl Table {
    /// Returns no rows if `text` is blank.
    pub fn parse(text: &str) -> Result<Self> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        for delimiter in DELIMITERS {
            let mut builder = csv::ReaderBuilder::new();
            let reader = builder.has_headers(false).flexible(true).delimiter(delimiter);
            // Flexible rows of valid UTF-8 have no errors.
            let lines = reader.from_reader(text.as_bytes()).into_records().flatten();
            let mut lines = lines.filter(|cells| cells.iter().any(|cell| !cell.trim().is_empty()));
            // A line such as `sep=;` is a hint for Excel.
            let titles = lines.find(|cells| !cells[0].starts_with("sep=")).unwrap_or_default();
            let find = |own: &str| titles.iter().position(|it| it.trim().eq_ignore_ascii_case(own));
            let [Some(recipient), Some(email), Some(file), Some(record)] = HEADER.map(find) else {
                continue;
            };
            let added = |cells: &csv::StringRecord| {
                let is_added =
                    |(at, _): &(usize, &str)| ![recipient, email, file, record].contains(at);
                cells.iter().enumerate().filter(is_added).map(|(_, it)| it.to_owned()).collect_vec()
            };
            let row = |cells: csv::StringRecord| {
                let line = cells.position().map_or(0, csv::Position::line);
                if cells.len() != titles.len() {
                    return Err(ManifestError::RowLength(line));
                }
                // Only a path may begin or end with a space.
                let trimmed = [recipient, email, record].map(|at| from_text(cells[at].trim()));
                let [recipient, email, record] = trimmed;
                let file = from_text(&cells[file]);
                Ok(Row { recipient, email, file, record, added: added(&cells) })
            };
            return Ok(Self { added_titles: added(&titles), rows: lines.map(row).try_collect()? });
        }
        Err(ManifestError::Foreign)
    }

    /// Returns the first line of the file.
    pub(crate) fn header(&self) -> Result<Vec<u8>> {
        let start = if self.is_ascii(self.rows.len()) { "" } else { BYTE_ORDER_MARK };
        let mut writer = csv::Writer::from_writer(start.as_bytes().to_vec());
        writer.write_record(HEADER.into_iter().chain(self.added_titles.iter().map(|it| &**it)))?;
        into_bytes(writer)
    }

    /// Returns the whole file.
    pub fn to_file(&self) -> Result<Vec<u8>> {
        let file = [self.header()?, self.lines_from(0)?].concat();
        check_size(file.len() as u64)?;
        Ok(file)
    }

    /// Returns true if a file with the first `count` rows only lacks the lines of the others.
    pub fn can_append_to(&self, count: usize) -> bool {
        self.rows[count..].iter().all(Row::is_ascii) || !self.is_ascii(count)
    }

    /// Returns the lines of the rows from `first` on.
    pub fn lines_from(&self, first: usize) -> Result<Vec<u8>> {
        let mut writer = csv::Writer::from_writer(Vec::new());
        for Row { recipient, email, file, record, added } in &self.rows[first..] {
            let own = [recipient, email, file, record].map(|cell| as_text(cell));
            let added = added.iter().cloned().pad_using(self.added_titles.len(), |_| String::new());
            writer.write_record(own.into_iter().chain(added))?;
        }
        into_bytes(writer)
    }

    /// Returns true if the header and the first `count` rows need no byte order mark.
    fn is_ascii(&self, count: usize) -> bool {
        self.added_titles.iter().all(|it| it.is_ascii())
            && self.rows[..count].iter().all(Row::is_ascii)
    }
}

fn into_bytes(writer: csv::Writer<Vec<u8>>) -> Result<Vec<u8>> {
    Ok(writer.into_inner().map_err(|error| csv::Error::from(error.into_error()))?)
}

/// Checks that a manifest of this size can be read again.
pub fn check_size(bytes: u64) -> Result<()> {
    if bytes > BYTES_MAX { Err(ManifestError::TooLarge) } else { Ok(()) }
}

/// Makes a spreadsheet show `cell` as text, wherever it splits the row.
fn as_text(cell: &str) -> String {
    let escape = |part: &str| if starts_formula(part) { format!("'{part}") } else { part.into() };
    cell.split_inclusive(CELL_ENDS).map(escape).collect()
}

/// Reverts [`as_text`].
fn from_text(cell: &str) -> String {
    let unescaped = cell.split_inclusive(CELL_ENDS).map(|part| match part.strip_prefix('\'') {
        Some(rest) if starts_formula(rest) => rest,
        _ => part,
    });
    unescaped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table_of(cell: &str) -> Table {
        let [recipient, email, file, record] =
            [cell.trim(), cell.trim(), cell, "r"].map(str::to_owned);
        let rows = vec![Row { recipient, email, file, record, added: Vec::new() }];
        Table { added_titles: Vec::new(), rows }
    }

    #[test]
    fn no_separator_starts_a_formula() {
        for cell in ["Tom;=1+2;", "a; +1", "a;\"=1", "a\n@b", "a\t-1", " =1", "'=1", "a,=1;\t=2"] {
            let file = table_of(cell).to_file().unwrap();
            for separator in DELIMITERS {
                let mut reader = csv::ReaderBuilder::new();
                let reader = reader.delimiter(separator).flexible(true).from_reader(&file[..]);
                for read in reader.into_records().map(csv::Result::unwrap) {
                    let is_formula = |it: &str| it.trim_start().starts_with(['=', '+', '-', '@']);
                    assert!(!read.iter().any(is_formula), "{read:?}");
                }
            }
            assert_eq!(Table::parse(str::from_utf8(&file).unwrap()).unwrap(), table_of(cell));
        }
    }

    #[test]
    fn manifest_from_a_spreadsheet_keeps_its_rows_and_its_added_columns() {
        let saved = "\nSent;Recipient;EMAIL;file;record\nyes;Weber, Tom;t@x.org;a.jpg;r1\n;;;;\n";
        let mut table = Table::parse(saved).unwrap();
        table.rows.extend(table_of("ida").rows);
        let expected = "recipient,email,file,record,Sent\n\"Weber, Tom\",t@x.org,a.jpg,r1,yes\nida,ida,ida,r,\n";
        assert_eq!(table.to_file().unwrap(), expected.as_bytes());
        let error =
            Table::parse("recipient,email,file,record\nWeber, Tom,t@x.org,a.jpg,r1").unwrap_err();
        assert!(error.to_string().starts_with("line 2 "), "{error}");
    }
}
