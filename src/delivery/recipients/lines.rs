//! Reads a list with one recipient on each line: a name, `Name <address>`, or an address.

use super::header::{Header, Meaning};
use super::{
    Entry, LineFault, ListError, RECIPIENTS_MAX, Reading, has_letter, has_marker, is_numbered,
};
use stegcluster_api::mail_address::{has_address, is_address, split_mailbox};
use stegcluster_api::record::escape_invisible;

/// What separates names, but is never part of one. The last three are Chinese and Japanese.
const SEPARATORS: [char; 5] = [';', '\t', '，', '、', '；'];
/// How a vCard, and a file in JSON, RTF or XML, begins.
const OTHER_FORMAT_STARTS: [&str; 4] = ["BEGIN:VCARD", "[", "{", "<"];

/// One line, without the separators at its end.
struct Line<'a> {
    number: usize,
    /// As it is written, perhaps in quotes. Empty if the line has only an address.
    name: &'a str,
    address: Option<&'a str>,
}

impl<'a> Line<'a> {
    fn new(number: usize, text: &'a str) -> Self {
        let unquoted = text.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(text);
        if is_address(unquoted) {
            return Self { number, name: "", address: Some(unquoted) };
        }
        match split_mailbox(text) {
            Some((name, address)) if !address.is_empty() => {
                Self { number, name, address: Some(address) }
            }
            _ => {
                let (name, address) =
                    split_pair(text).map_or((text, None), |(name, it)| (name, Some(it)));
                Self { number, name, address }
            }
        }
    }
}

/// Splits a row of exactly two cells, a name and an address in either order.
fn split_pair(text: &str) -> Option<(&str, &str)> {
    const DELIMITERS: [char; 3] = [',', ';', '\t'];
    let name_first = text.rsplit_once(DELIMITERS);
    let address_first = text.split_once(DELIMITERS).map(|(address, name)| (name, address));
    let pairs = name_first.into_iter().chain(address_first);
    let mut pairs = pairs.map(|(name, address)| (name.trim(), address.trim().trim_matches('"')));
    pairs.find(|(name, address)| {
        is_address(address) && (name.starts_with('"') || !name.contains(DELIMITERS))
    })
}

/// Adds the recipients in `text` to `reading`. A `header` has one title, and they follow it.
pub(super) fn parse(
    text: &str,
    header: Option<&Header>,
    reading: &mut Reading,
) -> Result<(), ListError> {
    let is_header = |number: usize, line: &str| {
        header.is_some_and(|it| number <= it.line || line.trim_matches('"') == &it.titles[0])
    };
    let trimmed = text.lines().map(|line| line.trim().trim_end_matches([',', ';', ' ', '\t']));
    let lines: Vec<Line> = (1..)
        .zip(trimmed)
        .filter(|(number, line)| !matches!(*line, "" | "\"\"") && !is_header(*number, line))
        .map(|(number, line)| Line::new(number, line))
        .take(RECIPIENTS_MAX + 1)
        .collect();
    let Some(first) = lines.first() else { return Ok(()) };
    if OTHER_FORMAT_STARTS.iter().any(|start| first.name.to_uppercase().starts_with(start)) {
        return Err(LineFault::OtherFormat.at(first.number));
    }
    if let Some(line) = find_marker(&lines) {
        return Err(LineFault::Marker.at(line.number));
    }
    check_addresses(&lines)?;
    // A line such as `Weber, Tom` shows that a comma in this list is part of a name.
    let mut halves = lines.iter().filter_map(|line| line.name.split_once(", "));
    let has_inverted_names = halves.any(|(before, after)| !may_be_two_names(before, after));
    if let Some(note) = find_note(&lines, header.is_some()) {
        return Err(LineFault::NotAName.at(note.number));
    }
    for line in &lines {
        let entry =
            name(line.name, has_inverted_names).and_then(|it| Entry::new(&it, line.address));
        let entry = entry.map_err(|fault| fault.at(line.number))?;
        reading.entries.push(Entry { line: Some(line.number), ..entry });
    }
    if lines.len() == 1 && first.name.contains(',') && !first.name.starts_with('"') {
        let warning = format!("{} is read as one name; give each name its own line", first.name);
        reading.warnings.push(warning);
    }
    if let Some(title) = header.map(|header| escape_invisible(&header.titles[0])) {
        if lines.iter().all(|line| line.name.is_empty()) {
            reading.address_columns.push(title);
        } else {
            reading.name_columns.push(title);
        }
    }
    Ok(())
}

