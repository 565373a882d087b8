//! Reads uploads: the fields of a multipart form (RFC 7578), or a plain body. Limits are checked
//! while the data arrive, because the declared lengths may be wrong. Begin with [`Fields::read`].

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use multer::Multipart;
use stegcluster_api::limits::{
    BODY_BYTES_MAX, BODY_READ_TIMEOUT, FIELD_BYTES_MAX, PART_HEAD_BYTES_MAX, TRACE_ORIGINALS_MAX,
};
use tokio::time::Instant;

use super::body::{Upload, UploadError};
use super::error::HttpError;
use crate::scheduler::admission::AdmissionError;
use crate::service::{Permit, ServiceError};

/// Memory to reserve at first for a body without a declared length, in bytes.
pub const UNDECLARED_BYTES: u64 = 64 * 1024;
/// How long a body may reserve its full declared length. The reservation then shrinks to the
/// buffers in use, so that slow senders cannot tie up memory.
const RESERVATION_TIMEOUT: Duration = Duration::from_millis(250);

/// Reads a body, and reserves memory for it while it arrives.
struct MeteredReader<'a> {
    upload: &'a Upload,
    permit: &'a mut Permit,
    /// Until this time, memory for the whole declared length is reserved.
    reserved_until: Option<Instant>,
    read_bytes: u64,
    /// The unused capacity of the buffer that is being filled.
    spare_bytes: u64,
}

impl<'a> MeteredReader<'a> {
    fn new(upload: &'a Upload, permit: &'a mut Permit) -> Self {
        let reserved_until = Some(Instant::now() + RESERVATION_TIMEOUT);
        Self { upload, permit, reserved_until, read_bytes: 0, spare_bytes: 0 }
    }

    /// Waits for the next chunk. If `reserved_until` passes meanwhile, releases the memory reserved
    /// for bytes that have not arrived.
    async fn next<F: Future>(&mut self, chunk: F) -> F::Output {
        let mut chunk = std::pin::pin!(chunk);
        if let Some(until) = self.reserved_until {
            if let Ok(chunk) = tokio::time::timeout_at(until, chunk.as_mut()).await {
                return chunk;
            }
            self.reserved_until = None;
            self.permit.shrink(self.read_bytes + self.spare_bytes + UNDECLARED_BYTES);
        }
        chunk.await
    }

    /// Appends `chunk` to `buffer`. If the buffer must grow, first waits until memory is reserved
    /// for its whole capacity: the allocator may give it pages that are already resident.
    async fn append(&mut self, buffer: &mut Vec<u8>, chunk: &[u8]) -> Result<(), HttpError> {
        let other_bytes = self.read_bytes - buffer.len() as u64;
        let needed = (buffer.len() + chunk.len()) as u64;
        if needed > buffer.capacity() as u64 {
            let body_bytes = self.upload.declared_bytes()?.unwrap_or(BODY_BYTES_MAX);
            let mut capacity = next_capacity(needed, body_bytes.saturating_sub(other_bytes));
            match self.permit.grow_to(other_bytes + capacity).await {
                // The spare capacity exceeds the memory limit, so reserve only the bytes received.
                Err(AdmissionError::MemoryLimit { .. }) => {
                    capacity = needed;
                    self.permit
                        .grow_to(other_bytes + capacity)
                        .await
                        .map_err(ServiceError::from)?;
                }
                result => result.map_err(ServiceError::from)?,
            }
            buffer.reserve_exact(capacity as usize - buffer.len());
        }
        buffer.extend_from_slice(chunk);
        self.read_bytes += chunk.len() as u64;
        self.spare_bytes = (buffer.capacity() - buffer.len()) as u64;
        Ok(())
    }
}

/// Returns the capacity for `needed` bytes of a value that may have up to `bytes_max`. It is less
/// than twice `needed`, whatever length the client has declared. The capacities are halves of
/// `bytes_max`, so a buffer and its copy together use no more pages than the new capacity.
fn next_capacity(needed: u64, bytes_max: u64) -> u64 {
    let mut capacity = bytes_max.max(needed);
    while capacity / 2 >= needed.max(1) {
        capacity /= 2;
    }
    capacity
}

/// Fields that hold a file. All others are short texts.
const FILE_FIELDS: [&str; 4] = ["file", "cover", "list", REPEATED_FIELD];
/// The only field that may occur several times.
const REPEATED_FIELD: &str = "original";

