//! Reads a list without a header: a name, or some mail addresses, on each line. Begin with [`parse`].

use mailparse::{MailAddr, SingleInfo};

use super::{Entry, LineFault, ListError, ListFormat, MAILBOX_BYTES_MAX, has_address, is_address};

/// What a mail program puts before the addresses, in lower case.
const FIELD_NAMES: [&str; 4] = ["to", "cc", "bcc", "an"];
/// The other fields of a mail's header.
const OTHER_FIELD_NAMES: [&str; 8] =
    ["from", "subject", "date", "sent", "reply-to", "von", "betreff", "gesendet"];
/// What separates names, but is never part of one. The last three are Chinese and Japanese.
const SEPARATORS: [char; 5] = [';', '\t', '，', '、', '；'];

/// Returns the recipients in `text`.
pub(super) fn parse(
    text: &str,
    warnings: &mut Vec<String>,
) -> Result<(ListFormat, Vec<Entry>), ListError> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
    let lines: Vec<(usize, &str)> = lines.collect();
    // A line such as `Weber, Tom` shows that a comma in this list is part of a name.
    let mut halves = lines.iter().filter_map(|(_, line)| line.split_once(", "));
    let has_inverted_names = halves.any(|(before, after)| !may_be_two_names(before, after));
    check_one_line_each(&lines)?;
    let mut entries: Vec<Entry> = Vec::new();
    for &(number, line) in &lines {
        if field_value(line, &OTHER_FIELD_NAMES).is_some() {
            return Err(LineFault::MailField.at(number));
        }
        if !has_address(line) {
            let name = name(line, has_inverted_names).map_err(|fault| fault.at(number))?;
            if lines.len() == 1 && name.contains(',') && !line.starts_with('"') {
                warnings.push(format!("{name} is read as one name; give each name its own line"));
            }
            entries.push(Entry::new(&name, None, number)?);
            continue;
        }
        // The name above may be a recipient, or belong to this address.
        if line.starts_with('<') && entries.last().is_some_and(|above| above.email.is_none()) {
            return Err(LineFault::Addresses.at(number));
        }
        for mailbox in mailboxes(line).map_err(|fault| fault.at(number))? {
            let name = mailbox.display_name.unwrap_or_default();
            entries.push(Entry::new(unquoted(&name), Some(unquoted(&mailbox.addr)), number)?);
        }
    }
    let has_addresses = entries.iter().any(|entry| entry.email.is_some());
    Ok((if has_addresses { ListFormat::Addresses } else { ListFormat::Lines }, entries))
}

/// Rejects a list that spends several lines on each recipient: vCards, or names and addresses in turn.
fn check_one_line_each(lines: &[(usize, &str)]) -> Result<(), ListError> {
    if let Some((number, _)) = lines.iter().find(|(_, it)| it.eq_ignore_ascii_case("BEGIN:VCARD")) {
        return Err(LineFault::VCard.at(*number));
    }
    let is_pair = |&[(_, first), (_, second)]: &[(usize, &str); 2]| {
        !has_address(first) && is_address(second) || is_address(first) && !has_address(second)
    };
    match lines.as_chunks() {
        (pairs @ [[_, (number, _)], ..], []) if pairs.iter().all(is_pair) => {
            Err(LineFault::Addresses.at(*number))
        }
        _ => Ok(()),
    }
}

/// Removes the single quotes that Outlook puts around some names and addresses.
fn unquoted(text: &str) -> &str {
    text.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')).unwrap_or(text)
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

/// Returns the rest of a line such as `To: ...`, if it begins with one of `names`.
fn field_value<'a>(line: &'a str, names: &[&str]) -> Option<&'a str> {
    let (name, value) = line.split_once(':')?;
    names.contains(&name.to_lowercase().as_str()).then_some(value)
}

fn may_be_two_names(before_comma: &str, after_comma: &str) -> bool {
    before_comma.contains(' ') && after_comma.contains(' ')
        || after_comma.starts_with(char::is_lowercase)
}

/// Returns the mailboxes on a line. Fails if a part of it is no mailbox.
fn mailboxes(line: &str) -> Result<Vec<SingleInfo>, LineFault> {
    let list = field_value(line, &FIELD_NAMES).unwrap_or(line);
    // Outlook separates mailboxes by semicolons.
    let mut is_quoted = false;
    let parts = list.split(|c| {
        is_quoted ^= c == '"';
        c == ';' && !is_quoted
    });
    let mut found = Vec::new();
    for part in parts.map(|part| part.trim().trim_end_matches(',')).filter(|it| !it.is_empty()) {
        let part = with_quoted_name(part).unwrap_or_else(|| part.to_owned());
        for mailbox in split_mailboxes(&part) {
            if mailbox.len() > MAILBOX_BYTES_MAX {
                return Err(LineFault::LongMailbox);
            }
            found.extend(address_list(mailbox).ok_or(LineFault::Addresses)?);
        }
    }
    Ok(found)
}

/// Splits an address list at each comma that follows an address, outside quotes and comments.
fn split_mailboxes(list: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut open_comments = 0_usize;
    let mut is_after_address = false;
    list.split(move |c| {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' if open_comments == 0 => is_quoted = !is_quoted,
            _ if is_quoted => {}
            '(' => open_comments += 1,
            ')' => open_comments = open_comments.saturating_sub(1),
            _ if open_comments > 0 => {}
            '@' => is_after_address = true,
            ',' => return std::mem::take(&mut is_after_address),
            _ => {}
        }
        false
    })
}

/// Quotes the name of a single mailbox, such as `Weber, Tom <address>` or `Tom (address)`.
fn with_quoted_name(part: &str) -> Option<String> {
    let (name, address) = part.strip_suffix(['>', ')'])?.rsplit_once(['<', '('])?;
    let name = name.trim();
    let is_plain =
        !has_address(name) && !name.contains(['"', '\\', '<']) && !name.starts_with("=?");
    let is_one_name = name.split_once(',').is_none_or(|(before, after)| {
        !after.contains(',') && !may_be_two_names(before, after.trim())
    });
    (is_plain && is_one_name).then(|| format!("\"{name}\" <{address}>"))
}

/// Parses an address list of RFC 5322, with the encoded words of RFC 2047.
fn address_list(list: &str) -> Option<Vec<SingleInfo>> {
    let field = format!("To: {list}");
    let (header, _) = mailparse::parse_header(field.as_bytes()).ok()?;
    let valid = |address: MailAddr| {
        let MailAddr::Single(mailbox) = address else { return None };
        // Another address in the name is a second recipient that lacks its comma.
        let hides_address = |name: &str| has_address(name) && !name.contains(&mailbox.addr);
        let is_clear = !mailbox.display_name.as_deref().is_some_and(hides_address);
        // This is the first part of an encoded word that was split at a comma.
        let is_fragment = mailbox.addr.contains("=?");
        (is_address(&mailbox.addr) && is_clear && !is_fragment).then_some(mailbox)
    };
    mailparse::addrparse_header(&header).ok()?.into_inner().into_iter().map(valid).collect()
}
