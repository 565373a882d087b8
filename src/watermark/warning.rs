//! What the user must know about a watermarked copy or a traced image.

use derive_more::Display;
use stegcluster_imaging::loss::Loss;
use stegcluster_types::{Attack, Background};

/// A warning about a successful result.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
pub enum Warning {
    Loss(Loss),
    #[display(
        "{width}x{height} pixels give a weak watermark; use at least 512 pixels on the long side"
    )]
    Small {
        width: u32,
        height: u32,
    },
    /// The first check that failed.
    #[display("the watermark is weak: it {}; {remedy}", describe(*attack, *background))]
    Weak {
        attack: Attack,
        background: Option<Background>,
        remedy: Remedy,
    },
    #[display(
        "the background was made 6 % greyer, because the image has too little detail to hold a \
         robust watermark otherwise"
    )]
    BackgroundChanged,
    #[display(
        "the copy is {:.1} times as large as the original{}",
        *copy_bytes as f64 / *original_bytes as f64,
        if *is_png { "; --format webp or --format jpeg gives a smaller file" } else { "" }
    )]
    Growth {
        original_bytes: u64,
        copy_bytes: u64,
        is_png: bool,
    },
    #[display(
        "the alpha channel alone shows the image, and has no watermark; --background removes it"
    )]
    UnmarkedAlpha,
    #[display("{_0}, so only its intact part was searched")]
    PartlySearched(String),
}

/// What would give a stronger watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
pub enum Remedy {
    #[display("add --background {_0} to fill the transparent area")]
    Background(Background),
    #[display("use --format png, or an original with less compression")]
    Lossless,
    #[display("split the image into parts that are less long")]
    Split,
    #[display("use a larger image, or one with less noise")]
    OtherImage,
}

fn describe(attack: Attack, background: Option<Background>) -> String {
    let failure = match attack {
        Attack::None => "cannot be read",
        Attack::Upload => "may not survive a typical upload (1,080 pixels, JPEG quality 70)",
        Attack::Brightness => "may not survive a 5 % change of brightness",
    };
    match background {
        Some(background) => format!("{failure} on a {background} background"),
        None => failure.to_owned(),
    }
}
