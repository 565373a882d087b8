//! Builds the paths, forms and JSON of requests. Forms are `multipart/form-data` (RFC 7578), built
//! in memory so that every retry sends the same bytes.

use stegcluster_api::codec::{Consistency, IDEMPOTENCY_KEY, TEST_RUN};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::RecordId;
use stegcluster_api::percent_encode;
use stegcluster_api::record::Recipient;
use stegcluster_platform::clock;

use super::EmbedRequest;
use super::transport::RawRequest;

pub(super) fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("request bodies are plain data")
}

/// Adds the headers that identify the record of a write.
fn identified(mut request: RawRequest, run: Option<&RecordId>, id: &RecordId) -> RawRequest {
    request.headers.extend(run.map(|run| (TEST_RUN, run.to_string())));
    request.header(IDEMPOTENCY_KEY, id.as_str())
}

pub(super) fn test_run_path(run: &RecordId) -> String {
    format!("/api/test-runs/{}", percent_encode(run.as_str()))
}

/// Builds a request that stores record `id` without an image.
pub(super) fn commit(run: Option<&RecordId>, id: &RecordId) -> RawRequest {
    // A body would go in a packet of its own.
    identified(RawRequest::post("/api/commit", "application/json", Vec::new()), run, id)
}

pub(super) fn embed_form(
    run: Option<&RecordId>,
    id: &RecordId,
    request: &EmbedRequest<'_>,
) -> RawRequest {
    // Send the options first, so that a streaming server has them before the files.
    let mut form =
        MultipartForm::new().text("method", request.method).text("passphrase", request.passphrase);
    if let Some(cover) = request.cover {
        form = form.file("cover", cover);
    }
    let form = form.named_file("file", "", request.secret);
    identified(form.post("/api/v1/embed"), run, id)
}

pub(super) fn record(run: Option<&RecordId>, id: &RecordId) -> RawRequest {
    let base = run.map_or_else(|| "/api/v1".to_owned(), test_run_path);
    RawRequest::get(format!("{base}/records/{}", percent_encode(id.as_str())))
}

/// Builds a request for up to `limit` matching records that follow the record `after`.
pub(super) fn page(
    filter: &RecordFilter,
    after: Option<&RecordId>,
    limit: usize,
    consistency: Consistency,
) -> RawRequest {
    fn parameter(name: &str, value: Option<impl ToString>) -> String {
        value.map_or_else(String::new, |it| format!("&{name}={}", percent_encode(&it.to_string())))
    }
    let path = format!("/api/v1/records?limit={limit}&consistency={consistency}")
        + &parameter("after", after)
        + &parameter("for", filter.recipient.as_ref().map(Recipient::stored))
        + &parameter("image", filter.image)
        + &parameter("since", filter.since);
    RawRequest::get(path)
}

/// Builds a `multipart/form-data` body.
pub(crate) struct MultipartForm {
    boundary: String,
    body: Vec<u8>,
}

impl MultipartForm {
    pub fn new() -> Self {
        // With 122 random bits, no file contains the boundary by chance.
        Self { boundary: format!("stegcluster-{}", clock::uuid_v4().simple()), body: Vec::new() }
    }

    /// Adds a file. The name of the field is also the file name.
    pub fn file(self, name: &str, bytes: &[u8]) -> Self {
        self.named_file(name, name, bytes)
    }

    /// Like [`MultipartForm::file`], but with another file name.
    pub fn named_file(self, name: &str, file_name: &str, bytes: &[u8]) -> Self {
        // Escape as browsers do (WHATWG HTML, section 4.10.21.8).
        let file_name = file_name.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A");
        let disposition = format!(
            "Content-Disposition: form-data; name=\"{name}\"; filename=\"{file_name}\"\r\n\
             Content-Type: application/octet-stream\r\n\r\n"
        );
        self.part(&disposition, bytes)
    }

    /// Adds a text field, unless `value` is `None`.
    pub fn text(self, name: &str, value: Option<impl ToString>) -> Self {
        let Some(value) = value else { return self };
        let disposition = format!("Content-Disposition: form-data; name=\"{name}\"\r\n\r\n");
        self.part(&disposition, value.to_string().as_bytes())
    }

    fn part(mut self, head: &str, bytes: &[u8]) -> Self {
        self.body.extend_from_slice(format!("--{}\r\n{head}", self.boundary).as_bytes());
        self.body.extend_from_slice(bytes);
        self.body.extend_from_slice(b"\r\n");
        self
    }

    /// Returns a request that posts the form to `path`.
    pub fn post(mut self, path: &str) -> RawRequest {
        self.body.extend_from_slice(format!("--{}--\r\n", self.boundary).as_bytes());
        let content_type = format!("multipart/form-data; boundary={}", self.boundary);
        RawRequest::post(path, &content_type, self.body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_follows_rfc_7578() {
        let request =
            MultipartForm::new().file("file", b"\r\n--\0").text("passphrase", Some("p")).post("/");
        let (content_type, body) = (&request.headers[0].1, request.body.unwrap());
        let boundary = content_type.strip_prefix("multipart/form-data; boundary=").unwrap();
        let expected = format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"file\"\r\n\
             Content-Type: application/octet-stream\r\n\r\n\r\n--\0\r\n\
             --{boundary}\r\nContent-Disposition: form-data; name=\"passphrase\"\r\n\r\np\r\n\
             --{boundary}--\r\n"
        );
        assert_eq!(String::from_utf8(body).unwrap(), expected);
    }
}
