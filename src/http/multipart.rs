//! Reads uploads: the fields of a multipart form (RFC 7578), or a plain body. Limits are checked
//! while the data arrive, because the declared lengths may be wrong. Begin with [`Fields::read`].

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;
use multer::Multipart;
use tokio::time::Instant;

use super::body::{Upload, UploadError};
use super::error::HttpError;
use crate::limits::{BODY_BYTES_MAX, BODY_READ_MAX, FIELD_BYTES_MAX, PART_HEAD_BYTES_MAX};
use crate::service::{Permit, ServiceError};

/// Memory to reserve at first for a body without a declared length, in bytes.
pub const UNDECLARED_BYTES: u64 = 64 * 1024;
/// How long a body may reserve memory for its whole declared length. After that it only holds
/// memory for the data that have arrived, so that slow senders cannot block memory.
const QUICK_MAX: Duration = Duration::from_millis(250);

/// Reads a body, and reserves memory for it while it arrives.
struct Intake<'a> {
    upload: &'a Upload,
    permit: &'a mut Permit,
    /// Until this time, memory for the whole declared length is reserved.
    quick_until: Option<Instant>,
    read_bytes: u64,
}

impl<'a> Intake<'a> {
    fn new(upload: &'a Upload, permit: &'a mut Permit) -> Self {
        Self { upload, permit, quick_until: Some(Instant::now() + QUICK_MAX), read_bytes: 0 }
    }

    /// Waits for the next piece of the body.
    async fn next<F: Future>(&mut self, piece: F) -> F::Output {
        let mut piece = std::pin::pin!(piece);
        if let Some(until) = self.quick_until {
            if let Ok(piece) = tokio::time::timeout_at(until, piece.as_mut()).await {
                return piece;
            }
            self.quick_until = None;
            self.permit.shrink(self.read_bytes + UNDECLARED_BYTES);
        }
        piece.await
    }

    /// Waits until there is memory for `bytes` more, which have already arrived.
    async fn take(&mut self, bytes: u64) -> Result<(), HttpError> {
        self.read_bytes += bytes;
        if self.read_bytes > self.permit.bytes() {
            // Reserve half as much again, because growing buffers need it.
            match self.permit.hold(self.read_bytes + self.read_bytes / 2).await {
                // No body may have that much.
                Err(ServiceError::TooCostly { .. }) => self.permit.hold(self.read_bytes).await?,
                held => held?,
            }
        }
        Ok(())
    }
}

/// Fields that hold a file. All others are short texts.
const FILES: [&str; 2] = ["file", "cover"];

struct Field {
    bytes: Bytes,
    /// The file name that the client sent. Browsers send an empty one if no file was chosen.
    file_name: Option<String>,
}

/// The fields of a form. There is no `Debug`, which would show secrets.
#[derive(Default)]
pub struct Fields {
    fields: BTreeMap<String, Field>,
}

impl Fields {
    /// Reads a form whose parts are separated by `boundary`. `permit` reserves the memory, and
    /// `known` lists the allowed fields, which also limits their number.
    ///
    /// # Errors
    /// A field is unknown, given twice, or too long. Or the body is too large, too slow, or not a
    /// form, or there is not enough memory for it.
    pub async fn read(
        upload: &Upload,
        boundary: String,
        permit: &mut Permit,
        known: &[&str],
    ) -> Result<Self, HttpError> {
        let form = Multipart::new(upload.pieces(), boundary);
        let reading =
            tokio::time::timeout(BODY_READ_MAX, Intake::new(upload, permit).form(form, known));
        reading.await.map_err(|_| HttpError::BodyTooSlow)?
    }

    /// Returns the file name that the client sent with a field. Call this before the methods below,
    /// which remove the field.
    pub fn file_name(&self, name: &str) -> Option<String> {
        self.fields.get(name)?.file_name.clone()
    }

