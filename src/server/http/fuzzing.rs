//! The check of the `form` fuzz target. It is in this crate, because the reader of forms is
//! private.

use super::multipart::Fields;

const FIELDS: &[&str] = &["file", "cover", "passphrase", "bits"];

/// Parses a form with the boundary `B`. The accepted fields must not exceed the body's size.
pub async fn read_form(body: Vec<u8>) {
    let length = body.len();
    if let Ok(mut fields) = Fields::parse(body.into(), "B", FIELDS).await {
        let values = FIELDS.iter().filter_map(|name| fields.required(name).ok());
        assert!(values.map(|field| field.len()).sum::<usize>() <= length);
    }
}
