//! Reads the images, and gives each copy the path that the crate `delivery` plans.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use itertools::Itertools as _;
use stegcluster_api::limits::IMAGE_BYTES_MAX;
use stegcluster_api::record::Title;
use stegcluster_delivery::paths::{Layout, Original, copy_paths};
use stegcluster_delivery::recipients::ListedRecipient;
use stegcluster_delivery::selection::ChosenImage;
use stegcluster_delivery::titles::default_titles;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_watermark::CopyOptions;

use crate::files::{self, is_stdio};
use crate::image::batch::Job;
use crate::output;

/// The job of one image. That of an unreadable image has the error instead of a plan.
pub type ImageJob = Job<Result<ImagePlan>>;

/// What all images of one run have in common.
pub struct Delivery<'a> {
    pub recipients: Vec<ListedRecipient>,
    /// `None` if the only copy goes to standard output.
    pub layout: Option<Layout>,
    /// The directory for all copies. Without one, they stay with their images.
    pub out: Option<&'a Path>,
    pub options: CopyOptions,
}

/// The copies of one image.
pub struct ImagePlan {
    pub original: Original,
    pub content: ImageContent,
    /// The title in the ledger, unless the user has given one.
    pub title: Option<Title>,
    /// True if the user may not have meant this file, because an earlier run may have written it.
    pub may_be_copy: bool,
    /// One for each recipient, in their order.
    pub targets: Vec<CopyPath>,
}

/// Where the bytes of a planned image are.
pub enum ImageContent {
    /// In its file, which is read again, because all images together may not fit into memory.
    OnDisk,
    /// They came from a pipe, which cannot be read again.
    Piped(Vec<u8>),
}

/// Where one copy goes.
pub struct CopyPath {
    pub path: PathBuf,
    /// True if that file is also one of the images to mark.
    pub is_input: bool,
}

/// Returns a job for each image.
///
/// # Errors
/// Two copies would get the same path.
pub fn plan(images: Vec<ChosenImage>, delivery: &Delivery) -> Result<Vec<ImageJob>> {
    let mut roots = HashMap::new();
    let mut jobs = Vec::new();
    // If the working directory is unknown, no image is below it.
    let working_dir = std::env::current_dir().unwrap_or_else(|_| "/dev/null".into());
    let titles = default_titles(&working_dir, &images);
    let titled = images.into_iter().zip(titles);
    for (image, title) in output::with_progress("reading the images", titled) {
        // One directory has one manifest, however the arguments spell it.
        let root = delivery.out.unwrap_or(image.directory());
        let root = roots.entry(resolved(root)).or_insert_with(|| root.to_owned());
        jobs.push(Job { path: image.path.clone(), input: read(image, title, root, delivery) });
    }
    assign_paths(&mut jobs, delivery)?;
    Ok(jobs)
}

/// Returns the same path for each spelling of one that exists.
pub fn resolved(path: &Path) -> PathBuf {
    Path::new(".").join(path).canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn read(
    image: ChosenImage,
    title: Option<Title>,
    destination: &Path,
    delivery: &Delivery,
) -> Result<ImagePlan> {
    // Open the image even if --format decides the extension. A file that cannot be marked, such as
    // photo.psd, must not collide with photo.jpg and so stop the whole run.
    let bytes = files::read_image(&image.path, IMAGE_BYTES_MAX)?;
    let media_type = delivery.options.media_type(&mut ImageFile::open(&bytes)?).to_owned();
    let is_piped = is_stdio(&image.path) || !image.path.is_file();
    Ok(ImagePlan {
        title,
        may_be_copy: image.root.is_some(),
        original: Original { image, destination: destination.into(), media_type, new_name: None },
        targets: Vec::new(),
        content: if is_piped { ImageContent::Piped(bytes) } else { ImageContent::OnDisk },
    })
}

/// Sets the paths of all copies. Call it again after a change of an original or a recipient.
///
/// # Errors
/// Two copies would get the same path.
pub fn assign_paths(jobs: &mut [ImageJob], delivery: &Delivery) -> Result<()> {
    let originals = jobs.iter().flat_map(|job| &job.input).map(|plan| &plan.original).collect_vec();
    let paths = match delivery.layout {
        Some(layout) => copy_paths(&originals, &delivery.recipients, layout, resolved)?,
        None => vec![vec![files::STDIO.into()]],
    };
    // Only the ledger knows whether an image at a copy's path is the copy from an earlier run, or an
    // original that must not be overwritten.
    let inputs: HashSet<PathBuf> = jobs.iter().map(|job| resolved(&job.path)).collect();
    let mut overlap = HashSet::new();
    let mut target = |path: PathBuf| {
        let place = resolved(&path);
        let is_input = !is_stdio(&path) && inputs.contains(&place);
        if is_input {
            overlap.insert(place);
        }
        CopyPath { path, is_input }
    };
    for (plan, paths) in jobs.iter_mut().flat_map(|job| &mut job.input).zip(paths) {
        plan.targets = paths.into_iter().map(&mut target).collect();
    }
    for plan in jobs.iter_mut().flat_map(|job| &mut job.input) {
        plan.may_be_copy |= overlap.contains(&resolved(&plan.original.image.path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use stegcluster_delivery::recipients::RecipientList;

    use super::*;

    const JPEG: &[u8] = include_bytes!("../../../../fuzz/seeds/decode/rgb.jpg");

    /// Plans flat copies of `files` for Ida.
    fn plan_flat(files: &[&str]) -> Result<Vec<ImagePlan>> {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &&str| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, JPEG).unwrap();
            ChosenImage { path, root: None }
        };
        let delivery = Delivery {
            recipients: RecipientList::parse("ida", &[]).unwrap().recipients,
            layout: Some(Layout::Flat),
            out: None,
            options: CopyOptions::default(),
        };
        plan(files.iter().map(write).collect(), &delivery)?.into_iter().map(|it| it.input).collect()
    }

    #[test]
    fn copies_collide_however_their_directory_is_spelled() {
        let error = plan_flat(&["a.jpg", "sub/../a.heic"]).err().unwrap().to_string();
        assert!(error.ends_with("rename one of the images"), "{error}");
        assert!(plan_flat(&["a.jpg", "sub/a.jpg"]).is_ok());
    }

    #[test]
    fn image_at_the_path_of_a_copy_is_noted_on_both_sides() {
        let plans = plan_flat(&["a.jpg", "a.ida.jpg"]).unwrap();
        let notes: Vec<_> =
            plans.iter().map(|it| (it.targets[0].is_input, it.may_be_copy)).collect();
        assert_eq!(notes, [(true, false), (false, true)]);
    }
}
