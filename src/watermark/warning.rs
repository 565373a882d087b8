//! What the user must know about a watermarked copy or a traced image.

use derive_more::Display;
use stegcluster_imaging::loss::Loss;
use stegcluster_types::{Attack, Background, Remedy, Warning};

/// A warning about a successful result. It displays as a sentence for the user.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
pub enum WatermarkWarning {
    /// A part of the file was left out or converted.
    Loss(Loss),
    /// The image's long side has fewer than 512 pixels.
    #[display(
        "{width}x{height} pixels give a weak watermark; use at least 512 pixels on the long side"
    )]
    Small {
        /// The width of the upright image in pixels.
        width: u32,
        /// The height of the upright image in pixels.
        height: u32,
    },
    /// The first check that failed.
    #[display("the watermark is weak: it {}; {improvement}", describe(*attack, *background))]
    Weak {
        /// The attack that the watermark did not survive.
        attack: Attack,
        /// The background on which a transparent image was checked.
        background: Option<Background>,
        /// What would give a stronger watermark.
        improvement: Improvement,
    },
    /// The image cannot carry a readable watermark that is too faint to see.
    #[display("the watermark may be visible, because this image hides it poorly; look at the copy")]
    Visible,
    /// The copy's file is much larger than the original's.
    #[display(
        "the copy is {:.1} times as large as the original",
        *copy_bytes as f64 / *original_bytes as f64
    )]
    Growth {
        /// The size of the original's file.
        original_bytes: u64,
        /// The size of the copy's file.
        copy_bytes: u64,
        /// True if the copy is a PNG, so that a lossy format would be smaller.
        is_png: bool,
    },
    /// The alpha channel shows the image by itself, and has no watermark.
    #[display("the alpha channel alone shows the image, and has no watermark")]
    UnmarkedAlpha,
    /// The suspect is a corrupt JPEG. The text describes the corruption.
    #[display("{_0}, so only its intact part was searched")]
    PartlySearched(String),
    /// Only the luma of a JPEG could be decoded.
    #[display("the colours could not be decoded and compared; check that they show the same image")]
    ColoursNotCompared,
}

/// What would give a stronger watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
pub enum Improvement {
    /// Set [`CopyOptions::background`](crate::CopyOptions::background) to this colour.
    #[display("the transparent area cannot carry it")]
    Background(Background),
    /// Make PNG copies, or use an original with less compression.
    #[display("the compression of the original is too strong")]
    Lossless,
    /// Split a long image into parts.
    #[display("split the image into parts that are less long")]
    Split,
    /// Use a page with more text, or with smooth edges.
    #[display("use a page with more text, and render it with anti-aliasing at about 150 dpi")]
    MoreText,
    /// Use a larger image, or one that is neither blank nor noisy.
    #[display("use a larger image, or one that is neither blank nor noisy")]
    OtherImage,
}

impl Improvement {
    /// Returns the option that brings this improvement, if there is one.
    pub fn remedy(self) -> Option<Remedy> {
        match self {
            Self::Background(Background::White) => Some(Remedy::FillWhite),
            Self::Background(Background::Black) => Some(Remedy::FillBlack),
            Self::Lossless => Some(Remedy::UsePng),
            Self::Split | Self::MoreText | Self::OtherImage => None,
        }
    }
}

impl From<&WatermarkWarning> for Warning {
    fn from(warning: &WatermarkWarning) -> Self {
        let (code, remedy) = match warning {
            WatermarkWarning::Loss(loss) => return loss.into(),
            WatermarkWarning::Small { .. } => ("small_image", None),
            WatermarkWarning::Weak { improvement, .. } => ("weak_watermark", improvement.remedy()),
            WatermarkWarning::Visible => ("visible_watermark", None),
            WatermarkWarning::Growth { is_png: true, .. } => {
                ("large_copy", Some(Remedy::UseLossyFormat))
            }
            WatermarkWarning::Growth { is_png: false, .. } => ("large_copy", None),
            WatermarkWarning::UnmarkedAlpha => ("unmarked_alpha", Some(Remedy::Fill)),
            WatermarkWarning::PartlySearched(_) => ("partly_searched", None),
            WatermarkWarning::ColoursNotCompared => ("colours_not_compared", None),
        };
        Self { remedy, ..Self::new(code, warning) }
    }
}

fn describe(attack: Attack, background: Option<Background>) -> String {
    let failure = match attack {
        Attack::None => "cannot be read",
        Attack::Upload => "may not survive a typical upload (1,080 pixels, JPEG quality 70)",
        Attack::Brightness => "may not survive a 5 % change of brightness",
        Attack::BrightUpload => "may not survive an upload that is 10 % brighter",
        Attack::BlackAndWhiteUpload => "may not survive an upload in black and white",
    };
    match background {
        Some(background) => format!("{failure} on a {background} background"),
        None => failure.to_owned(),
    }
}
