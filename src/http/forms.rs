//! The schemas of the multipart forms. Each schema is both the description of a form and the list
//! of fields that the server accepts. Handlers read the values from `multipart::Fields`.

#![expect(dead_code, reason = "only the derived schemas are used")]

use std::sync::Arc;

use utoipa::ToSchema;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};

use crate::api::codec::WantedFormat;
use crate::record::{Method, Recipient};

pub type FieldNames = Arc<[String]>;

pub fn field_names<T: ToSchema>() -> FieldNames {
    let RefOr::T(Schema::Object(form)) = T::schema() else { unreachable!("a form is a struct") };
    form.properties.into_keys().collect()
}

/// Returns the schema of the methods that a client may ask for.
pub fn method_schema() -> ObjectBuilder {
    let methods = [Method::Lsb, Method::Spread, Method::Adaptive, Method::Jpeg];
    let default = "Default: `jpeg` for a JPEG. Otherwise `adaptive` if encrypted, or else `lsb`.";
    let string = ObjectBuilder::new().schema_type(Type::String).description(Some(default));
    string.enum_values(Some(methods.map(|method| method.to_string())))
}

/// The bytes of a file.
#[derive(ToSchema)]
#[schema(format = Binary, content_media_type = "application/octet-stream")]
pub struct Binary(String);

#[derive(ToSchema)]
pub struct EmbedForm {
    /// The secret. The file's name is embedded with it.
    file: Binary,
    /// PNG, JPEG, WebP or BMP. Default: the node's own cover, enlarged if the secret needs it.
    cover: Option<Binary>,
    /// Encrypts the secret. Without a passphrase, the secret is not encrypted.
    #[schema(max_length = 1024)]
    passphrase: Option<String>,
    #[schema(schema_with = method_schema)]
    method: Option<Method>,
    /// `auto` returns a JPEG for a JPEG, otherwise a PNG. Without a passphrase, a secret that is
    /// too large for the JPEG goes into a PNG, and `note` says so. Only a JPEG cover can give a
    /// JPEG, with the method `jpeg`.
    #[schema(default = WantedFormat::default, nullable = false)]
    format: Option<WantedFormat>,
    /// Low bits of each colour sample to use. More than 1 only with `lsb`. Default: 1, or more in
    /// the node's own cover if the secret needs them.
    #[schema(minimum = 1, maximum = 4)]
    bits: Option<u8>,
    /// Whether to keep the cover's texts, camera data (such as the place) and dates. Default: a
    /// JPEG keeps them, a PNG does not. A repeated request must have the same value.
    keep_metadata: Option<bool>,
    /// Also report the changes, and what steganalysis would find (`quality`). Needs a JSON
    /// response. This takes about as long as decoding and encoding both images.
    #[schema(default = false)]
    report: Option<bool>,
}

#[derive(ToSchema)]
pub struct ExtractForm {
    /// The stego image.
    file: Binary,
    /// The passphrase of the embed, if it had one.
    #[schema(max_length = 1024)]
    passphrase: Option<String>,
}

#[derive(ToSchema)]
pub struct MarkForm {
    /// The image: PNG, JPEG, WebP or BMP, at least 256 pixels on the long side. Below 512 pixels
    /// the watermark is weak.
    file: Binary,
    /// The recipient of this copy, as one line. The ledger stores this name.
    r#for: Recipient,
}

#[derive(ToSchema)]
pub struct TraceForm {
    /// The image.
    file: Binary,
}

#[derive(ToSchema)]
pub struct CapacityForm {
    /// PNG, JPEG, WebP or BMP.
    cover: Binary,
    #[schema(schema_with = method_schema)]
    method: Option<Method>,
    /// Low bits of each colour sample to use. More than 1 only with `lsb`.
    #[schema(minimum = 1, maximum = 4, default = 1)]
    bits: Option<u8>,
    /// True to get the capacity for a secret with a passphrase.
    #[schema(default = false)]
    encrypted: Option<bool>,
}

#[derive(ToSchema)]
pub struct CompareForm {
    /// The stego image.
    file: Binary,
    /// Default: the node's own cover.
    cover: Option<Binary>,
}
