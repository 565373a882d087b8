//! Plans a delivery that the dashboard fetches and offers for download. The types are the JSON of the
//! routes below `/api/delivery`.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use stegcluster_api::codec::ImageFacts;
use stegcluster_imaging::{ImageError, format};
use utoipa::ToSchema;

use crate::file_name::{MANIFEST_NAME, SafeName};
use crate::manifest::{ManifestError, Row, Table};
use crate::paths::{Collision, Layout, Original, copy_paths};
use crate::recipients::ListedRecipient;
use crate::selection::{ChosenImage, is_image, is_raw, is_unseen};
use crate::titles::default_titles;

/// The most copies in one plan.
const COPIES_MAX: usize = 100_000;

/// A file that the user has dropped.
#[derive(Debug, Clone, Deserialize)]
pub struct DroppedFile {
    /// If it was in a dropped folder, this begins with the name of that folder and a slash.
    pub path: String,
    /// Its first bytes, in standard base64.
    pub head_b64: String,
}

/// An image of a [`PlanRequest`].
#[derive(Debug, Clone, Deserialize)]
pub struct InspectedImage {
    /// See [`DroppedFile::path`].
    pub path: String,
    /// `None` if the image cannot be marked.
    pub facts: Option<ImageFacts>,
}

/// The body of `POST /api/delivery/plan`.
#[derive(Debug, Clone, Deserialize)]
pub struct PlanRequest {
    /// All that the user has chosen, without the files that [`skip_reasons`] skips.
    pub images: Vec<InspectedImage>,
    /// As `POST /api/recipients` has returned them.
    pub recipients: Vec<ListedRecipient>,
}

/// Response to `POST /api/delivery/plan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DeliveryPlan {
    /// True if the path of each copy begins with its recipient's directory.
    pub has_directories: bool,
    /// In the order of the request.
    pub images: Vec<PlannedImage>,
    /// The file name of the manifest.
    pub manifest_name: String,
    /// The first line of the manifest.
    pub manifest_header: String,
}

/// The copies of one image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct PlannedImage {
    /// The default title.
    pub title: Option<String>,
    /// True if the image was found in a folder, and is a marked copy itself.
    pub is_skipped: bool,
    /// One for each recipient. Empty if the image is skipped, or cannot be marked.
    pub copies: Vec<PlannedCopy>,
}

/// One copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct PlannedCopy {
    /// Its path in the delivery.
    pub file: String,
    /// Its line of the manifest, up to the id of its record.
    pub row: String,
}

/// Why there is no plan.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PlanError {
    #[error("a batch has at most {COPIES_MAX} copies; choose fewer images or recipients")]
    TooLarge,
    #[error(transparent)]
    Collision(#[from] Collision),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

/// Returns the image at `path`. Its directories are safe in a ZIP file, in which some programs read
/// a backslash as a slash.
fn chosen(path: &str) -> ChosenImage {
    let path = path.replace(char::is_control, "_");
    let Some((directories, name)) = path.rsplit_once('/') else {
        return ChosenImage { path: path.into(), root: None };
    };
    let safe = |name: &str| if name == ".." { "_".to_owned() } else { name.replace('\\', "_") };
    let directories = directories.split('/').map(safe).join("/");
    let root = directories.split('/').next().map(PathBuf::from);
    ChosenImage { path: Path::new(&directories).join(name), root }
}

/// Returns why each of `files` gets no copy, or `None` for one that does.
pub fn skip_reasons(files: &[DroppedFile]) -> Vec<Option<String>> {
    let images = files.iter().map(|file| chosen(&file.path)).collect_vec();
    let reason = |(file, ChosenImage { path, root }): (&DroppedFile, &ChosenImage)| {
        let head = STANDARD.decode(&file.head_b64).unwrap_or_default();
        if root.as_ref().is_some_and(|root| is_unseen(root, path)) {
            Some("hidden, or another program’s".to_owned())
        } else if is_raw(path) {
            Some("a RAW file".to_owned())
        } else if !is_image(path, &head) {
            Some("not an image".to_owned())
        } else if let Err(ImageError::Unsupported { format, .. }) = format::sniff(&head) {
            Some(format!("convert this {format} to an image first"))
        } else {
            None
        }
    };
    files.iter().zip(&images).map(reason).collect()
}

impl PlanRequest {
    /// Returns a bound for the bytes of all paths and names in the plan.
    ///
    /// # Errors
    /// There are too many copies.
    pub fn plan_bytes(&self) -> Result<usize, PlanError> {
        let (images, recipients) = (&self.images, &self.recipients);
        if images.len().saturating_mul(recipients.len()) > COPIES_MAX {
            return Err(PlanError::TooLarge);
        }
        let name_bytes = |to: &ListedRecipient| {
            let SafeName { directory, suffix } = &to.safe_name;
            let email = to.email.as_deref().unwrap_or_default();
            [directory, suffix, email, to.recipient.as_str()].map(str::len).iter().sum::<usize>()
        };
        let path_bytes = |InspectedImage { path, facts }: &InspectedImage| {
            let new_name = facts.as_ref().and_then(|facts| facts.new_name.as_ref());
            path.len() + new_name.map_or(1, String::len)
        };
        let paths: usize = images.iter().map(path_bytes).sum();
        let names: usize = recipients.iter().map(name_bytes).sum();
        Ok(paths * recipients.len() + names * images.len())
    }

    /// Plans what `mark --recursive --out` would write.
    ///
    /// # Errors
    /// Two copies would get the same path.
    pub fn plan(&self) -> Result<DeliveryPlan, PlanError> {
        let chosen = self.images.iter().map(|image| chosen(&image.path)).collect_vec();
        let has_directories = chosen.len() > 1 || chosen.iter().any(|image| image.root.is_some());
        let layout = if has_directories { Layout::ByRecipient } else { Layout::Flat };
        let titles = default_titles(Path::new("/"), &chosen);
        let mut images = vec![PlannedImage::default(); chosen.len()];
        let mut originals = Vec::new();
        for (index, (image, title)) in chosen.into_iter().zip(titles).enumerate() {
            images[index].title = title.map(|title| title.stored());
            match &self.images[index].facts {
                Some(facts) if facts.is_copy && image.root.is_some() => {
                    images[index].is_skipped = true;
                }
                Some(facts) => {
                    let media_type = facts.media_type.clone();
                    let new_name =
                        facts.new_name.as_ref().map(|name| name.replace(char::is_control, "_"));
                    let destination = PathBuf::new();
                    originals.push((index, Original { image, destination, media_type, new_name }));
                }
                None => {}
            }
        }
        let planned = originals.iter().map(|(_, original)| original).collect_vec();
        let paths = copy_paths(&planned, &self.recipients, layout, Path::to_owned)?;
        let mut table = Table::default();
        for ((index, _), paths) in originals.iter().zip(paths) {
            for (path, to) in paths.iter().zip(&self.recipients) {
                let file = path.to_string_lossy().into_owned();
                table.rows.push(Row::new(to, &file, ""));
                let line = table.lines_from(table.rows.len() - 1)?;
                let row = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
                images[*index].copies.push(PlannedCopy { file, row });
            }
        }
        let manifest_header = String::from_utf8_lossy(&table.header()?).into_owned();
        let manifest_name = MANIFEST_NAME.to_owned();
        Ok(DeliveryPlan { has_directories, images, manifest_name, manifest_header })
    }
}
