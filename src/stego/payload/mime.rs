//! Detects the media type of an extracted secret, so that a client can name and display it.

/// Magic numbers and their media types.
const SIGNATURES: [(&[u8], &str); 10] = [
    (b"\x89PNG\r\n\x1a\n", "image/png"),
    (b"\xff\xd8\xff", "image/jpeg"),
    (b"GIF87a", "image/gif"),
    (b"GIF89a", "image/gif"),
    (b"%PDF-", "application/pdf"),
    (b"PK\x03\x04", "application/zip"),
    // An empty archive.
    (b"PK\x05\x06", "application/zip"),
    (b"\x1f\x8b\x08", "application/gzip"),
    (b"BZh", "application/x-bzip2"),
    (b"7z\xbc\xaf\x27\x1c", "application/x-7z-compressed"),
];

/// Returns the media type of `bytes`, judged only by their content. Printable UTF-8 is
/// `text/plain`, or `application/json` if it is a JSON object or array. Everything unknown is
/// `application/octet-stream`.
pub fn sniff_mime(bytes: &[u8]) -> &'static str {
    for (signature, mime) in SIGNATURES {
        if bytes.starts_with(signature) {
            return mime;
        }
    }
    if bytes.starts_with(b"RIFF") && bytes.get(8..12) == Some(b"WEBP") {
        return "image/webp";
    }
    // The magic number of POSIX, and that of GNU.
    if matches!(bytes.get(257..265), Some(b"ustar\x0000" | b"ustar  \0")) {
        return "application/x-tar";
    }
    match std::str::from_utf8(bytes) {
        Ok(text) if is_printable(text) && is_json(text) => "application/json",
        Ok(text) if is_printable(text) => "text/plain; charset=utf-8",
        Ok(_) | Err(_) => "application/octet-stream",
    }
}

fn is_printable(text: &str) -> bool {
    !text.is_empty() && !text.chars().any(|c| c.is_control() && !matches!(c, '\t' | '\n' | '\r'))
}

fn is_json(text: &str) -> bool {
    // A single number or `true` is valid JSON too, but more likely plain text.
    text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn media_type_is_sniffed_from_content() {
        let cases: [(&[u8], &str); 12] = [
            (b"\x89PNG\r\n\x1a\n....", "image/png"),
            (b"\xff\xd8\xff\xe0", "image/jpeg"),
            (b"GIF89a...", "image/gif"),
            (b"RIFF\x10\0\0\0WEBPVP8 ", "image/webp"),
            (b"%PDF-1.7", "application/pdf"),
            (b"PK\x03\x04", "application/zip"),
            (b"\x1f\x8b\x08\0", "application/gzip"),
            (b" {\"a\": [1]}\n", "application/json"),
            (b"{not json}", "text/plain; charset=utf-8"),
            ("Gr\u{fc}\u{df}e,\n\tWelt".as_bytes(), "text/plain; charset=utf-8"),
            (b"with a \0 in it", "application/octet-stream"),
            (b"", "application/octet-stream"),
        ];
        for (bytes, mime) in cases {
            assert_eq!(sniff_mime(bytes), mime, "{:?}", String::from_utf8_lossy(bytes));
        }
    }
}
