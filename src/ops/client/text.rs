//! Parses the JSON of a server, and removes the control characters from its texts.

use serde::de::DeserializeOwned;
use serde_json::Value;
use stegcluster_platform::observe::log::escape_controls;

/// Parses `body`, and replaces each control character in its strings with an escape such as `\n`.
/// So no text from a server can begin a line of its own, or control a terminal.
pub(super) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    // JSON writes the control characters of ASCII with a backslash. The command's output escapes
    // the others.
    if !body.contains(&b'\\') {
        return serde_json::from_slice(body);
    }
    serde_json::from_value(escaped(serde_json::from_slice(body)?))
}

/// The parser limits the depth of `value`, and so that of this recursion.
fn escaped(value: Value) -> Value {
    let escape = |text: &str| escape_controls(text, "", false);
    match value {
        Value::String(text) => escape(&text).into(),
        Value::Array(items) => items.into_iter().map(escaped).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (escape(&name), escaped(value))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_control_characters_change() {
        let sent = json!({ "a\tb": ["one\nrun this\u{1b}[8m", "C:\\ \"é\""], "n": u64::MAX });
        let expected = json!({ r"a\tb": [r"one\nrun this\u{1b}[8m", "C:\\ \"é\""], "n": u64::MAX });
        assert_eq!(parse_json::<Value>(sent.to_string().as_bytes()).unwrap(), expected);
    }
}
