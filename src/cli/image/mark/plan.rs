//! Decides the path of every copy, before any node is asked.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::record::Title;
use stegcluster_api::record::in_message;
use stegcluster_delivery::file_name::delivered_name;
use stegcluster_delivery::recipients::ListedRecipient;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_watermark::CopyOptions;

use super::titles::default_titles;
use crate::files::{self, EscapedPath as _, is_stdio};
use crate::image::batch::{BatchImage, Job};
use crate::output;

/// Where the copies go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Side by side, with the recipient in each name.
    Flat,
    /// Into a directory for each recipient.
    ByRecipient,
    /// The only copy goes to standard output.
    Stdout,
}

/// What all images of one run have in common.
pub struct Delivery<'a> {
    pub recipients: &'a [ListedRecipient],
    pub layout: Layout,
    /// The directory for all copies. Without one, they stay with their images.
    pub out: Option<&'a Path>,
    pub options: CopyOptions,
}

/// The copies of one image.
pub struct ImagePlan {
    /// The directory with the manifest and the recipients' directories.
    pub root: PathBuf,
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
    /// The media type that the extension of `path` promises.
    pub media_type: &'static str,
    /// True if that file is also one of the images to mark.
    pub is_input: bool,
}

/// Returns a job for each image. That of an unreadable image has the error instead of a plan.
///
/// # Errors
/// Two copies would get the same path.
pub fn plan(images: Vec<BatchImage>, delivery: &Delivery) -> Result<Vec<Job<Result<ImagePlan>>>> {
    let mut roots = HashMap::new();
    let mut jobs = Vec::new();
    let titles = default_titles(&images);
    let titled = images.into_iter().zip(titles);
    for (image, title) in output::with_progress("reading the images", titled) {
        // One directory has one manifest, however the arguments spell it.
        let root = delivery.out.unwrap_or(input_root(&image));
        let root = roots.entry(resolved(root)).or_insert_with(|| root.to_owned());
        jobs.push(Job { input: plan_image(&image, title, root, delivery), path: image.path });
    }
    check_collisions(&jobs, delivery.recipients)?;
    find_targets_among_inputs(&mut jobs);
    Ok(jobs)
}

/// Returns the directory argument in which the image was found, or else the image's own directory.
fn input_root(image: &BatchImage) -> &Path {
    image.root.as_deref().or(image.path.parent()).unwrap_or(Path::new(""))
}

