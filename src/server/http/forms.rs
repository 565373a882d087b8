//! The schemas of the multipart forms. Each schema is both the description of a form and the list
//! of fields that the server accepts. Handlers read the values from `multipart::Fields`.

#![expect(dead_code, reason = "only the derived schemas are used")]

use stegcluster_api::record::{Recipient, Title};
use stegcluster_types::{Background, CopyFormat, Metadata, Method, OutputFormat};
use utoipa::ToSchema;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};

/// Returns the property names in the schema of `T`.
pub fn field_names<T: ToSchema>() -> Vec<String> {
    let RefOr::T(Schema::Object(form)) = T::schema() else { unreachable!("a form is a struct") };
    form.properties.into_keys().collect()
}

/// Returns the schema of the `method` parameter.
pub fn method_schema() -> ObjectBuilder {
    let methods = [Method::Lsb, Method::Adaptive, Method::Jpeg];
    let default =
        "Default: `jpeg` for JPEG output. For a PNG, `adaptive` if encrypted, or else `lsb`.";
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
    /// An image in any format that `mark` reads. If absent, the default cover is used, and enlarged
    /// as needed.
    cover: Option<Binary>,
    /// Encrypts the secret. Without a passphrase, the secret is not encrypted. Byte order marks,
    /// line endings and the Unicode normal form do not matter. May be a key file of up to 4,096
    /// bytes.
    #[schema(max_length = 4096)]
    passphrase: Option<String>,
    #[schema(schema_with = method_schema)]
    method: Option<Method>,
    /// `auto` returns a JPEG for a lossy cover without alpha, such as a JPEG or HEIC, and otherwise
    /// a PNG. An unencrypted secret that exceeds the JPEG's capacity falls back to PNG, with a
    /// warning. `jpeg` works with any cover, and implies the `jpeg` method.
    #[schema(default = OutputFormat::default, nullable = false)]
    format: Option<OutputFormat>,
    /// Low bits of each colour sample to use. More than 1 only with `lsb`. Default: 1, or more in
    /// the default cover if the secret needs them.
    #[schema(minimum = 1, maximum = 4)]
    bits: Option<u8>,
    /// Default: `none`. A retry must send the same value.
    #[schema(nullable = false)]
    metadata: Option<Metadata>,
    /// Makes a secret of up to 4,096 bytes survive scaling and recompression, as by a messenger,
    /// but not cropping. Steganalysis can detect it. Needs a passphrase, and gives a JPEG.
    #[schema(default = false)]
    robust: Option<bool>,
    /// True to get `changes` in a JSON response. The client then need not upload both images to
    /// compare them.
    #[schema(default = false)]
    changes: Option<bool>,
}

#[derive(ToSchema)]
pub struct ExtractForm {
    /// The stego image.
    file: Binary,
    /// The passphrase of the embed, if it had one.
    #[schema(max_length = 4096)]
    passphrase: Option<String>,
}

#[derive(ToSchema)]
pub struct MarkForm {
    /// The image: JPEG, PNG, WebP, HEIC, AVIF, JPEG XL, TIFF, GIF or BMP, at least 256 pixels on
    /// the long side. Below 512 pixels the watermark is weak.
    file: Binary,
    /// The recipient of this copy, as one line. The ledger stores this name.
    r#for: Recipient,
    /// Names the image in the ledger. Default: `path`, or else the file's name, without its
    /// directory.
    #[schema(nullable = false)]
    title: Option<Title>,
    /// The file's name with the directories that tell it from other images, such as
    /// `day1/IMG_0001.jpg`. A JSON response then has `file_names`.
    path: Option<String>,
    /// Stands for the recipient in the copy's file name. Default: the recipient's name.
    suffix: Option<String>,
    #[schema(default = CopyFormat::default, nullable = false)]
    format: Option<CopyFormat>,
    /// Fills transparent areas. By default they stay transparent.
    #[schema(nullable = false)]
    background: Option<Background>,
    /// Default: `no-location`. Previews are always removed.
    #[schema(nullable = false)]
    metadata: Option<Metadata>,
}

#[derive(ToSchema)]
pub struct TraceForm {
    /// The image.
    file: Binary,
    /// The file from which the copies were made, even with new keywords. It is needed only if the
    /// cluster lacks its reference. Repeat the field for several candidates. An unknown one gets a
    /// warning.
    #[schema(max_items = 16)]
    original: Option<Vec<Binary>>,
}

#[derive(ToSchema)]
pub struct ImageForm {
    /// An image in any format that `mark` reads.
    file: Binary,
}

#[derive(ToSchema)]
pub struct RecipientsForm {
    /// Text in UTF-8, or in UTF-16 with a byte order mark. At most 1 MiB and 10,000 recipients.
    list: Binary,
}

#[derive(ToSchema)]
pub struct BatchForm {
    /// JSON that describes the files of a batch. At most 8 MiB.
    list: Binary,
}

#[derive(ToSchema)]
pub struct DeliveryImageForm {
    /// An image in any format that `mark` reads. The other fields are those of a mark.
    file: Binary,
    #[schema(nullable = false)]
    format: Option<CopyFormat>,
    #[schema(nullable = false)]
    background: Option<Background>,
    #[schema(nullable = false)]
    metadata: Option<Metadata>,
}

#[derive(ToSchema)]
pub struct CapacityForm {
    /// An image in any format that `mark` reads.
    cover: Binary,
    #[schema(schema_with = method_schema)]
    method: Option<Method>,
    /// Low bits of each colour sample to use. More than 1 only with `lsb`.
    #[schema(minimum = 1, maximum = 4, default = 1)]
    bits: Option<u8>,
    /// True to get the capacity for a secret with a passphrase.
    #[schema(default = false)]
    encrypted: Option<bool>,
    /// True to also test the cover for a robust secret. This takes about a second.
    #[schema(default = false)]
    robust: Option<bool>,
}

#[derive(ToSchema)]
pub struct CompareForm {
    /// The stego image.
    file: Binary,
    /// If absent, the default cover is used.
    cover: Option<Binary>,
}
