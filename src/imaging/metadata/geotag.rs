//! Recognises a position in a keyword or another text.

use memchr::memmem;

/// The namespaces of machine tags with a position, as in `geo:lat=52.5`.
const NAMESPACES: [&str; 3] = ["geo:", "gps:", "exif:gps"];
/// The keys in those namespaces that give a position.
const KEYS: &str = "lat latitude lon long lng longitude latlon latlong latlng point pos \
                    position coordinates hash geohash";

/// Returns true if `text` has a machine tag with a position, or a `geo:` URI (RFC 5870). `text` may
/// use any superset of ASCII.
pub(super) fn has_geotag(text: &[u8]) -> bool {
    if !text.contains(&b':') {
        return false;
    }
    let text = text.to_ascii_lowercase();
    NAMESPACES.iter().any(|namespace| {
        let mut rests = memmem::find_iter(&text, namespace).map(|at| &text[at + namespace.len()..]);
        rests.any(|rest| starts_with_key(rest) || starts_with_coordinates(rest))
    })
}

fn starts_with_key(text: &[u8]) -> bool {
    let mut rests = KEYS.split(' ').filter_map(|key| text.strip_prefix(key.as_bytes()));
    rests.any(|rest| matches!(rest.trim_ascii_start(), [b'=' | b':' | b'|', ..]))
}

fn starts_with_coordinates(text: &[u8]) -> bool {
    let is_numeric = |byte: &u8| byte.is_ascii_digit() || b"+-.".contains(byte);
    let latitude_bytes = text.iter().take_while(|byte| is_numeric(byte)).count();
    latitude_bytes > 0 && matches!(&text[latitude_bytes..], [b',', next, ..] if is_numeric(next))
}