    /// Returns the content of an optional file.
    ///
    /// # Errors
    /// The file has a name but no content, so the client meant to send one.
    pub fn file(&mut self, name: &str) -> Result<Option<Bytes>, HttpError> {
        let Some(field) = self.fields.remove(name) else { return Ok(None) };
        if field.bytes.is_empty() && field.file_name.is_some_and(|name| !name.is_empty()) {
            return Err(HttpError::BadRequest(format!("the file in the field `{name}` is empty")));
        }
        Ok(Some(field.bytes).filter(|bytes| !bytes.is_empty()))
    }

    /// # Errors
    /// The field is missing.
    pub fn required(&mut self, name: &str) -> Result<Bytes, HttpError> {
        let bytes = self.fields.remove(name).map(|field| field.bytes);
        bytes.ok_or_else(|| HttpError::BadRequest(format!("the field `{name}` is missing")))
    }

    /// # Errors
    /// The field is not valid UTF-8.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, HttpError> {
        let Some(Field { bytes, .. }) = self.fields.remove(name) else { return Ok(None) };
        String::from_utf8(bytes.into())
            .map(Some)
            .map_err(|_| HttpError::BadRequest(format!("the field `{name}` is no UTF-8 text")))
    }

    /// Returns a field, parsed as `T`. An empty field counts as missing.
    ///
    /// # Errors
    /// The field does not parse.
    pub fn parsed<T: std::str::FromStr>(&mut self, name: &str) -> Result<Option<T>, HttpError>
    where
        T::Err: std::fmt::Display,
    {
        let Some(text) = self.text(name)?.filter(|text| !text.is_empty()) else { return Ok(None) };
        text.parse()
            .map(Some)
            .map_err(|error| HttpError::BadRequest(format!("the field `{name}`: {error}")))
    }
}

impl Intake<'_> {
    async fn form(mut self, mut form: Multipart<'_>, known: &[&str]) -> Result<Fields, HttpError> {
        let mut fields = Fields::default();
        loop {
            self.upload.is_in_head(true);
            let part = self.next(form.next_field()).await.map_err(malformed)?;
            self.upload.is_in_head(false);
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
            let field = Field { bytes: self.part(part, name).await?, file_name };
            if fields.fields.insert((*name).to_owned(), field).is_some() {
                return Err(HttpError::BadRequest(format!("the field `{name}` was given twice")));
            }
        }
    }

    async fn part(&mut self, mut part: multer::Field<'_>, name: &str) -> Result<Bytes, HttpError> {
        let is_file = FILES.contains(&name);
        let mut value = if is_file {
            // The file cannot be longer than the rest of the body. Reserving too much is harmless,
            // because unused pages take no memory.
            BytesMut::with_capacity(self.to_come()?)
        } else {
            // Allocate the full size at once: a growing buffer would leave copies of a passphrase
            // in memory that nobody wipes.
            BytesMut::with_capacity(FIELD_BYTES_MAX)
        };
        while let Some(piece) = self.next(part.chunk()).await.map_err(malformed)? {
            let length = piece.len();
            if self.read_bytes + length as u64 > BODY_BYTES_MAX {
                return Err(HttpError::BodyTooLarge);
            }
            if !is_file && value.len() + length > FIELD_BYTES_MAX {
                return Err(HttpError::BadRequest(format!(
                    "the field `{name}` is longer than {FIELD_BYTES_MAX} bytes"
                )));
            }
            self.take(length as u64).await?;
            value.extend_from_slice(&piece);
        }
        Ok(value.freeze())
    }

    fn to_come(&self) -> Result<usize, HttpError> {
        let declared = self.upload.declared_bytes()?.unwrap_or_default();
        Ok(usize::try_from(declared.saturating_sub(self.read_bytes)).unwrap_or_default())
    }
}

