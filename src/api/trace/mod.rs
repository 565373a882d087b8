//! The result of a trace. It keeps what is proved (`records`) apart from what is not (`leads`).
//! Begin with [`TraceResponse`].

mod findings;
mod headline;

pub use self::findings::SearchedOriginals;
pub use self::headline::recipient;
use serde::{Deserialize, Serialize};
use stegcluster_types::{Digest, ForgeryCheck, Remedy, Warning};
use utoipa::ToSchema;

use super::codec::RecordView;
use crate::ident::RecordId;
use crate::record::{ChainHead, Recipient, Title, WatermarkId, serialize_shown};

/// What to do if the ledger does not know an original.
pub const ORIGINAL_ADVICE: &str =
    "use the file that was marked, and not one that was edited, rotated or exported again";

/// The code of the warning that somebody has subtracted a copy from an image that names another.
pub const COPY_SUBTRACTED: &str = "copy_subtracted";

/// Response to `POST /api/references`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddReferenceResponse {
    /// Why no node keeps a reference of the original, as a clause that begins with "it". Absent if
    /// a node has the reference now, or if none is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// The verdict of a trace. Only `exact` and `mark` name anybody.
/// - `exact`: The file is byte-identical to a recorded one.
/// - `mark`: The file contains a recorded image, with the fingerprint of at least one copy.
/// - `lead`: A watermark was found, but it is unconfirmed or has no record. This is not proof.
/// - `forgery`: A watermark was found in the wrong image.
/// - `similar`: The file shows or resembles a recorded image, but has nobody's fingerprint.
/// - `none`: Nothing was found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum MatchKind {
    Exact,
    Mark,
    Lead,
    Forgery,
    Similar,
    #[default]
    None,
}

/// Response to `POST /api/v1/trace`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TraceResponse {
    /// SHA-256 of the traced file.
    pub sha256: Digest,
    /// The verdict.
    #[serde(rename = "match")]
    pub matched: MatchKind,
    /// Exactly the copies whose recipients are named. Empty unless `match` is `exact` or `mark`. A
    /// chain is in order, the first recipient first. Otherwise the best score is first. For an
    /// unchanged stego image without a watermark, this is its record.
    pub records: Vec<RecordView>,
    /// The false-positive probability of the weakest name. Absent if no watermark names anybody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 1)]
    pub chance: Option<f64>,
    /// Everything that was found but is not proved. Leads may accompany names.
    pub leads: Vec<Lead>,
    /// Each recorded image that was located in the file and scored.
    pub images: Vec<TracedImage>,
    /// Groups `records`, `images` and `leads` by the image that they are about. Findings with a
    /// name come first.
    pub findings: Vec<Finding>,
    /// True if the copies that were found fill nearly all of the traced file.
    pub explained: bool,
    /// Present if another trace could say more, about a finding or about a file without any.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "Remedy::deserialize_known"
    )]
    pub remedy: Option<Remedy>,
    /// The record with this file's digest, if it is not in `records`. It is a stego image that was
    /// made from a marked copy, or a restored record that the watermark contradicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_record: Option<RecordView>,
    /// The upright width and height of the traced file, in pixels. Absent if it was not decoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<u32>>, min_items = 2, max_items = 2)]
    pub size: Option<[u32; 2]>,
    /// The head of the ledger's hash chain at the time of the trace.
    pub head: ChainHead,
    /// True if nothing matched, and the ledger has no records at all.
    pub ledger_empty: bool,
    /// What was not searched, such as corrupt data, further frames, or an unknown original.
    pub warnings: Vec<Warning>,
}

impl TraceResponse {
    /// Returns true if the file is proved to come from at least one record.
    pub fn is_traced(&self) -> bool {
        matches!(self.matched, MatchKind::Exact | MatchKind::Mark) && !self.records.is_empty()
    }
}

/// What a trace found out about one image in the traced file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// The proved copies, as indexes into the response's `records`. A copy that was marked again
    /// follows its parent.
    pub records: Vec<usize>,
    /// Indexes into `images`. There is usually one, none if only a record or a lead is known, and
    /// several if a copy was marked again.
    pub images: Vec<usize>,
    /// What is not proved about this image, as indexes into `leads`.
    pub leads: Vec<usize>,
    /// Whose watermark the file has, for a person to read. Absent if nobody is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headline: Option<String>,
    /// Present if another trace could say more.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "Remedy::deserialize_known"
    )]
    pub remedy: Option<Remedy>,
}

/// An observation that proves nothing about a recipient.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Lead {
    /// What the lead is based on.
    pub kind: LeadKind,
    /// The index in `images` of the image whose scores gave this lead, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<usize>,
    /// Present if the fingerprint would name the copy, but the leak's fine detail contradicts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<DetailObjection>,
    /// The watermark that was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<WatermarkId>,
    /// The record of that watermark, or a record of the similar image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<RecordView>,
    /// What was found, and the next step. It contains no recipient's name.
    pub message: String,
}

/// Why a copy may have reached the traced file only through a published thumbnail.
/// - `unmarked`: The file has the image's fine detail, but without that copy's fingerprint.
/// - `foreign`: The fine detail comes from another copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum DetailObjection {
    Unmarked,
    Foreign,
}

