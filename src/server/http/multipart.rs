//! Parses the fields of a multipart form (RFC 7578).

use std::convert::Infallible;
use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use futures_util::stream;
use memchr::memmem;
use multer::Multipart;
use stegcluster_api::limits::{FIELD_BYTES_MAX, PART_HEAD_BYTES_MAX, TRACE_ORIGINALS_MAX};
use stegcluster_api::record::MarkOptions;
use stegcluster_types::Metadata;

use super::disposition::uploaded_name;
use super::error::HttpError;

const END_OF_HEADER: &[u8] = b"\r\n\r\n";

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

impl Field {
    /// Parses what stands between two delimiters. multer gets only the header, because it would
    /// copy the content, and does not limit a header's size.
    async fn parse(mut part: Bytes) -> Result<Self, HttpError> {
        let start = &part[..part.len().min(PART_HEAD_BYTES_MAX)];
        let Some(end) = memmem::find(start, END_OF_HEADER) else {
            return Err(HttpError::BadRequest(format!(
                "the header of a form's part must end within {PART_HEAD_BYTES_MAX} bytes"
            )));
        };
        let header = part.split_to(end + END_OF_HEADER.len());
        let form = [b"--B", &header[..], b"\r\n--B--"].concat();
        let mut form = Multipart::new(stream::iter([Ok::<_, Infallible>(form)]), "B");
        let parsed = form.next_field().await.map_err(HttpError::invalid("a part of the form"))?;
        let parsed = parsed.ok_or_else(truncated)?;
        let name = parsed.name().unwrap_or_default().to_owned();
        let disposition = parsed.headers().get(http::header::CONTENT_DISPOSITION);
        let disposition = String::from_utf8_lossy(disposition.map_or(&[], |it| it.as_bytes()));
        Ok(Self { name, bytes: part, file_name: uploaded_name(&disposition, parsed.file_name()) })
    }
}

fn truncated() -> HttpError {
    HttpError::BadRequest("the form is malformed or truncated".into())
}

/// The fields of a form. Does not implement `Debug`, which would leak secrets.
#[derive(Default)]
pub struct Fields(Vec<Field>);

impl Fields {
    /// Parses a form whose parts are separated by `boundary`. The fields are slices of `body`.
    /// `known` lists the allowed fields, which also limits their number.
    ///
    /// # Errors
    /// A field is unknown, given too often, or too long. Or the body is not a form.
    pub async fn parse(body: Bytes, boundary: &str, known: &[&str]) -> Result<Self, HttpError> {
        let delimiter = format!("\r\n--{boundary}");
        // The first delimiter needs no line break before it.
        let first = delimiter.trim_start().as_bytes();
        let preamble_bytes = memmem::find(&body, first).ok_or_else(truncated)?;
        let mut rest = body.slice(preamble_bytes + first.len()..);
        let mut fields = Self::default();
        while !rest.starts_with(b"--") {
            let part_bytes = memmem::find(&rest, delimiter.as_bytes()).ok_or_else(truncated)?;
            fields.add(Field::parse(rest.slice(..part_bytes)).await?, known)?;
            rest = rest.slice(part_bytes + delimiter.len()..);
        }
        Ok(fields)
    }

    fn add(&mut self, field: Field, known: &[&str]) -> Result<(), HttpError> {
        let name = field.name.as_str();
        let count = self.count(name) + 1;
        let cause = if !known.contains(&name) {
            let unknown: String = name.chars().take(64).collect();
            format!("there is no field {unknown:?} here; known: {}", known.join(", "))
        } else if !FILE_FIELDS.contains(&name) && field.bytes.len() > FIELD_BYTES_MAX {
            format!("the field `{name}` is longer than {FIELD_BYTES_MAX} bytes")
        } else if name != REPEATED_FIELD && count > 1 {
            format!("the field `{name}` was given twice")
        } else if count > TRACE_ORIGINALS_MAX {
            format!(
                "the field `{name}` was given more than {TRACE_ORIGINALS_MAX} times; send the files \
                 in several requests"
            )
        } else {
            self.0.push(field);
            return Ok(());
        };
        Err(HttpError::BadRequest(cause))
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
    pub fn required(&mut self, name: &str) -> Result<Bytes, HttpError> {
        let bytes = self.take(name).map(|field| field.bytes);
        bytes.ok_or_else(|| HttpError::BadRequest(format!("the field `{name}` is missing")))
    }

    /// Takes an optional text field.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, HttpError> {
        let Some(Field { bytes, .. }) = self.take(name) else { return Ok(None) };
        String::from_utf8(bytes.into())
            .map(Some)
            .map_err(|_| HttpError::BadRequest(format!("the field `{name}` is not valid UTF-8")))
    }