/// Reads a body that is not a form, up to `bytes_max`. `permit` reserves the memory.
///
/// # Errors
/// The body is too large, too slow or cut short, or there is not enough memory for it.
pub async fn whole(
    upload: &Upload,
    permit: Option<&mut Permit>,
    bytes_max: u64,
) -> Result<Bytes, HttpError> {
    let mut intake = permit.map(|permit| Intake::new(upload, permit));
    let declared = upload.declared_bytes()?.unwrap_or_default();
    if declared > bytes_max {
        return Err(HttpError::BodyTooLarge);
    }
    let reading = async {
        let mut body = upload.pieces();
        let mut bytes = BytesMut::with_capacity(usize::try_from(declared).unwrap_or_default());
        loop {
            let next = body.try_next();
            let next = match &mut intake {
                Some(intake) => intake.next(next).await,
                None => next.await,
            };
            let Some(piece) = next? else { return Ok(bytes.freeze()) };
            let length = piece.len();
            let read_bytes = (bytes.len() + length) as u64;
            if read_bytes > bytes_max {
                return Err(HttpError::BodyTooLarge);
            }
            if let Some(intake) = &mut intake {
                intake.take(length as u64).await?;
            }
            bytes.extend_from_slice(&piece);
        }
    };
    tokio::time::timeout(BODY_READ_MAX, reading).await.map_err(|_| HttpError::BodyTooSlow)?
}

/// Explains why a form could not be read: the body failed, or the form is not valid.
fn malformed(error: multer::Error) -> HttpError {
    if let multer::Error::StreamReadFailed(cause) = &error
        && let Some(cause) = cause.downcast_ref::<UploadError>()
        && *cause != UploadError::Broken
    {
        return (*cause).into();
    }
    HttpError::BadRequest(format!("the form is malformed or was cut short: {error}"))
}

