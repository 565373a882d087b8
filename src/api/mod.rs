//! The JSON types of the client API. The server (`http`) and our own client (`tools::client`) share
//! them, so that both always agree.

pub mod analysis;
pub mod cluster;
pub mod codec;
pub mod erasure;
pub mod filter;
pub mod keys;
pub mod problem;
pub mod trace;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Encodes everything except the unreserved characters (RFC 3986, section 2.3) as `%XX`.
pub fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}
