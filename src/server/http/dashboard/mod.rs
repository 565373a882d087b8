//! Serves the dashboard's files, which are part of the binary. The page is `page/index.html`,
//! which loads the other files in `page`.

use std::io::Read;
use std::sync::{LazyLock, OnceLock};

use bytes::Bytes;
use http::StatusCode;
use http::header::{ACCEPT_ENCODING, HeaderMap, IF_NONE_MATCH};
use serde::Serialize;
use stegcluster_types::Digest;

use super::error::{HttpError, NoReader};
use super::negotiation::quality;
use super::{HttpResult, origin, reply};
use crate::scheduler::Requester;
use crate::service::Service;

/// A file, compressed by `build.rs` with gzip (RFC 1952). This makes the binary 0.4 MB smaller, and
/// the page loads four times as fast over a slow connection.
pub struct Asset {
    name: &'static str,
    gzip: &'static [u8],
    /// All responses share this text, because clients need no token to leave them unread.
    text: OnceLock<String>,
}

impl Asset {
    /// Wraps the compressed content of the file `name`.
    pub const fn new(name: &'static str, gzip: &'static [u8]) -> Self {
        Self { name, gzip, text: OnceLock::new() }
    }

    fn find(name: &str) -> Option<&'static Self> {
        FILES.iter().find(|file| file.name == name)
    }

    fn media_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            _ => "application/json",
        }
    }

    /// Returns the uncompressed text.
    fn text(&self) -> &str {
        self.text.get_or_init(|| {
            let mut text = String::new();
            // Cannot fail: we compressed this data ourselves.
            let _ = flate2::read::GzDecoder::new(self.gzip).read_to_string(&mut text);
            text
        })
    }
}

/// The files in `page`. `build.rs` lists them.
static FILES: LazyLock<Vec<Asset>> =
    LazyLock::new(|| include!(concat!(env!("OUT_DIR"), "/page/files.rs")));

/// The name under which the reader is saved.
pub const READER_NAME: &str = "stegcluster-reader.html";

/// The file that tells the dashboard where it may embed and extract.
const SITUATION_NAME: &str = "situation.json";

/// The content of [`SITUATION_NAME`].
#[derive(Serialize)]
struct Situation {
    /// True if the browser is on this node's machine, under whatever address.
    is_local: bool,
    has_reader: bool,
}

/// The reader has its own policy, with the hashes of its inline script and style. This adds what a
/// page cannot declare itself.
const READER_POLICY: &str = "frame-ancestors 'none'";

/// The web page that hides and extracts secrets in a browser. It needs another toolchain, so only
/// the optimised builds of the Makefile have it.
static READER: Option<Asset> = include!(concat!(env!("OUT_DIR"), "/page/reader.rs"));
static READER_TAG: LazyLock<String> = LazyLock::new(|| etag(READER.as_slice()));

/// Returns the reader's HTML.
pub fn reader_page() -> Result<&'static str, NoReader> {
    Ok(READER.as_ref().ok_or(NoReader)?.text())
}

/// The `ETag` of all files. They share one, so that a page never mixes files of two versions.
static TAG: LazyLock<String> = LazyLock::new(|| etag(&FILES));

/// Returns a weak `ETag`: the compressed and the plain file share it (RFC 9110, section 8.8.1).
pub fn etag(files: &[Asset]) -> String {
    format!("W/\"{:.16}\"", Digest::sha256_parts(files.iter().map(|file| file.gzip)).to_string())
}

/// Returns true if the browser has the version `etag` in its cache (RFC 9110, section 13.1.2).
fn is_cached(headers: &HeaderMap, etag: &str) -> bool {
    let tags = headers.get(IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    tags.is_some_and(|tags| tags.split(',').any(|tag| [etag, "*"].contains(&tag.trim())))
}

/// Returns the dashboard.
#[utoipa::path(
    method(get, head), path = "/", tag = "Dashboard",
    responses(
        (status = 200, description = "The file.", content((String = "text/html"))),
        (status = 304),
    ),
)]
pub async fn index(service: Service, headers: HeaderMap) -> HttpResult {
    file("index.html".into(), service, headers).await
}

/// Returns a file of the dashboard: a script, a style sheet, the reader, or the page's situation.
#[utoipa::path(
    method(get, head), path = "/page/{name}", tag = "Internal",
    params(("name" = String, Path, example = "main.js")),
    responses(
        (status = 200, description = "The file.",
            content(
                (String = "text/javascript"), (String = "text/css"), (String = "text/html"),
                (Object = "application/json"),
            )),
        (status = 304),
    ),
)]
pub async fn file(name: String, service: Service, headers: HeaderMap) -> HttpResult {
    if name == READER_NAME {
        let reader = READER.as_ref().ok_or(HttpError::NoReader(NoReader))?;
        return serve(reader, &READER_TAG, &headers, READER_POLICY.to_owned());
    }
    if name == SITUATION_NAME {
        let is_local = matches!(service.requester(), Requester::Own);
        let situation = Situation { is_local, has_reader: READER.is_some() };
        let mut response = reply::json(StatusCode::OK, &situation);
        reply::header(&mut response, "cache-control", "no-store");
        return Ok(response);
    }
    let policy = origin::content_security_policy(service.scheme());
    serve(Asset::find(&name).ok_or(HttpError::NoSuchPath)?, &TAG, &headers, policy)
}