impl From<UploadError> for HttpError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::TooLarge => Self::BodyTooLarge,
            UploadError::TooSlow => Self::BodyTooSlow,
            UploadError::HeadTooLong => Self::BadRequest(format!(
                "the header of a form's part may have at most {PART_HEAD_BYTES_MAX} bytes"
            )),
            UploadError::Broken => Self::BadRequest("the body was cut short".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{Stream, StreamExt as _, stream};
    use http::HeaderMap;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;
    use crate::service::testing::Bench;

    impl std::fmt::Debug for Fields {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_set().entries(self.fields.keys()).finish()
        }
    }

    const KNOWN: &[&str] = &["file", "passphrase", "bits"];

    /// Reads a form whose body arrives in `chunks`.
    async fn read(chunks: Vec<Bytes>) -> Result<Fields, HttpError> {
        read_stream(stream::iter(chunks)).await
    }

    async fn read_stream(
        chunks: impl Stream<Item = Bytes> + Send + Sync + 'static,
    ) -> Result<Fields, HttpError> {
        let bench = Bench::new();
        let kind = crate::service::Kind::Other;
        let mut permit = bench.service.admit(kind, UNDECLARED_BYTES).await.unwrap();
        let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
        let body = StreamBody::new(Box::pin(frames));
        let upload = Upload::new(&HeaderMap::new(), body, super::super::body_bounds());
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
    fn refusal<T: std::fmt::Debug>(outcome: Result<T, HttpError>) -> String {
        match outcome {
            Err(HttpError::BadRequest(sentence)) => sentence,
            other => panic!("not refused: {other:?}"),
        }
    }

    #[tokio::test]
    async fn fields_are_read_in_any_order_and_in_their_types() {
        let mut fields = read_parts(&[("bits", "2"), ("file", "abc")]).await.unwrap();
        assert_eq!(fields.required("file").unwrap(), "abc");
        assert_eq!(fields.parsed::<u8>("bits").unwrap(), Some(2));
        assert_eq!(fields.text("passphrase").unwrap(), None);
    }

    #[tokio::test]
    async fn an_unknown_field_is_refused_by_name() {
        let sentence = refusal(read_parts(&[("file", "abc"), ("pasphrase", "x")]).await);
        assert!(sentence.contains("pasphrase") && sentence.contains("passphrase, bits"));
    }

    #[tokio::test]
    async fn a_missing_field_is_named() {
        let mut fields = read_parts(&[("bits", "2")]).await.unwrap();
        assert!(refusal(fields.required("file")).contains("`file` is missing"));
    }

    #[tokio::test]
    async fn a_field_given_twice_is_refused() {
        let sentence = refusal(read_parts(&[("file", "abc"), ("file", "abc")]).await);
        assert!(sentence.contains("`file` was given twice"), "{sentence}");
    }

    #[tokio::test]
    async fn text_fields_are_limited_and_files_are_not() {
        let longest = "x".repeat(FIELD_BYTES_MAX);
        let longer = "x".repeat(FIELD_BYTES_MAX + 1);
        assert!(read_parts(&[("passphrase", &longest), ("file", &longer)]).await.is_ok());
        assert!(refusal(read_parts(&[("passphrase", &longer)]).await).contains("longer than"));
    }

    #[tokio::test]
    async fn large_file_needs_no_spare_memory() {
        let file = "x".repeat(50 << 20);
        assert!(read_parts(&[("file", &file)]).await.is_ok());
    }

    #[tokio::test]
    async fn a_text_must_be_utf8_and_parse() {
        let mut fields = read_parts(&[("bits", "many")]).await.unwrap();
        assert!(refusal(fields.parsed::<u8>("bits")).contains("`bits`"));
        let mut body = BytesMut::from(part("passphrase", "").trim_end_matches("\r\n").as_bytes());
        body.extend_from_slice(b"\r\n\r\n\xff\xfe\r\n--B--\r\n");
        let mut fields = read(vec![body.freeze()]).await.unwrap();
        assert!(refusal(fields.text("passphrase")).contains("UTF-8"));
        let mut fields = read_parts(&[("bits", "")]).await.unwrap();
        assert_eq!(fields.parsed::<u8>("bits").unwrap(), None);
    }

    #[tokio::test]
    async fn a_form_cut_short_is_refused() {
        assert!(refusal(read(vec![part("file", "abc").into()]).await).contains("cut short"));
    }

    #[tokio::test]
    async fn a_body_over_the_limit_is_refused_before_it_is_whole() {
        let chunk = Bytes::from(vec![b'x'; 1024 * 1024]);
        let chunks = usize::try_from(BODY_BYTES_MAX).unwrap() / chunk.len() + 1;
        // This form never ends, so the error must come before its end.
        let mut body = vec![Bytes::from(part("file", ""))];
        body.extend(std::iter::repeat_n(chunk, chunks));
        let endless = stream::iter(body).chain(stream::pending());
        assert!(matches!(read_stream(endless).await, Err(HttpError::BodyTooLarge)));
    }

    #[tokio::test]
    async fn endless_part_header_is_refused_early() {
        let head = Bytes::from_static(b"--B\r\nContent-Disposition: form-data; x=\"");
        let filler = Bytes::from(vec![b'x'; 4096]);
        for begin in [head, Bytes::from_static(b"a preamble ")] {
            let endless =
                stream::iter([begin]).chain(stream::iter(std::iter::repeat_n(filler.clone(), 20)));
            let sentence = refusal(read_stream(endless.chain(stream::pending())).await);
            assert!(sentence.contains("header of a form's part"), "{sentence}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_trickles_is_refused() {
        let drops = stream::unfold((), |()| async {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            Some((Bytes::from_static(b"x"), ()))
        });
        let trickle = stream::iter([Bytes::from(part("file", ""))]).chain(drops);
        let started = tokio::time::Instant::now();
        assert!(matches!(read_stream(Box::pin(trickle)).await, Err(HttpError::BodyTooSlow)));
        assert!(started.elapsed() < BODY_READ_MAX / 4, "{:?}", started.elapsed());
    }
}
