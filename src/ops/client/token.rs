//! The access token that is sent with each request, if the nodes need one.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use stegcluster_api::limits::{TOKEN_BYTES_MAX, TOKEN_BYTES_MIN};
use stegcluster_platform::auth::access::is_token;
use ureq::RequestBuilder;
use ureq::http::header::{AUTHORIZATION, HeaderValue};
use zeroize::Zeroizing;

/// A malformed token. The error omits the input, which may be secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a token has {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} letters, digits and -._~+/=")]
pub struct InvalidToken;

/// A bearer token (RFC 6750). Wiped from memory when dropped; `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(Arc<Zeroizing<String>>);

impl FromStr for Token {
    type Err = InvalidToken;

    /// Ignores white space around the token, such as the end of a line.
    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let text = text.trim();
        is_token(text).then(|| Self(Arc::new(Zeroizing::new(text.to_owned())))).ok_or(InvalidToken)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token([hidden])")
    }
}

/// Adds the `Authorization` header to `request`, if there is a `token`.
pub(super) fn authorized<B>(
    request: RequestBuilder<B>,
    token: Option<&Token>,
) -> RequestBuilder<B> {
    let Some(Token(token)) = token else { return request };
    let value = Zeroizing::new(format!("Bearer {}", token.as_str()));
    let mut value = HeaderValue::from_str(&value).expect("a token has only visible ASCII");
    value.set_sensitive(true);
    request.header(AUTHORIZATION, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_validated_and_redacted() {
        let token: Token = " abcdefghijklmnop-._~+/=\n".parse().unwrap();
        assert_eq!(token.0.as_str(), "abcdefghijklmnop-._~+/=");
        assert_eq!(format!("{token:?}"), "Token([hidden])");
        for bad in ["", "short", "with a space in the middle", "0123456789abcdef\u{e9}"] {
            assert_eq!(bad.parse::<Token>(), Err(InvalidToken), "{bad}");
        }
    }
}
