//! Reads a list that is CSV with a header, as spreadsheets and address books export it.

use std::collections::HashMap;

use csv::{ReaderBuilder, StringRecord, Trim};

use super::{Entry, LineFault, ListError, is_address, lines};
use crate::record::escape_invisible;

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
    "nome",
    "naam",
    "reporter",
    "氏名",
    "姓名",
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
    "mailadresse",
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
        if !columns.has_name() {
            let is_name = |title: &str| title.to_lowercase().ends_with(" name");
            columns.full_name = row.iter().position(is_name);
        }
        Ok((columns.has_name() || columns.email.is_some()).then_some(columns))
    }

    fn has_name(&self) -> bool {
        self.full_name.or(self.given_name).or(self.family_name).is_some()
    }

    fn entry(
        &self,
        row: &StringRecord,
        line: usize,
        warnings: &mut Vec<String>,
    ) -> Result<Entry, ListError> {
        if row.len() != self.count {
            return Err(LineFault::RowLength { columns: self.count, cells: row.len() }.at(line));
        }
        let cell = |column: Option<usize>| row.get(column?).filter(|cell| !cell.is_empty());
        let parts: Vec<&str> =
            [self.given_name, self.family_name].into_iter().filter_map(cell).collect();
        let name = cell(self.full_name).map_or_else(|| parts.join(" "), str::to_owned);
        let email = cell(self.email);
        if let Some(text) = email.filter(|it| !is_address(it)).map(escape_invisible) {
            warnings.push(format!("line {line}: {text} is not one mail address, and is left out"));
        }
        Entry::new(&name, email.filter(|it| is_address(it)), line)
    }
}

/// Returns the rows of `text`, or `None` if its first line is no header.
pub(super) fn parse(
    text: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Entry>>, ListError> {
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
    if columns.count == 1 {
        let title = &header[0];
        warnings.push(format!("{} is read as a header, and gets no copy", escape_invisible(title)));
        let is_title = |line: &str| line.trim().trim_matches('"') == title;
        let rest: Vec<&str> = text.lines().map(|it| if is_title(it) { "" } else { it }).collect();
        return Ok(Some(lines::parse(&rest.join("\n"), warnings)?));
    }
    check_quotes(text, delimiter.into())?;
    let mut entries = Vec::new();
    let mut rows_by_name = HashMap::new();
    for (line, row) in rows.filter(|(_, row)| *row != header) {
        let entry = columns.entry(&row, line, warnings)?;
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
fn check_quotes(text: &str, delimiter: char) -> Result<(), ListError> {
    let mut opened_in = None;
    for (number, line) in (1..).zip(text.lines()) {
        // A quote within a word does not end a cell of several lines on purpose.
        let unescaped = line.replace("\"\"", "");
        let after_quote = unescaped.split_once('"').map_or("", |(_, rest)| rest);
        if opened_in.is_some() && !after_quote.is_empty() && !after_quote.starts_with(delimiter) {
            break;
        }
        if line.matches('"').count() % 2 == 1 {
            opened_in = opened_in.xor(Some(number));
        }
    }
    opened_in.map_or(Ok(()), |number| Err(LineFault::OpenQuote.at(number)))
}
