//! Reads and writes the file name in a `Content-Disposition` header (RFC 6266).

use percent_encoding::percent_decode_str;
use stegcluster_api::percent_encode;
use stegcluster_delivery::file_name::{decode_encoded_word, hash_suffix};
use unicode_normalization::UnicodeNormalization as _;

/// Returns the header of a download. Clients such as curl read only the ASCII `filename`.
pub fn attachment(name: &str) -> String {
    format!("attachment; filename=\"{}\"; filename*=UTF-8''{}", ascii(name), percent_encode(name))
}

/// Returns `name` without accents, and with `_` for each character that `filename` cannot have. A
/// hash then keeps two such names apart.
fn ascii(name: &str) -> String {
    let is_accent = |c: &char| ('\u{300}'..='\u{36f}').contains(c);
    let is_allowed = |c: char| (' '..='~').contains(&c) && !"\"\\%".contains(c);
    let plain: String = name.nfd().filter(|c| !is_accent(c)).nfc().collect();
    if plain.chars().all(is_allowed) {
        return plain;
    }
    let safe = plain.replace(|c| !is_allowed(c), "_");
    let (stem, extension) = safe.split_at(safe.rfind('.').unwrap_or(safe.len()));
    format!("{stem}{}{extension}", hash_suffix(name))
}

/// Returns the name of an uploaded file. `header` is that of its part, and `filename` the value of
/// that parameter.
pub fn uploaded_name(header: &str, filename: Option<&str>) -> Option<String> {
    extended_name(header).or_else(|| {
        let filename = filename?;
        Some(decode_encoded_word(filename).unwrap_or_else(|| unescape(filename)))
    })
}

/// Returns the value of the parameter `filename*` (RFC 8187), if it is valid UTF-8.
fn extended_name(header: &str) -> Option<String> {
    let parameters = header.split(';').filter_map(|parameter| parameter.trim().split_once('='));
    let (_, value) = parameters.rev().find(|(name, _)| name.eq_ignore_ascii_case("filename*"))?;
    // The character set and the language come first.
    let encoded = value.trim_matches('"').splitn(3, '\'').nth(2)?;
    Some(percent_decode_str(encoded).decode_utf8().ok()?.into_owned())
}

/// Undoes the three escapes that browsers and curl apply to a file name (WHATWG HTML, "multipart/
/// form-data encoding algorithm"). They do not escape `%`, so any other sequence is a part of the
/// name.
fn unescape(file_name: &str) -> String {
    file_name.replace("%22", "\"").replace("%0D", "\r").replace("%0A", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn download_has_an_ascii_name_with_the_extension() {
        assert_eq!(
            attachment("my photo.Jörg.jpg"),
            "attachment; filename=\"my photo.Jorg.jpg\"; filename*=UTF-8''my%20photo.J%C3%B6rg.jpg"
        );
        let [li, wang, hostile] = ["a.李.jpg", "a.王.jpg", "a.\".jpg"].map(ascii);
        assert_ne!(li, wang);
        for name in [li, wang, hostile] {
            assert!(name.starts_with("a._~") && name.ends_with(".jpg"), "{name}");
        }
    }

    #[test]
    fn upload_keeps_its_name_however_it_is_encoded() {
        let encoded = Some("=?utf-8?B?TcO8bGxlci5qcGc=?=");
        for (header, filename) in [
            ("form-data; name=file; filename*=utf-8''M%C3%BCller.jpg", Some("Muller.jpg")),
            ("form-data; FILENAME*=\"UTF-8'de'M%C3%BCller.jpg\"; name=file", None),
            ("form-data; name=file", encoded),
            ("form-data; name=file; filename*=iso-8859-1''M%FCller.jpg", Some("Müller.jpg")),
        ] {
            assert_eq!(uploaded_name(header, filename).unwrap(), "Müller.jpg", "{header}");
        }
    }
}