/// Returns the same path for each spelling of one that exists.
pub fn resolved(path: &Path) -> PathBuf {
    Path::new(".").join(path).canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn plan_image(
    image: &BatchImage,
    title: Option<Title>,
    root: &Path,
    delivery: &Delivery,
) -> Result<ImagePlan> {
    let path = &image.path;
    // Open the image even if --format decides the extension. A file that cannot be marked, such as
    // photo.psd, must not collide with photo.jpg and so stop the whole run.
    let bytes = files::read_image(path, FILES_BYTES_MAX)?;
    let media_type = delivery.options.media_type(&mut ImageFile::open(&bytes)?);
    let name = if is_stdio(path) { "image".into() } else { files::base_name(path) };
    let relative = path.strip_prefix(input_root(image)).unwrap_or(path);
    let subdirectory = relative.parent().unwrap_or(Path::new(""));
    let target = |to: &ListedRecipient| {
        let path = match delivery.layout {
            Layout::Flat => root.join(subdirectory).join(to.safe_name.copy_name(&name, media_type)),
            Layout::ByRecipient => root
                .join(&to.safe_name.directory)
                .join(subdirectory)
                .join(delivered_name(&name, media_type)),
            Layout::Stdout => files::STDIO.into(),
        };
        CopyPath { path, media_type, is_input: false }
    };
    let is_piped = is_stdio(path) || !path.is_file();
    Ok(ImagePlan {
        root: root.to_owned(),
        title,
        may_be_copy: image.root.is_some(),
        targets: delivery.recipients.iter().map(target).collect(),
        content: if is_piped { ImageContent::Piped(bytes) } else { ImageContent::OnDisk },
    })
}

/// Fails if two copies would get the same path. Ignores case, as the disks of macOS and Windows do.
fn check_collisions(jobs: &[Job<Result<ImagePlan>>], recipients: &[ListedRecipient]) -> Result<()> {
    let mut owners = HashMap::new();
    for job in jobs {
        let Ok(plan) = &job.input else { continue };
        for (CopyPath { path, .. }, to) in plan.targets.iter().zip(recipients) {
            let key = resolved(files::parent_dir(path)).join(&*files::base_name(path));
            let key = key.to_string_lossy().to_lowercase();
            let Some((other_image, other)) = owners.insert(key, (&job.path, &to.name)) else {
                continue;
            };
            let path = path.escaped();
            if *other != to.name {
                bail!(
                    "the copies for {} and for {} would both be {path}; change one of the names",
                    in_message(other),
                    in_message(&to.name)
                );
            }
            bail!(
                "the copies of {} and of {} would both be {path}; rename one of the images",
                other_image.escaped(),
                job.path.escaped()
            );
        }
    }
    Ok(())
}

/// Notes where a copy's path is that of an image. Only the ledger knows whether that file is the
/// copy from an earlier run, or an original that must not be overwritten.
fn find_targets_among_inputs(jobs: &mut [Job<Result<ImagePlan>>]) {
    let inputs: HashSet<PathBuf> = jobs.iter().map(|job| resolved(&job.path)).collect();
    let mut overlap = HashSet::new();
    let plans = jobs.iter_mut().filter_map(|job| job.input.as_mut().ok());
    for target in plans.flat_map(|plan| &mut plan.targets) {
        let path = resolved(&target.path);
        if !is_stdio(&target.path) && inputs.contains(&path) {
            target.is_input = true;
            overlap.insert(path);
        }
    }
    for job in jobs {
        if let Ok(plan) = &mut job.input {
            plan.may_be_copy |= overlap.contains(&resolved(&job.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_delivery::recipients::RecipientList;
    use stegcluster_fixtures::images::PHOTO;

    use super::*;

    const JPEG: &[u8] = include_bytes!("../../../../fuzz/seeds/decode/rgb.jpg");

    /// Plans flat copies of `files`, which become a JPEG if their name has no `png`.
    fn plan_flat(dir: &Path, files: &[&str], list: &str) -> Result<Vec<ImagePlan>> {
        let write = |name: &&str| {
            let path = dir.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, if name.contains("png") { PHOTO } else { JPEG }).unwrap();
            BatchImage { path, root: None }
        };
        let delivery = Delivery {
            recipients: &RecipientList::parse(list, &[]).unwrap().recipients,
            layout: Layout::Flat,
            out: None,
            options: CopyOptions::default(),
        };
        plan(files.iter().map(write).collect(), &delivery)?.into_iter().map(|it| it.input).collect()
    }

    #[test]
    fn name_is_safe_and_its_extension_follows_from_the_content() {
        let dir = tempfile::tempdir().unwrap();
        for (image, recipient, expected) in [
            ("photo.JPG", "press", "photo.press.JPG"),
            ("photo.heic", "Die Zeit", "photo.Die_Zeit.jpg"),
            ("png.tif", "Müller", "png.Müller.png"),
            ("photo", "../../etc", "photo..._.._etc.jpg"),
            ("photo", "..\\..\\etc", "photo..._.._etc.jpg"),
        ] {
            let plans = plan_flat(dir.path(), &[image], recipient).unwrap();
            assert_eq!(plans[0].targets[0].path, dir.path().join(expected));
        }
    }

    #[test]
    fn copies_with_the_same_path_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for (files, list, advice) in [
            (&["a.jpg", "a.heic"][..], "ida", "rename one of the images"),
            (&["a.jpg", "A.JPG"], "ida", "rename one of the images"),
            (&["a.jpg", "sub/../a.heic"], "ida", "rename one of the images"),
            (&["a.jpg"], "O Brien\nO'Brien", "change one of the names"),
        ] {
            let error = plan_flat(dir.path(), files, list).err().unwrap().to_string();
            assert!(error.ends_with(advice), "{error}");
        }
        assert!(plan_flat(dir.path(), &["a.jpg", "a.png", "sub/a.jpg"], "ida").is_ok());
    }

    #[test]
    fn image_at_the_path_of_a_copy_is_noted_on_both_sides() {
        let dir = tempfile::tempdir().unwrap();
        let plans = plan_flat(dir.path(), &["a.jpg", "a.ida.jpg"], "ida").unwrap();
        let notes: Vec<_> =
            plans.iter().map(|it| (it.targets[0].is_input, it.may_be_copy)).collect();
        assert_eq!(notes, [(true, false), (false, true)]);
    }
}
