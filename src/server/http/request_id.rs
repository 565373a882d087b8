//! Reads the ids that a client gives to its request.

use http::HeaderMap;
use http::header::AUTHORIZATION;
use stegcluster_api::codec::IDEMPOTENCY_KEY;
use stegcluster_api::ident::RecordId;
use stegcluster_types::Digest;

use super::HttpResult;
use super::error::HttpError;

/// The header with the id of a request. A client may send it, and a response may have it.
pub(super) const REQUEST_ID: &str = "x-request-id";

/// Returns the record id that the header `Idempotency-Key` stands for. A key that cannot be an id,
/// for example because it has a slash, gives its SHA-256 hash.
///
/// # Errors
/// The key is empty, or is not printable ASCII.
pub(super) fn record_id(headers: &HeaderMap) -> HttpResult<Option<RecordId>> {
    let Some(value) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
    let key = unquoted(value.to_str().unwrap_or_default());
    if key.is_empty() {
        let message = "Idempotency-Key must be printable ASCII, and not empty; send a random UUID";
        return Err(HttpError::BadRequest(message.to_owned()));
    }
    let id = key.parse().or_else(|_| Digest::sha256(key.as_bytes()).to_string().parse());
    Ok(Some(id.expect("a hash in hex is a valid id")))
}

/// Returns the text of the header `name` for the log, cut to the length of a record id. Returns
/// `None` if the text has the request's token.
pub(super) fn for_log(headers: &HeaderMap, name: &str) -> Option<String> {
    let raw = headers.get(name)?.to_str().ok()?;
    let text = unquoted(raw);
    let credentials = headers.get_all(AUTHORIZATION).iter().flat_map(|value| value.to_str());
    let mut tokens = credentials.filter_map(|value| value.split_whitespace().last());
    let has_token = tokens.any(|token| raw.contains(token) || text.contains(token));
    (!text.is_empty() && !has_token).then(|| text.chars().take(RecordId::LENGTH_MAX).collect())
}

/// Returns the content of a string in quotes (RFC 8941, section 3.3.3), which is the form of a key in
/// the IETF's draft. Returns any other text as it is.
fn unquoted(text: &str) -> String {
    let Some(quoted) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return text.to_owned();
    };
    let mut content = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        content.extend(if character == '\\' { characters.next() } else { Some(character) });
    }
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_of(key: &str) -> Option<String> {
        let header = (IDEMPOTENCY_KEY.parse().unwrap(), key.as_bytes().try_into().unwrap());
        Some(record_id(&HeaderMap::from_iter([header])).ok()??.to_string())
    }

    #[test]
    fn key_in_quotes_is_the_same_key() {
        assert_eq!(id_of(r#""order-1""#).unwrap(), "order-1");
        for (quoted, bare) in [(r#""a b/c=""#, "a b/c="), (r#""a\"b\\""#, r#"a"b\"#)] {
            assert_eq!(id_of(quoted), id_of(bare));
            assert_eq!(id_of(bare).unwrap(), Digest::sha256(bare.as_bytes()).to_string());
        }
    }

    #[test]
    fn long_keys_stay_apart_and_empty_ones_are_rejected() {
        let long = "x".repeat(RecordId::LENGTH_MAX);
        assert_ne!(id_of(&format!("{long}1")).unwrap(), id_of(&format!("{long}2")).unwrap());
        for key in ["", r#""""#, "é"] {
            assert_eq!(id_of(key), None, "{key}");
        }
    }
}
