//! Plain values that both the image libraries and the client API use.
//!
//! This crate keeps the two apart: image code needs no API type, and the cluster needs no image
//! code. The doc comments of these types are also their OpenAPI descriptions.

#![warn(missing_docs)]

mod advice;
mod digest;
mod embedding;
mod marking;
mod text;

pub use self::advice::{Remedy, Warning};
pub use self::digest::{Digest, DigestError, PdqHash};
pub use self::embedding::{
    CapacityResponse, CoverInfo, EmbedSummary, Format, Method, MethodCapacity, OutputFormat,
    RobustCapacity,
};
pub use self::marking::{
    Attack, Background, CopyFormat, ForgeryCheck, Metadata, Robustness, RobustnessCheck, Signal,
};
pub use self::text::is_invisible;

/// Implements `Display` for a type that is a single string or number in JSON.
#[macro_export]
macro_rules! display_as_json {
    ($name:ident) => {
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                serde::Serialize::serialize(self, f)
            }
        }
    };
}
