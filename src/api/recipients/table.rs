//! Reads a list that is CSV with a header, as spreadsheets and address books export it. Begin with
//! [`parse`].

use std::collections::HashMap;

use csv::{ReaderBuilder, StringRecord, Trim};

use super::{Entry, LineFault, ListError};

const DELIMITERS: [u8; 3] = *b",;\t";

// The titles of the columns, in lower case and with only their letters and digits.
const FULL_NAMES: &[&str] = &[
    "name",
    "names",
    "fullname",
    "displayname",
    "recipient",
    "recipients",
    "recipientname",
    "contact",
    "contactname",
    "journalist",
    "empfänger",
    "nom",
    "nombre",
];
const GIVEN_NAMES: &[&str] = &["firstname", "givenname", "forename", "vorname", "prénom"];
const FAMILY_NAMES: &[&str] =
    &["lastname", "familyname", "surname", "nachname", "apellido", "apellidos"];
const EMAILS: &[&str] = &[
    "email",
    "emails",
    "mail",
    "emailaddress",
    "mailaddress",
    "emailadresse",
    "primaryemail",
    "workemail",
    "email1value",
    "courriel",
    "correo",
];

/// The positions of the columns that matter.
struct Columns {
    full_name: Option<usize>,
    given_name: Option<usize>,
    family_name: Option<usize>,
    email: Option<usize>,
    count: usize,
}

impl Columns {
    /// Returns `None` if `row` is no header.
    fn find(row: &StringRecord) -> Result<Option<Self>, LineFault> {
        let titles: Vec<String> = row
            .iter()
            .map(|it| it.to_lowercase().replace(|c: char| !c.is_alphanumeric(), ""))
            .collect();
        let positions = |known: &[&str]| -> Vec<usize> {
            (0..titles.len()).filter(|&i| known.contains(&titles[i].as_str())).collect()
        };
        let only = |known| match positions(known)[..] {
            [] => Ok(None),
            [position] => Ok(Some(position)),
            _ => Err(LineFault::SeveralNameColumns),
        };
        let mut columns = Self {
            full_name: only(FULL_NAMES)?,
            given_name: only(GIVEN_NAMES)?,
            family_name: only(FAMILY_NAMES)?,
            email: positions(EMAILS).first().copied(),
            count: row.len(),
        };
        // "Name" beside only one part of a name is the other part.
        match (columns.given_name, columns.family_name) {
            (Some(_), None) => columns.family_name = columns.full_name.take(),
            (None, Some(_)) => columns.given_name = columns.full_name.take(),
            _ => {}
        }
        let known = [columns.full_name, columns.given_name, columns.family_name, columns.email];
        Ok(known.iter().any(Option::is_some).then_some(columns))
    }

    fn entry(&self, row: &StringRecord, line: usize) -> Result<Entry, ListError> {
        if row.len() != self.count {
            return Err(LineFault::RowLength { columns: self.count, cells: row.len() }.at(line));
        }
        let cell = |column: Option<usize>| row.get(column?).filter(|cell| !cell.is_empty());
        let parts: Vec<&str> =
            [self.given_name, self.family_name].into_iter().filter_map(cell).collect();
        let name = cell(self.full_name).map_or_else(|| parts.join(" "), str::to_owned);
        Entry::new(&name, cell(self.email), line)
    }
}

/// Returns the rows of `text`, or `None` if its first line is no header.
pub(super) fn parse(text: &str) -> Result<Option<Vec<Entry>>, ListError> {
    // A first line such as `sep=;` is a hint for Excel. Blank it, so that the numbers stay right.
    let has_hint = text.starts_with("sep=");
    let text = &text[if has_hint { text.find('\n').unwrap_or(text.len()) } else { 0 }..];
    let columns_with = |&delimiter: &u8| rows(text, delimiter).next().map(|(_, row)| row.len());
    let delimiter = DELIMITERS.into_iter().rev().max_by_key(columns_with).unwrap_or(b',');
    let mut rows = rows(text, delimiter);
    let Some((line, header)) = rows.next() else { return Ok(None) };
    let Some(columns) = Columns::find(&header).map_err(|fault| fault.at(line))? else {
        return Ok(None);
    };
    check_quotes(text)?;
    let mut entries = Vec::new();
    let mut rows_by_name = HashMap::new();
    for (line, row) in rows.filter(|(_, row)| *row != header) {
        let entry = columns.entry(&row, line)?;
        if entry.email.is_none()
            && *rows_by_name.entry(entry.name.folded()).or_insert_with(|| row.clone()) != row
        {
            return Err(LineFault::SameName.at(line));
        }
        entries.push(entry);
    }
    Ok(Some(entries))
}

/// Returns the rows that are not blank, each with the number of its first line.
fn rows(text: &str, delimiter: u8) -> impl Iterator<Item = (usize, StringRecord)> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).trim(Trim::All).delimiter(delimiter);
    let numbered = |row: StringRecord| {
        let (line, byte) = row.position().map_or((0, 0), |it| (it.line(), it.byte()));
        // The position is that of the empty lines before the row.
        let empty_lines = text.bytes().skip(byte as usize).take_while(|&it| it == b'\n').count();
        (line as usize + empty_lines, row)
    };
    // Flexible rows of valid UTF-8 have no errors.
    let rows = builder.from_reader(text.as_bytes()).into_records().flatten();
    rows.filter(|row| row.iter().any(|cell| !cell.is_empty())).map(numbered)
}

/// Fails if a quote stays open. Its cell would swallow all later rows.
fn check_quotes(text: &str) -> Result<(), ListError> {
    let mut opened_in = None;
    for (number, line) in (1..).zip(text.lines()) {
        if line.matches('"').count() % 2 == 1 {
            opened_in = opened_in.xor(Some(number));
        }
    }
    opened_in.map_or(Ok(()), |number| Err(LineFault::OpenQuote.at(number)))
}
