//! Reads a list that is CSV with a header, as spreadsheets and address books export it.

use std::collections::HashMap;

use itertools::Itertools as _;

use super::columns::{Column, Columns};
use super::header::{Header, Meaning, Row, rows};
use super::{Entry, LineFault, ListError, RECIPIENTS_MAX, Reading, has_letter};
use crate::mail_address::{has_address, is_address, split_mailbox};
use crate::record::escape_invisible;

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
        reading.entries.push(entry);
    }
    let lacks_whole = |row| columns.whole.is_none_or(|whole| whole.cell(row).is_none());
    let parts = if rows.iter().any(lacks_whole) { &columns.parts[..] } else { &[] };
    reading.name_columns = columns.whole.iter().chain(parts).map(|it| it.label()).collect();
    reading.address_column = columns.address.map(Column::label);
    Ok(())
}

fn entry(columns: &Columns, row: &Row, warnings: &mut Vec<String>) -> Result<Entry, LineFault> {
    let cell = |column: Option<Column>| column.and_then(|it| it.cell(row)).map(str::to_owned);
    let parts = || columns.parts.iter().filter_map(|part| part.cell(row)).join(" ");
    let name = cell(columns.whole).unwrap_or_else(parts);
    let plain_name = split_mailbox(&name).map_or(&*name, |(name, _)| name);
    if !plain_name.is_empty() && !has_letter(plain_name) {
        return Err(LineFault::NoLetter);
    }
    if Meaning::of(&name).is_name_title() {
        return Err(LineFault::UnclearHeader);
    }
    let Some(text) = cell(columns.address) else { return Entry::new(&name, None) };
    let Some((display_name, address)) = split_address_cell(&text) else {
        let (line, text) = (row.line, escape_invisible(&text));
        warnings.push(format!("line {line}: {text} is not one mail address, and is left out"));
        return Entry::new(&name, None);
    };
    Entry::new(if name.is_empty() { display_name } else { &name }, Some(address))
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