/// Returns the file, compressed if the client accepts gzip, or 304 if the client has it already.
pub fn serve(file: &'static Asset, etag: &str, headers: &HeaderMap, policy: String) -> HttpResult {
    let accepts_gzip = quality(headers, ACCEPT_ENCODING, &["gzip"]).is_some_and(|q| q > 0);
    let (status, body) = if is_cached(headers, etag) {
        (StatusCode::NOT_MODIFIED, Bytes::new())
    } else if accepts_gzip {
        (StatusCode::OK, Bytes::from_static(file.gzip))
    } else {
        (StatusCode::OK, Bytes::from_static(file.text().as_bytes()))
    };
    let mut response = reply::bytes(status, file.media_type(), body);
    if accepts_gzip && status == StatusCode::OK {
        reply::header(&mut response, "content-encoding", "gzip");
    }
    reply::header(&mut response, "vary", "accept-encoding");
    // Send the Content Security Policy even with a 304. The policy lists the cluster's nodes, so
    // the browser's cached copy may be outdated.
    reply::header(&mut response, "content-security-policy", policy);
    reply::header(&mut response, "referrer-policy", "no-referrer");
    // Always revalidate, so that browsers pick up an upgrade immediately.
    reply::header(&mut response, "cache-control", "no-cache");
    reply::header(&mut response, "etag", etag);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use http::header::{CONTENT_ENCODING, ETAG};
    use http_body_util::BodyExt as _;

    use super::*;

    /// Largest total size of the dashboard's files, in bytes.
    const PAGE_BYTES_MAX: usize = 360_000;

    /// Returns all texts between `before` and the next double quote.
    fn quoted(text: &str, before: &str) -> Vec<String> {
        let starts = text.match_indices(before).map(|(at, _)| &text[at + before.len()..]);
        starts.filter_map(|rest| rest.split('"').next()).map(str::to_owned).collect()
    }

    fn page() -> impl Iterator<Item = &'static Asset> {
        FILES.iter()
    }

    #[tokio::test]
    async fn plain_responses_share_their_memory() {
        let file = Asset::find("index.html").unwrap();
        let body = async || {
            let response = serve(file, &TAG, &HeaderMap::new(), String::new()).unwrap();
            response.into_body().frame().await.unwrap().unwrap().into_data().unwrap()
        };
        let first = body().await;
        let second = body().await;
        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[test]
    fn the_page_is_small() {
        let bytes: usize = page().map(|file| file.text().len()).sum();
        assert!(bytes < PAGE_BYTES_MAX, "{bytes} bytes");
    }

    #[test]
    fn page_loads_exactly_the_served_files() {
        let mut loaded = vec!["index.html".to_owned()];
        loaded.extend(quoted(Asset::find("index.html").unwrap().text(), "=\"page/"));
        loaded.retain(|name| !name.starts_with(READER_NAME));
        for file in page().filter(|file| file.name.ends_with(".js")) {
            loaded.extend(quoted(file.text(), "from \"./"));
        }
        let link = format!("page/{READER_NAME}");
        assert!(page().any(|file| file.text().contains(&link)), "the reader is not offered");
        for name in &loaded {
            assert!(page().any(|file| file.name == name), "{name} is not served");
        }
        for file in page() {
            assert!(loaded.iter().any(|name| name == file.name), "nothing loads {}", file.name);
        }
    }

    #[test]
    fn page_complies_with_the_content_security_policy() {
        let page = Asset::find("index.html").unwrap().text();
        for forbidden in [" style=", "<style", " onclick=", "javascript:", "http://", "https://"] {
            // The icon contains the URL of the SVG name space.
            let page = page.replace("xmlns='http://www.w3.org/2000/svg'", "");
            assert!(!page.contains(forbidden), "{forbidden}");
        }
        for script in page.split("<script").skip(1) {
            assert!(script.contains(" src=\"page/"), "an inline script");
        }
    }

    #[test]
    fn unchanged_page_gets_304() {
        let get = |tags: Option<&str>| {
            let tags = tags.map(|tags| (IF_NONE_MATCH, tags.parse().unwrap()));
            serve(&FILES[0], &TAG, &HeaderMap::from_iter(tags), String::new()).unwrap()
        };
        let first = get(None);
        let tag = first.headers()[ETAG].to_str().unwrap().to_owned();
        let tags = format!("\"x\", {tag}");
        let again = get(Some(&tags));
        assert_eq!((first.status(), again.status()), (StatusCode::OK, StatusCode::NOT_MODIFIED));
        let other = get(Some("\"x\""));
        assert_eq!(other.status(), StatusCode::OK);
    }

    #[tokio::test]
    async fn file_is_compressed_if_the_client_accepts_gzip() {
        use http_body_util::BodyExt;
        let page = Asset::find("index.html").unwrap();
        let get = async |codings: Option<&str>| {
            let codings = codings.map(|codings| (ACCEPT_ENCODING, codings.parse().unwrap()));
            let response =
                serve(page, &TAG, &HeaderMap::from_iter(codings), String::new()).unwrap();
            let coding = response.headers().get(CONTENT_ENCODING).cloned();
            (coding, response.into_body().collect().await.unwrap().to_bytes())
        };
        let plain = include_bytes!("page/index.html");
        for codings in [None, Some("br"), Some("gzip;q=0, br"), Some("gzip;q=much"), Some("")] {
            let (coding, body) = get(codings).await;
            assert_eq!((coding, &body[..]), (None, &plain[..]), "{codings:?}");
        }
        for codings in ["gzip", "br, GZIP;q=0.5", "deflate , gzip ; q=1"] {
            let (coding, body) = get(Some(codings)).await;
            assert_eq!(coding.unwrap(), "gzip", "{codings}");
            let mut decoded = Vec::new();
            flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut decoded).unwrap();
            assert!(decoded == plain && body.len() < plain.len() / 2, "{codings}");
        }
    }
}
