//! Warnings and remedies as data. A message states a fact, and names no flag and no control. Each
//! client words a [`Remedy`] for its own users.

use serde::de::value::StrDeserializer;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// A change of the request that helps.
/// - `keep_location`: Set `metadata` to `all`.
/// - `remove_location`: Set `metadata` to `no-location`. That also removes the camera data and the
///   thumbnail.
/// - `remove_metadata`: Set `metadata` to `none`.
/// - `fill_white`, `fill_black`: Set `background` to that colour.
/// - `fill`: Set `background` to either colour.
/// - `fill_or_use_webp`: Set `background`, or set `format` to `webp`.
/// - `use_png`: Set `format` to `png`.
/// - `use_lossy_format`: Set `format` to `jpeg` or `webp`.
/// - `add_original`: Trace the file again, with its `original`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Remedy {
    KeepLocation,
    RemoveLocation,
    RemoveMetadata,
    FillWhite,
    FillBlack,
    Fill,
    FillOrUseWebp,
    UsePng,
    UseLossyFormat,
    AddOriginal,
}

impl Remedy {
    /// Reads an optional remedy. One that only a later release knows counts as absent.
    pub fn deserialize_known<'de, D: Deserializer<'de>>(
        input: D,
    ) -> Result<Option<Self>, D::Error> {
        let name = Option::<String>::deserialize(input)?;
        Ok(name.and_then(|name| Self::deserialize(StrDeserializer::<D::Error>::new(&name)).ok()))
    }
}

/// What the user should know about a successful result.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct Warning {
    /// A stable name, such as `location_kept` or `weak_watermark`. New releases may add codes.
    pub code: String,
    /// The warning in English, for a person to read.
    pub message: String,
    /// Present if another request avoids the warning.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "Remedy::deserialize_known"
    )]
    pub remedy: Option<Remedy>,
}

impl Warning {
    /// Creates a warning without a remedy.
    pub fn new(code: &str, message: impl ToString) -> Self {
        Self { code: code.to_owned(), message: message.to_string(), remedy: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_remedy_counts_as_absent() {
        let json = r#"[{"code":"location_kept","message":"a","remedy":"remove_location"},{"code":"visible","message":"b","remedy":"new"},{"code":"plain","message":"c"}]"#;
        let kept =
            Warning { remedy: Some(Remedy::RemoveLocation), ..Warning::new("location_kept", "a") };
        let expected = [kept, Warning::new("visible", "b"), Warning::new("plain", "c")];
        assert_eq!(serde_json::from_str::<Vec<Warning>>(json).unwrap(), expected);
    }
}