/// What clients in Python and JavaScript send for an option without a value.
const NULL_SPELLINGS: [&str; 3] = ["None", "null", "undefined"];

/// A boolean in a form. Forms have no standard for it: Python sends `True`, and PHP sends `1`.
struct Flag(bool);

impl FromStr for Flag {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(Self(true)),
            "false" | "0" => Ok(Self(false)),
            _ => Err("expected `true` or `false`"),
        }
    }
}

struct Field {
    name: String,
    bytes: Bytes,
    /// The file name that the client sent. Browsers send an empty one if no file was chosen.
    file_name: Option<String>,
}

/// The fields of a form. Does not implement `Debug`, which would leak secrets.
#[derive(Default)]
pub struct Fields(Vec<Field>);

impl Fields {
    /// Reads a form whose parts are separated by `boundary`. `permit` reserves the memory, and
    /// `known` lists the allowed fields, which also limits their number.
    ///
    /// # Errors
    /// A field is unknown, given too often, or too long. Or the body is too large, too slow, or not a
    /// form, or there is not enough memory for it.
    pub async fn read(
        upload: &Upload,
        boundary: String,
        permit: &mut Permit,
        known: &[&str],
    ) -> Result<Self, HttpError> {
        let form = Multipart::new(upload.chunks(), boundary);
        let reading = MeteredReader::new(upload, permit).form(form, known);
        tokio::time::timeout(BODY_READ_TIMEOUT, reading)
            .await
            .map_err(|_| HttpError::BodyTooSlow)?
    }

    /// Returns the file name that the client sent with a field. Call this before the methods below,
    /// which remove the field.
    pub fn file_name(&self, name: &str) -> Option<String> {
        self.0.iter().find(|field| field.name == name)?.file_name.clone()
    }

    fn count(&self, name: &str) -> usize {
        self.0.iter().filter(|field| field.name == name).count()
    }

    /// Removes the first field with this name.
    fn take(&mut self, name: &str) -> Option<Field> {
        let index = self.0.iter().position(|field| field.name == name)?;
        Some(self.0.remove(index))
    }

    /// Returns the content of an optional file.
    ///
    /// # Errors
    /// The file has a name but is empty.
    pub fn file(&mut self, name: &str) -> Result<Option<Bytes>, HttpError> {
        let Some(field) = self.take(name) else { return Ok(None) };
        if field.bytes.is_empty() && field.file_name.is_some_and(|name| !name.is_empty()) {
            return Err(HttpError::BadRequest(format!("the file in the field `{name}` is empty")));
        }
        Ok(Some(field.bytes).filter(|bytes| !bytes.is_empty()))
    }

    /// Takes all files of a repeated field, in the order of the form.
    ///
    /// # Errors
    /// A file has a name but is empty.
    pub fn files(&mut self, name: &str) -> Result<Vec<Bytes>, HttpError> {
        (0..self.count(name)).filter_map(|_| self.file(name).transpose()).collect()
    }

    /// Takes a required field.
    ///
    /// # Errors
    /// The field is missing.
    pub fn required(&mut self, name: &str) -> Result<Bytes, HttpError> {
        let bytes = self.take(name).map(|field| field.bytes);
        bytes.ok_or_else(|| HttpError::BadRequest(format!("the field `{name}` is missing")))
    }

    /// Takes an optional text field.
    ///
    /// # Errors
    /// The field is not valid UTF-8.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, HttpError> {
        let Some(Field { bytes, .. }) = self.take(name) else { return Ok(None) };
        String::from_utf8(bytes.into())
            .map(Some)
            .map_err(|_| HttpError::BadRequest(format!("the field `{name}` is not valid UTF-8")))
    }

    /// Returns a field, parsed as `T`. An empty field counts as missing. So does one of
    /// [`NULL_SPELLINGS`], unless it is a valid `T`: a recipient may be called "None".
    ///
    /// # Errors
    /// The field does not parse.
    pub fn parsed<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>, HttpError> {
        let Some(text) = self.text(name)?.filter(|text| !text.is_empty()) else { return Ok(None) };
        match text.parse() {
            Ok(value) => Ok(Some(value)),
            Err(_) if NULL_SPELLINGS.contains(&text.as_str()) => Ok(None),
            Err(error) => Err(HttpError::invalid(&format!("the field `{name}`"))(error)),
        }
    }

    /// Like [`Self::parsed`], for a boolean in any of the spellings of [`Flag`].
    ///
    /// # Errors
    /// The field is not a boolean.
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, HttpError> {
        Ok(self.parsed(name)?.map(|Flag(value)| value))
    }
}

