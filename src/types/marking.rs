//! The options and checks of a watermarked copy.

use std::str::FromStr;

use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::display_as_json;

/// The requested format of a watermarked copy.
/// - `auto`: A lossless image becomes a PNG. A lossy one becomes a WebP if it is a WebP or an AVIF,
///   or has an alpha channel, and else a JPEG.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum CopyFormat {
    #[default]
    Auto,
    #[serde(alias = "jpg")]
    Jpeg,
    Png,
    WebP,
}

/// The colour behind the transparent pixels of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Background {
    /// Transparent areas become white.
    White,
    /// Transparent areas become black.
    Black,
}

impl Background {
    /// Returns the other background.
    pub fn opposite(self) -> Self {
        if self == Self::White { Self::Black } else { Self::White }
    }

    /// Returns the grey level, 0 to 255.
    pub fn level(self) -> u8 {
        match self {
            Self::White => u8::MAX,
            Self::Black => 0,
        }
    }
}

/// Which metadata of its input an image keeps. Colours and orientation are always kept.
/// - `all`: Also the GPS position. A watermarked copy keeps all that was entered in XMP, IPTC and
///   Exif. A stego JPEG that is made from a JPEG keeps its whole header.
/// - `no-location`: Creator, copyright, credit, title, caption, keywords and date.
/// - `none`: No text and no date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Metadata {
    All,
    NoLocation,
    None,
}

impl Metadata {
    /// Converts `keep_metadata` of a watermarked copy's record.
    pub fn from_keep(keep: bool) -> Self {
        if keep { Self::All } else { Self::None }
    }

    /// Returns `keep_metadata` for the record of a watermarked copy, whose default is
    /// `no-location`.
    pub fn to_keep(self) -> Option<bool> {
        match self {
            Self::All => Some(true),
            Self::NoLocation => None,
            Self::None => Some(false),
        }
    }
}

display_as_json!(Metadata);

impl FromStr for Metadata {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(text.into_deserializer())
    }
}

impl FromStr for CopyFormat {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(text.into_deserializer())
    }
}

impl FromStr for Background {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(text.into_deserializer())
    }
}

/// A simulated change of a watermarked copy.
/// - `none`: The copy as a viewer shows it.
/// - `upload`: Scaled to 1,080 pixels on the long side, and saved as a JPEG of quality 70.
/// - `brightness`: Made 5 % brighter or darker, whichever clips more pixels, and saved as a JPEG of
///   quality 90.
/// - `bright_upload`: A page, made 10 % brighter, and then like `upload`.
/// - `black_and_white_upload`: A page, reduced to black and white, and then like `upload`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Attack {
    None,
    Upload,
    Brightness,
    BrightUpload,
    BlackAndWhiteUpload,
}

/// How well the watermark can be read after one attack.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RobustnessCheck {
    /// The change that was simulated.
    pub attack: Attack,
    /// Present for a transparent image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub background: Option<Background>,
    /// The correlation with the periodic pattern or with the fingerprint, whichever is lower, in
    /// standard deviations of the noise.
    #[schema(minimum = 0)]
    pub score: f32,
    /// True if the score is at least 10, which is enough to trace the copy.
    pub detected: bool,
    /// True if the score is that of detection with the original. Only a graphic is checked that
    /// way, and its score is then that of the fingerprint.
    pub with_original: bool,
}

/// What the watermark of a copy consists of, apart from the periodic pattern.
/// - `one_band`: A fingerprint of fine noise. Version 0.1.0 made these copies.
/// - `two_bands`: The fingerprint also has a low band, which survives in a thumbnail.
/// - `strokes`: Like `two_bands`, and the weight of text and lines carries the watermark too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Signal {
    OneBand,
    TwoBands,
    Strokes,
}

/// The verdict on a watermarked copy.
/// - `strong`: The watermark survived every check, apart from `black_and_white_upload`.
/// - `weak`: The watermark is readable, but it failed another check, or the image is small. A
///   warning says why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum Robustness {
    Strong,
    Weak,
}

display_as_json!(CopyFormat);
display_as_json!(Background);
display_as_json!(Robustness);
display_as_json!(Signal);

/// Which published image of a named copy could explain a leak. The weakest evidence comes first.
/// - `not_checked`: Forgery was not checked, because the trace lacked the original.
/// - `thumbnail`: A thumbnail could explain the leak.
/// - `larger_post`: No thumbnail of the whole image explains it, but a larger post could.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum ForgeryCheck {
    NotChecked,
    Thumbnail,
    LargerPost,
}
