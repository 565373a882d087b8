//! Reads a list that is CSV with a header, as spreadsheets and address books export it.

use std::collections::HashMap;

use itertools::Itertools as _;

use super::columns::Columns;
use super::header::{Header, Meaning, Row, rows};
use super::{
    Entry, LineFault, ListError, RECIPIENTS_MAX, Reading, has_letter, has_marker, is_numbered,
};
use stegcluster_api::mail_address::{has_address, is_address, split_mailbox};
use stegcluster_api::record::escape_invisible;
use stegcluster_api::record::in_message;

/// What a spreadsheet exports for a formula that has failed.
const SPREADSHEET_ERRORS: [&str; 4] = ["#N/A", "#REF!", "#VALUE!", "#NAME?"];

/// Adds the rows below `header` to `reading`.
pub(super) fn parse(text: &str, header: &Header, reading: &mut Reading) -> Result<(), ListError> {
    check_quotes(text, header.delimiter.into())?;
    let is_header = |row: &Row| {
        let titles = header.titles.iter().map(str::to_lowercase);
        row.line <= header.line || row.cells.iter().map(str::to_lowercase).eq(titles)
    };
    let rows = rows(text, header.delimiter).filter(|row| !is_header(row));
    let rows = rows.take(RECIPIENTS_MAX + 1).collect_vec();
    if rows.is_empty() {
        return Ok(());
    }
    check_lengths(header, &rows)?;
    let columns = Columns::choose(header, &rows).map_err(|fault| fault.at(header.line))?;
    let mut rows_by_name = HashMap::new();
    for row in &rows {
        let entry = entry(&columns, row, &mut reading.warnings).map_err(|it| it.at(row.line))?;
        if entry.email.is_none()
            && *rows_by_name.entry(entry.name.folded()).or_insert(&row.cells) != &row.cells
        {
            return Err(LineFault::SameName.at(row.line));
        }
        reading.entries.push(Entry { line: Some(row.line), ..entry });
    }
    // One such name among others, as that of a football club, is no numbering.
    let own = &reading.entries[reading.entries.len() - rows.len()..];
    let names = own.iter().map(|entry| entry.name.as_str()).filter(|name| !is_address(name));
    if 2 * names.filter(|name| is_numbered(name)).count() > rows.len() {
        return Err(LineFault::MarkedRow.at(rows[0].line));
    }
    let lacks_whole = |row| columns.whole.is_none_or(|whole| whole.cell(row).is_none());
    let parts = if rows.iter().any(lacks_whole) { &columns.parts[..] } else { &[] };
    reading.name_columns = columns.whole.iter().chain(parts).map(|it| it.label()).collect();
    reading.address_columns = columns.addresses.iter().map(|it| it.label()).collect();
    reading.warnings.extend(missing_addresses(&columns, &rows));
    Ok(())
}

fn entry(columns: &Columns, row: &Row, warnings: &mut Vec<String>) -> Result<Entry, LineFault> {
    let parts = || columns.parts.iter().filter_map(|part| part.cell(row)).join(" ");
    let name = columns.whole.and_then(|whole| whole.cell(row)).map_or_else(parts, str::to_owned);
    let plain_name = split_mailbox(&name).map_or(&*name, |(name, _)| name);
    if !plain_name.is_empty() && !has_letter(plain_name) || SPREADSHEET_ERRORS.contains(&&*name) {
        return Err(LineFault::NoLetter);
    }
    // A comment sign stands before the first cell, whatever column that is.
    let first = row.cells.get(0).filter(|cell| cell.starts_with(['#', '/']));
    if has_marker(plain_name) || first.is_some_and(has_marker) {
        return Err(LineFault::MarkedRow);
    }
    let texts = columns.addresses.iter().filter_map(|column| column.cell(row)).collect_vec();
    if let Some((display_name, address)) = texts.iter().find_map(|text| split_address_cell(text)) {
        return Entry::new(if name.is_empty() { display_name } else { &name }, Some(address));
    }
    let mut filled = row.cells.iter().filter(|cell| !cell.is_empty());
    if Meaning::of(&name).is_name_title()
        || filled.all(|it| Meaning::of(it) != Meaning::Unknown) && !texts.is_empty()
    {
        return Err(LineFault::UnclearHeader);
    }
    let has_only_numbers = !texts.is_empty() && texts.iter().all(|it| it.parse::<u16>().is_ok());
    if name.contains(':') || has_only_numbers {
        return Err(LineFault::NotARecipient);
    }
    for text in texts.into_iter().map(escape_invisible) {
        let (line, text) = (row.line, in_message(&text));
        warnings.push(format!("line {line}: {text} is not one mail address, and is left out"));
    }
    Entry::new(&name, None)
}

/// Returns a warning about the `rows` that lack an address, if others have one. Such a row may be
/// a heading.
fn missing_addresses(columns: &Columns, rows: &[Row]) -> Option<String> {
    const LINES_SHOWN_MAX: usize = 10;
    let lacks_address = |row: &&Row| columns.addresses.iter().all(|it| it.cell(row).is_none());
    let lines = rows.iter().filter(lacks_address).map(|row| row.line).collect_vec();
    if lines.is_empty() || columns.addresses.is_empty() {
        return None;
    }
    let more = if lines.len() > LINES_SHOWN_MAX { ", …" } else { "" };
    let lines = lines.iter().take(LINES_SHOWN_MAX).join(", ");
    Some(format!("these lines have no mail address, and get a copy too: {lines}{more}"))
}

/// Returns the display name, which may be empty, and the one address in `cell`.
fn split_address_cell(cell: &str) -> Option<(&str, &str)> {
    let cell = cell.trim_end_matches([',', ';']);
    let (name, address) = split_mailbox(cell).unwrap_or(("", cell));
    let address = address.strip_prefix("mailto:").unwrap_or(address);
    let is_alone = !has_address(name) || name == address;
    (is_address(address) && is_alone).then_some((name.trim_matches('"'), address))
}

/// Fails unless each row has the cells of the header. A row of another length may have a separator
/// within a name, so further empty cells are allowed only if all rows have them.
fn check_lengths(header: &Header, rows: &[Row]) -> Result<(), ListError> {
    let used = |cells: &csv::StringRecord| {
        cells.len() - cells.iter().rev().take_while(|cell| cell.is_empty()).count()
    };
    let titles = used(&header.titles);
    let is_padded = |row: &Row| used(&row.cells) <= titles && titles <= row.cells.len();
    let is_even = rows.iter().map(|row| row.cells.len()).all_equal();
    let columns = header.titles.len();
    match rows.iter().find(|row| row.cells.len() != columns) {
        Some(_) if is_even && rows.iter().all(is_padded) => Ok(()),
        Some(row) => Err(LineFault::RowLength { columns, cells: row.cells.len() }.at(row.line)),
        None => Ok(()),
    }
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