    /// Returns a field, parsed as `T`. An empty field counts as missing. So does one of
    /// [`NULL_SPELLINGS`], unless it is a valid `T`: a recipient may be called "None".
    pub fn parsed<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>, HttpError> {
        let Some(text) = self.text(name)?.filter(|text| !text.is_empty()) else { return Ok(None) };
        match text.parse() {
            Ok(value) => Ok(Some(value)),
            Err(_) if NULL_SPELLINGS.contains(&text.as_str()) => Ok(None),
            Err(error) => Err(HttpError::invalid(&format!("the field `{name}`"))(error)),
        }
    }

    /// Returns the options of a marked copy.
    pub fn mark_options(&mut self) -> Result<MarkOptions, HttpError> {
        Ok(MarkOptions {
            format: self.parsed("format")?.unwrap_or_default(),
            background: self.parsed("background")?,
            keep_metadata: self.parsed::<Metadata>("metadata")?.and_then(Metadata::to_keep),
        })
    }

    /// Like [`Self::parsed`], for a boolean in any of the spellings of [`Flag`].
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, HttpError> {
        Ok(self.parsed(name)?.map(|Flag(value)| value))
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    impl std::fmt::Debug for Fields {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_set().entries(self.0.iter().map(|field| &field.name)).finish()
        }
    }

    const KNOWN: &[&str] = &["file", "passphrase", "bits", "original"];

    async fn read(body: impl Into<Bytes>) -> Result<Fields, HttpError> {
        Fields::parse(body.into(), "B", KNOWN).await
    }

    fn part(name: &str, value: &str) -> String {
        format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    }

    async fn read_parts(parts: &[(&str, &str)]) -> Result<Fields, HttpError> {
        let mut body: String = parts.iter().map(|(name, value)| part(name, value)).collect();
        body.push_str("--B--\r\n");
        read(body).await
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
    async fn file_name_loses_only_the_escapes_of_a_browser() {
        for (sent, name) in [("a %22b%22%0D%0A.pdf", "a \"b\"\r\n.pdf"), ("5%20%.pdf", "5%20%.pdf")]
        {
            let body = part(&format!("file\"; filename=\"{sent}"), "abc") + "--B--\r\n";
            assert_eq!(read(body).await.unwrap().file_name("file").unwrap(), name);
        }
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
    async fn a_text_must_be_utf8_and_parse() {
        let mut fields = read_parts(&[("bits", "many")]).await.unwrap();
        assert!(rejection(fields.parsed::<u8>("bits")).contains("`bits`"));
        let mut body = BytesMut::from(part("passphrase", "").trim_end_matches("\r\n").as_bytes());
        body.extend_from_slice(b"\r\n\r\n\xff\xfe\r\n--B--\r\n");
        let mut fields = read(body).await.unwrap();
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
        assert!(rejection(read(part("file", "abc")).await).contains("truncated"));
    }

    #[tokio::test]
    async fn long_part_header_is_rejected() {
        let body = part(&"x".repeat(PART_HEAD_BYTES_MAX), "") + "--B--";
        assert!(rejection(read(body).await).contains("header of a form's part"));
    }

    #[tokio::test]
    async fn content_may_resemble_a_delimiter_and_is_not_copied() {
        let content = "\r\n\r\nx--B\r\n--\r\n";
        let body = Bytes::from(format!("a preamble\r\n{}--B--an epilogue", part("file", content)));
        let file = read(body.clone()).await.unwrap().required("file").unwrap();
        assert_eq!(file, content);
        assert!(body.as_ptr_range().contains(&file.as_ptr()));
    }
}