/// Returns the first line with a comment, a bullet or the number of a list. Quotes make a line a name.
fn find_marker<'a>(lines: &'a [Line<'a>]) -> Option<&'a Line<'a>> {
    let counts_up = |(number, line): (u32, &Line)| {
        line.name.split_once(char::is_whitespace).is_some_and(|(it, _)| it.parse() == Ok(number))
    };
    if lines.len() > 1 && (1..).zip(lines).all(counts_up) {
        return lines.first();
    }
    lines.iter().find(|line| {
        let text = if line.name.is_empty() { line.address.unwrap_or_default() } else { line.name };
        let is_commented = line.address.is_some_and(|address| address.starts_with('#'));
        // Any sign may be a bullet, and so may a number in a circle.
        let is_bullet =
            |word: &str| !word.contains(|c: char| c.is_alphabetic() || c.is_ascii_digit());
        let has_bullet = text.split_once(char::is_whitespace).is_some_and(|(it, _)| is_bullet(it));
        !text.starts_with('"')
            && (has_marker(text) || has_bullet || is_commented || is_numbered(line.name))
    })
}

/// What a title seldom has in common with the names below it.
#[derive(PartialEq, Eq)]
struct Shape {
    is_one_word: bool,
    has_digit: bool,
    has_lower_case_word: bool,
}

impl Shape {
    fn of(text: &str) -> Self {
        Self {
            is_one_word: !text.contains(char::is_whitespace),
            has_digit: text.contains(char::is_numeric),
            has_lower_case_word: text
                .split_whitespace()
                .any(|it| it.starts_with(char::is_lowercase)),
        }
    }
}

/// Returns the first line that may be a title, a header or a note. Quotes make a line a name.
fn find_note<'a>(lines: &'a [Line<'a>], has_header: bool) -> Option<&'a Line<'a>> {
    // A list of nothing but numbers has numbers for names.
    let needs_letters =
        has_header || lines.iter().any(|it| has_letter(it.name) || it.address.is_some());
    let is_note = |line: &&Line| {
        let meaning = Meaning::of(line.name);
        let is_title = meaning.is_name_title()
            || matches!(meaning, Meaning::Role | Meaning::PersonName | Meaning::LabelledName);
        let names_things = meaning == Meaning::Detail && line.name.to_lowercase().ends_with("name");
        needs_letters && !has_letter(line.name)
            || names_things
            || line.name.ends_with(':')
            || is_title && line.address.is_none()
    };
    // The block has no blank line, but one separates it from `line`.
    let is_set_off = |line: &Line, block: &[Line]| {
        let (first, last) = (block[0].number, block[block.len() - 1].number);
        last - first + 1 == block.len() && (line.number + 1 < first || last + 1 < line.number)
    };
    let title = lines.split_first().filter(|(first, rest)| {
        let is_unlike_names = || rest.iter().all(|it| Shape::of(it.name) != Shape::of(first.name));
        let stands_out = || {
            is_set_off(first, rest) && is_unlike_names()
                || rest.iter().all(|it| it.address.is_some())
        };
        !has_header && rest.len() > 1 && first.address.is_none() && stands_out()
    });
    let footer = lines.split_last().filter(|(last, rest)| {
        rest.len() > 1 && last.name.contains(char::is_numeric) && is_set_off(last, rest)
    });
    let outliers = title.into_iter().chain(footer).map(|(line, _)| line);
    let mut notes = outliers.chain(lines.iter().filter(is_note));
    notes.find(|line| !line.name.is_empty() && !line.name.starts_with('"'))
}

/// Fails if it is not clear to whom an address belongs.
fn check_addresses(lines: &[Line]) -> Result<(), ListError> {
    let has_other_address = |line: &&Line| {
        // A spreadsheet puts a whole line with a comma in quotes.
        let name = line.name.trim_matches('"');
        let name = match split_mailbox(name) {
            Some((name, _)) if line.address.is_none() => name,
            _ => name,
        };
        has_address(name) && Some(name) != line.address
    };
    // Among names, an address may be a recipient, or belong to the name beside it.
    let lone_address = lines.iter().find(|line| line.name.is_empty());
    let lone_name = lines.iter().find(|line| line.address.is_none() && !has_address(line.name));
    let mixed = lone_address.zip(lone_name).map(|(address, name)| address.number.max(name.number));
    match lines.iter().find(has_other_address).map(|line| line.number).or(mixed) {
        Some(number) => Err(LineFault::Addresses.at(number)),
        None => Ok(()),
    }
}

/// Returns the name on a line. It may have one comma and a space, as in `Weber, Tom`.
fn name(line: &str, has_inverted_names: bool) -> Result<String, LineFault> {
    let quoted = line.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    if let Some(name) = quoted.filter(|name| !name.replace("\"\"", "").contains('"')) {
        return Ok(name.replace("\"\"", "\""));
    }
    if line.contains(SEPARATORS) {
        return Err(LineFault::SeveralNames);
    }
    let Some((_, after)) = line.split_once(',') else { return Ok(line.to_owned()) };
    let is_one_name = has_inverted_names && after.starts_with(' ') && !after.contains([',', '"']);
    if is_one_name { Ok(line.to_owned()) } else { Err(LineFault::SeveralNames) }
}

fn may_be_two_names(before_comma: &str, after_comma: &str) -> bool {
    before_comma.contains(' ') && after_comma.contains(' ')
        || after_comma.starts_with(char::is_lowercase)
}