impl MeteredReader<'_> {
    async fn form(mut self, mut form: Multipart<'_>, known: &[&str]) -> Result<Fields, HttpError> {
        let mut fields = Fields::default();
        loop {
            self.upload.set_in_header(true);
            let part = self.next(form.next_field()).await.map_err(malformed)?;
            self.upload.set_in_header(false);
            let Some(part) = part else { return Ok(fields) };
            let given = part.name().unwrap_or_default();
            let Some(name) = known.iter().find(|name| **name == given) else {
                let unknown: String = given.chars().take(64).collect();
                return Err(HttpError::BadRequest(format!(
                    "there is no field {unknown:?} here; known: {}",
                    known.join(", ")
                )));
            };
            let file_name = part.file_name().map(str::to_owned);
            let bytes = self.part(part, name).await?;
            fields.0.push(Field { name: (*name).to_owned(), bytes, file_name });
            let count = fields.count(name);
            if *name != REPEATED_FIELD && count > 1 {
                return Err(HttpError::BadRequest(format!("the field `{name}` was given twice")));
            }
            if count > TRACE_ORIGINALS_MAX {
                return Err(HttpError::BadRequest(format!(
                    "the field `{name}` was given more than {TRACE_ORIGINALS_MAX} times; send the \
                     files in several requests"
                )));
            }
        }
    }

    async fn part(&mut self, mut part: multer::Field<'_>, name: &str) -> Result<Bytes, HttpError> {
        let is_file = FILE_FIELDS.contains(&name);
        let mut value = if is_file {
            Vec::new()
        } else {
            // Preallocate: reallocation would leave unzeroed copies of a passphrase in memory.
            Vec::with_capacity(FIELD_BYTES_MAX)
        };
        while let Some(chunk) = self.next(part.chunk()).await.map_err(malformed)? {
            let length = chunk.len();
            if self.read_bytes + length as u64 > BODY_BYTES_MAX {
                return Err(HttpError::BodyTooLarge);
            }
            if !is_file && value.len() + length > FIELD_BYTES_MAX {
                return Err(HttpError::BadRequest(format!(
                    "the field `{name}` is longer than {FIELD_BYTES_MAX} bytes"
                )));
            }
            self.append(&mut value, &chunk).await?;
        }
        if is_file {
            value.shrink_to_fit();
        }
        self.spare_bytes = 0;
        Ok(value.into())
    }
}

/// Reads a body that is not a form, up to `bytes_max`. `permit` reserves the memory.
///
/// # Errors
/// The body is too large, too slow or truncated, or there is not enough memory for it.
pub async fn read_body(
    upload: &Upload,
    permit: Option<&mut Permit>,
    bytes_max: u64,
) -> Result<Bytes, HttpError> {
    let mut reader = permit.map(|permit| MeteredReader::new(upload, permit));
    let declared = upload.declared_bytes()?.unwrap_or_default();
    if declared > bytes_max {
        return Err(HttpError::BodyTooLarge);
    }
    let reading = async {
        let mut body = upload.chunks();
        let mut bytes = Vec::new();
        loop {
            let next = body.try_next();
            let next = match &mut reader {
                Some(reader) => reader.next(next).await,
                None => next.await,
            };
            let Some(chunk) = next? else { return Ok(Bytes::from(bytes)) };
            if (bytes.len() + chunk.len()) as u64 > bytes_max {
                return Err(HttpError::BodyTooLarge);
            }
            match &mut reader {
                Some(reader) => reader.append(&mut bytes, &chunk).await?,
                None => bytes.extend_from_slice(&chunk),
            }
        }
    };
    tokio::time::timeout(BODY_READ_TIMEOUT, reading).await.map_err(|_| HttpError::BodyTooSlow)?
}

/// Converts a multipart error, preserving the status of an exceeded limit.
fn malformed(error: multer::Error) -> HttpError {
    if let multer::Error::StreamReadFailed(cause) = &error
        && let Some(cause) = cause.downcast_ref::<UploadError>()
        && *cause != UploadError::Truncated
    {
        return (*cause).into();
    }
    HttpError::BadRequest(format!("the form is malformed or truncated: {error}"))
}