/// What a lead is based on.
/// - `unconfirmed`: Something points at a copy, but too little confirms it. For example, the
///   fingerprint is missing from the fine detail.
/// - `forgery`: The watermark of a copy is in the wrong image.
/// - `unrecorded`: The watermark is one of this cluster, but the ledger has no record of it.
/// - `similar`: The file shows or resembles a recorded image, but has nobody's fingerprint.
/// - `original`: The file is the original itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum LeadKind {
    Unconfirmed,
    Forgery,
    Unrecorded,
    Similar,
    Original,
}

/// How the copies of an image were scored.
/// - `blind`: Without the original.
/// - `informed`: After the original was aligned and subtracted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "OpenAPI shows only the list above")]
pub enum DetectionMode {
    Blind,
    Informed,
}

/// A recorded image that was located in the traced file, with the scores of its copies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TracedImage {
    /// SHA-256 of the file from which the copies were made.
    pub original_sha256: Digest,
    /// The title of the copy that was found, or else of the newest copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "serialize_shown")]
    pub title: Option<Title>,
    /// Width of the recorded image, in pixels.
    pub width: u32,
    /// Height of the recorded image, in pixels.
    pub height: u32,
    /// Whether the copies were scored with or without the original.
    pub detection: DetectionMode,
    /// How the image was cropped, scaled and rotated in the traced file.
    pub view: TraceGeometry,
    /// The image's corners in the traced file, clockwise from the image's top left. Each is
    /// `[x, y]` in pixels of the upright file. A corner may lie outside the file, as in a crop.
    #[schema(value_type = Vec<(f64, f64)>, min_items = 4, max_items = 4)]
    pub outline: [[f64; 2]; 4],
    /// The share of the visible part that matches the recorded image, 0 to 1. Faint moiré and glare
    /// count as matching. Blind detection sees no colours and little fine detail, so 1 does not
    /// rule out added content.
    #[schema(minimum = 0, maximum = 1)]
    pub similarity: f64,
    /// The number of copies that were scored.
    pub copies: u64,
    /// The fingerprint score that names a recipient by itself.
    pub threshold: f32,
    /// The lower score that is enough if the periodic pattern names the same copy.
    pub confirmation_threshold: f32,
    /// What could explain the weakest name. Absent if nobody is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgery_check: Option<ForgeryCheck>,
    /// Which versions of the named copies could be the source of the watermark, for a person to
    /// read. Absent if nobody is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proves: Option<String>,
    /// The best scores, best first.
    #[schema(max_items = 1000)]
    pub scores: Vec<CopyScore>,
}

impl TracedImage {
    /// Returns the scores of the copies whose recipients are named.
    pub fn named(&self) -> impl Iterator<Item = &CopyScore> {
        self.scores.iter().filter(|score| score.named)
    }
}

/// Says which versions of a named copy could be the source of its watermark in `images`. The
/// weakest evidence counts.
pub fn caveat(images: &[&TracedImage]) -> String {
    let version = match images.iter().filter_map(|image| image.forgery_check).min() {
        Some(ForgeryCheck::LargerPost) => "a large version of it (over 400 pixels, or a crop)",
        Some(ForgeryCheck::Thumbnail | ForgeryCheck::NotChecked) | None => {
            "even a small version of it (such as a thumbnail)"
        }
    };
    format!(
        "this does not prove who leaked it: the watermark could come from the copy itself, or from \
         {version}"
    )
}

/// How strongly one copy's watermark is present in the traced file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CopyScore {
    /// The id of the copy's record.
    pub record: RecordId,
    /// Null if the name was erased.
    #[serde(rename = "for", serialize_with = "serialize_shown")]
    #[schema(required)]
    pub recipient: Option<Recipient>,
    /// The correlation with the copy's fingerprint, in standard deviations of the noise.
    pub fingerprint: f32,
    /// The correlation with the copy's periodic pattern, in standard deviations of the noise.
    pub pattern: f32,
    /// True if the copy is in `records`.
    pub named: bool,
    /// The probability that the copy is named by coincidence. Only present if it is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 1)]
    pub chance: Option<f64>,
    /// Like `chance`, but assumes that somebody forged the periodic pattern. At most 0.0001.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 1)]
    pub chance_if_forged: Option<f64>,
    /// The rectangles with the copy's watermark cover this share of the visible image. Only present
    /// if the copy is named, and if the rest of the image certainly lacks its watermark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 1)]
    pub marked_share: Option<f32>,
}

/// The geometric transform from a watermarked copy to the traced image.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TraceGeometry {
    /// The fraction of the copy's area that remains, 0 to 1.
    #[schema(minimum = 0, maximum = 1)]
    pub part: f64,
    /// The linear scale factor: 0.5 means half the width and height.
    #[schema(minimum = 0)]
    pub scale: f64,
    /// Clockwise rotation, -180 to 180, between both images as a viewer shows them.
    pub degrees: f64,
    /// True if the image was flipped horizontally before the rotation.
    pub mirrored: bool,
    /// The horizontal scale divided by the vertical scale.
    #[schema(minimum = 0)]
    pub aspect: f64,
    /// The positions of the traced image's corners in the watermarked copy, clockwise from the top
    /// left as displayed. Each is `[x, y]` in pixels of the upright copy. A corner may lie outside
    /// the copy, as in a screenshot. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<(f64, f64)>>, min_items = 4, max_items = 4)]
    pub corners: Option<[[f64; 2]; 4]>,
}
