//! Reads a list without a header: one name on each line.

use super::{Entry, LineFault, ListError, has_address, is_address};

/// What separates names, but is never part of one. The last three are Chinese and Japanese.
const SEPARATORS: [char; 5] = [';', '\t', '，', '、', '；'];
/// How a vCard, and a file in JSON, RTF or XML, begins.
const OTHER_FORMAT_STARTS: [&str; 4] = ["BEGIN:VCARD", "[", "{", "<"];

/// Returns the recipients in `text`. A list of bare mail addresses uses them as the names.
pub(super) fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Vec<Entry>, ListError> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
    let lines: Vec<(usize, &str)> = lines.collect();
    let Some(&(first_number, first_line)) = lines.first() else { return Ok(Vec::new()) };
    if OTHER_FORMAT_STARTS.iter().any(|start| first_line.to_uppercase().starts_with(start)) {
        return Err(LineFault::OtherFormat.at(first_number));
    }
    // A line such as `Weber, Tom` shows that a comma in this list is part of a name.
    let mut halves = lines.iter().filter_map(|(_, line)| line.split_once(", "));
    let has_inverted_names = halves.any(|(before, after)| !may_be_two_names(before, after));
    let has_addresses = has_address(first_line);
    let mut entries = Vec::new();
    for &(number, line) in &lines {
        // Among names, an address may be a recipient, or belong to the name beside it.
        if has_addresses || has_address(line) {
            let address = line.trim_matches(['"', ',', ';']);
            if !has_addresses || !is_address(address) {
                return Err(LineFault::Addresses.at(number));
            }
            entries.push(Entry::new("", Some(address), number)?);
            continue;
        }
        let name = name(line, has_inverted_names).map_err(|fault| fault.at(number))?;
        if lines.len() == 1 && name.contains(',') && !line.starts_with('"') {
            warnings.push(format!("{name} is read as one name; give each name its own line"));
        }
        entries.push(Entry::new(&name, None, number)?);
    }
    Ok(entries)
}

/// Returns the name on a line. It may have one comma and a space, as in `Weber, Tom`.
fn name(line: &str, has_inverted_names: bool) -> Result<String, LineFault> {
    let line = line.trim_end_matches([',', ';', ' ', '\t']);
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