impl From<UploadError> for HttpError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::TooLarge => Self::BodyTooLarge,
            UploadError::TooSlow => Self::BodyTooSlow,
            UploadError::HeaderTooLong => Self::BadRequest(format!(
                "the header of a form's part may have at most {PART_HEAD_BYTES_MAX} bytes"
            )),
            UploadError::Truncated => Self::BadRequest("the body was truncated".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::BytesMut;
    use futures_util::{Stream, StreamExt as _, stream};
    use http::HeaderMap;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;
    use crate::service::testing::TestService;

    impl std::fmt::Debug for Fields {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_set().entries(self.0.iter().map(|field| &field.name)).finish()
        }
    }

    const KNOWN: &[&str] = &["file", "passphrase", "bits", "original"];

    /// Reads a form whose body arrives in `chunks`.
    async fn read(chunks: Vec<Bytes>) -> Result<Fields, HttpError> {
        read_stream(stream::iter(chunks)).await
    }

    async fn read_stream(
        chunks: impl Stream<Item = Bytes> + Send + Sync + 'static,
    ) -> Result<Fields, HttpError> {
        let fixture = TestService::new();
        let kind = crate::service::WorkKind::Other;
        let mut permit = fixture.service.admit(kind, UNDECLARED_BYTES).await.unwrap();
        let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
        let body = StreamBody::new(Box::pin(frames));
        let upload = Upload::new(&HeaderMap::new(), body, super::super::BODY_LIMITS);
        Fields::read(&upload, "B".into(), &mut permit, KNOWN).await
    }

    fn part(name: &str, value: &str) -> String {
        format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    }

    async fn read_parts(parts: &[(&str, &str)]) -> Result<Fields, HttpError> {
        let mut body: String = parts.iter().map(|(name, value)| part(name, value)).collect();
        body.push_str("--B--\r\n");
        read(vec![body.into()]).await
    }

    /// Returns the message of a 400 error.
    fn rejection<T: std::fmt::Debug>(outcome: Result<T, HttpError>) -> String {
        match outcome {
            Err(HttpError::BadRequest(message)) => message,
            other => panic!("not rejected: {other:?}"),
        }
    }

    #[tokio::test]
    async fn fields_are_parsed_in_any_order() {
        let mut fields = read_parts(&[("bits", "2"), ("file", "abc")]).await.unwrap();
        assert_eq!(fields.required("file").unwrap(), "abc");
        assert_eq!(fields.parsed::<u8>("bits").unwrap(), Some(2));
        assert_eq!(fields.text("passphrase").unwrap(), None);
    }

    #[tokio::test]
    async fn unknown_field_is_rejected_by_name() {
        let message = rejection(read_parts(&[("file", "abc"), ("pasphrase", "x")]).await);
        assert!(message.contains("pasphrase") && message.contains("passphrase, bits"));
    }

    #[tokio::test]
    async fn a_missing_field_is_named() {
        let mut fields = read_parts(&[("bits", "2")]).await.unwrap();
        assert!(rejection(fields.required("file")).contains("`file` is missing"));
    }

    #[tokio::test]
    async fn duplicate_field_is_rejected() {
        let message = rejection(read_parts(&[("file", "abc"), ("file", "abc")]).await);
        assert!(message.contains("`file` was given twice"), "{message}");
    }

    #[tokio::test]
    async fn original_may_be_repeated_up_to_its_limit() {
        let parts = [("original", "a"), ("file", "f"), ("original", ""), ("original", "b")];
        assert_eq!(read_parts(&parts).await.unwrap().files("original").unwrap(), ["a", "b"]);
        let parts = [("original", "a"); TRACE_ORIGINALS_MAX + 1];
        assert!(read_parts(&parts[1..]).await.is_ok());
        assert!(rejection(read_parts(&parts).await).contains("more than 16 times"));
    }

    #[tokio::test]
    async fn text_fields_are_limited_and_files_are_not() {
        let longest = "x".repeat(FIELD_BYTES_MAX);
        let longer = "x".repeat(FIELD_BYTES_MAX + 1);
        assert!(read_parts(&[("passphrase", &longest), ("file", &longer)]).await.is_ok());
        assert!(rejection(read_parts(&[("passphrase", &longer)]).await).contains("longer than"));
    }

    #[tokio::test]
    async fn large_file_needs_no_spare_memory() {
        let file = "x".repeat(50 << 20);
        assert!(read_parts(&[("file", &file)]).await.is_ok());
    }

    #[tokio::test]
    async fn buffers_follow_the_received_bytes_and_are_reserved() {
        const DECLARED_BYTES: usize = 2_500_000;
        let fixture = TestService::new();
        let mut permit = fixture.service.admit(crate::service::WorkKind::Other, 0).await.unwrap();
        let body = http_body_util::Full::new(Bytes::from(vec![0; DECLARED_BYTES]));
        let upload = Upload::new(&HeaderMap::new(), body, super::super::BODY_LIMITS);
        let mut reader = MeteredReader::new(&upload, &mut permit);
        let mut buffer = Vec::new();
        while buffer.len() < DECLARED_BYTES {
            reader.append(&mut buffer, &[0; 100]).await.unwrap();
            assert!(buffer.capacity() < 2 * buffer.len());
            assert!(buffer.capacity() as u64 <= reader.permit.bytes());
        }
        assert_eq!(reader.permit.bytes(), DECLARED_BYTES as u64);
    }

    #[tokio::test]
    async fn a_text_must_be_utf8_and_parse() {
        let mut fields = read_parts(&[("bits", "many")]).await.unwrap();
        assert!(rejection(fields.parsed::<u8>("bits")).contains("`bits`"));
        let mut body = BytesMut::from(part("passphrase", "").trim_end_matches("\r\n").as_bytes());
        body.extend_from_slice(b"\r\n\r\n\xff\xfe\r\n--B--\r\n");
        let mut fields = read(vec![body.freeze()]).await.unwrap();
        assert!(rejection(fields.text("passphrase")).contains("UTF-8"));
        let mut fields = read_parts(&[("bits", "")]).await.unwrap();
        assert_eq!(fields.parsed::<u8>("bits").unwrap(), None);
    }

    #[tokio::test]
    async fn flag_may_have_the_spelling_of_any_language() {
        let spellings =
            [("true", true), ("True", true), ("1", true), ("False", false), ("0", false)];
        for (text, expected) in spellings {
            let mut fields = read_parts(&[("bits", text)]).await.unwrap();
            assert_eq!(fields.flag("bits").unwrap(), Some(expected), "{text}");
        }
        let mut fields = read_parts(&[("bits", "maybe")]).await.unwrap();
        assert!(rejection(fields.flag("bits")).contains("`true` or `false`"));
    }

    #[tokio::test]
    async fn null_counts_as_missing_unless_it_is_a_valid_value() {
        for text in ["None", "null", "undefined"] {
            let mut fields = read_parts(&[("bits", text), ("passphrase", text)]).await.unwrap();
            assert_eq!(fields.flag("bits").unwrap(), None, "{text}");
            assert_eq!(fields.parsed::<String>("passphrase").unwrap().as_deref(), Some(text));
        }
    }

    #[tokio::test]
    async fn truncated_form_is_rejected() {
        assert!(rejection(read(vec![part("file", "abc").into()]).await).contains("truncated"));
    }

    #[tokio::test]
    async fn oversized_body_is_rejected_early() {
        let chunk = Bytes::from(vec![b'x'; 1024 * 1024]);
        let chunks = usize::try_from(BODY_BYTES_MAX).unwrap() / chunk.len() + 1;
        // The stream never ends, so the limit must be enforced while reading.
        let mut body = vec![Bytes::from(part("file", ""))];
        body.extend(std::iter::repeat_n(chunk, chunks));
        let endless = stream::iter(body).chain(stream::pending());
        assert!(matches!(read_stream(endless).await, Err(HttpError::BodyTooLarge)));
    }

    #[tokio::test]
    async fn endless_part_header_is_rejected_early() {
        let head = Bytes::from_static(b"--B\r\nContent-Disposition: form-data; x=\"");
        let filler = Bytes::from(vec![b'x'; 4096]);
        for prefix in [head, Bytes::from_static(b"a preamble ")] {
            let endless =
                stream::iter([prefix]).chain(stream::iter(std::iter::repeat_n(filler.clone(), 20)));
            let message = rejection(read_stream(endless.chain(stream::pending())).await);
            assert!(message.contains("header of a form's part"), "{message}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_body_is_rejected() {
        let bytes = stream::unfold((), |()| async {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            Some((Bytes::from_static(b"x"), ()))
        });
        let trickle = stream::iter([Bytes::from(part("file", ""))]).chain(bytes);
        let started = tokio::time::Instant::now();
        assert!(matches!(read_stream(Box::pin(trickle)).await, Err(HttpError::BodyTooSlow)));
        assert!(started.elapsed() < BODY_READ_TIMEOUT / 4, "{:?}", started.elapsed());
    }
}
