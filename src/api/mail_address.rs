//! Recognises mail addresses, alone and in the form `Name <address>`.

/// Returns true if `text` contains a mail address. A handle such as `@anna` is none.
pub fn has_address(text: &str) -> bool {
    let joins_words = |(at, _): (usize, &str)| {
        text[..at].ends_with(|c: char| c.is_alphanumeric() || "_-+".contains(c))
            && text[at + 1..].starts_with(char::is_alphanumeric)
    };
    text.match_indices('@').any(joins_words)
}

/// Returns true if `text` is one mail address, and nothing else.
pub fn is_address(text: &str) -> bool {
    has_address(text) && !text.contains(|c: char| c.is_whitespace() || ",;:\"<>()".contains(c))
}

/// Splits `Name <address>`, which RFC 5322 calls a mailbox. Either part may be empty.
pub fn split_mailbox(text: &str) -> Option<(&str, &str)> {
    let (name, address) = text.strip_suffix('>')?.rsplit_once('<')?;
    let address = address.trim();
    (address.is_empty() || is_address(address)).then_some((name.trim(), address))
}
