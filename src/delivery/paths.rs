//! Decides the path of every copy. Begin with [`copy_paths`].

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use stegcluster_api::record::{escape_invisible, in_message};
use unicode_normalization::UnicodeNormalization as _;

use crate::file_name::delivered_name;
use crate::recipients::ListedRecipient;
use crate::selection::ChosenImage;

/// Where the copies go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Side by side, with the recipient in each name.
    Flat,
    /// Into a directory for each recipient.
    ByRecipient,
}

/// An image that can be marked.
#[derive(Debug, Clone)]
pub struct Original {
    /// Where it comes from.
    pub image: ChosenImage,
    /// The directory with the manifest and the recipients' directories.
    pub destination: PathBuf,
    /// That of its copies.
    pub media_type: String,
    /// Replaces its file name if it is somebody's copy. See [`crate::file_name::without_recipient`].
    pub new_name: Option<String>,
}

/// Two copies would get the same path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Collision {
    #[error(
        "the copies for {first} and for {second} would both be {path}; change one of the names"
    )]
    Recipients { first: String, second: String, path: String },
    #[error("the copies of {first} and of {second} would both be {path}; rename one of the images")]
    Images { first: String, second: String, path: String },
}

/// Returns the path of each original's copy for each recipient. Chosen directories are merged,
/// unless two copies would then collide. `resolve` returns one spelling for each directory.
///
/// # Errors
/// Two copies would get the same path. Case is ignored, as on the disks of macOS and Windows.
pub fn copy_paths(
    originals: &[&Original],
    recipients: &[ListedRecipient],
    layout: Layout,
    resolve: impl Fn(&Path) -> PathBuf,
) -> Result<Vec<Vec<PathBuf>>, Collision> {
    let plan = |keeps_root_names: bool| {
        let paths = originals.iter().map(|original| {
            let root = original.image.root.as_deref().filter(|_| keeps_root_names).map(&resolve);
            let root_name = root.as_deref().and_then(Path::file_name).unwrap_or_default();
            original.copy_paths(root_name.as_ref(), recipients, layout)
        });
        let paths: Vec<Vec<PathBuf>> = paths.collect();
        check_collisions(originals, recipients, &paths, &resolve).map(|()| paths)
    };
    let has_only_directories = originals.iter().all(|original| original.image.root.is_some());
    match plan(false) {
        Err(collision) if has_only_directories => plan(true).map_err(|_| collision),
        result => result,
    }
}

impl Original {
    fn copy_paths(
        &self,
        root_name: &Path,
        recipients: &[ListedRecipient],
        layout: Layout,
    ) -> Vec<PathBuf> {
        let path = &self.image.path;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let name = match &self.new_name {
            _ if self.image.is_piped() => "image".to_owned(),
            Some(new_name) => new_name.clone(),
            None => name.into_owned(),
        };
        let relative = path.strip_prefix(self.image.directory()).unwrap_or(path);
        let subdirectory = root_name.join(relative.parent().unwrap_or(Path::new("")));
        let below_destination = |to: &ListedRecipient| match layout {
            Layout::Flat => subdirectory.join(to.safe_name.copy_name(&name, &self.media_type)),
            Layout::ByRecipient => Path::new(&to.safe_name.directory)
                .join(&subdirectory)
                .join(delivered_name(&name, &self.media_type)),
        };
        recipients.iter().map(|to| self.destination.join(below_destination(to))).collect()
    }
}

fn check_collisions(
    originals: &[&Original],
    recipients: &[ListedRecipient],
    paths: &[Vec<PathBuf>],
    resolve: impl Fn(&Path) -> PathBuf,
) -> Result<(), Collision> {
    let shown = |path: &Path| in_message(&escape_invisible(&path.to_string_lossy()));
    let mut owners = HashMap::new();
    for (Original { image, .. }, paths) in originals.iter().copied().zip(paths) {
        for (path, to) in paths.iter().zip(recipients) {
            let directory = resolve(path.parent().unwrap_or(Path::new("")));
            let key = directory.join(path.file_name().unwrap_or_default());
            let key: String = key.to_string_lossy().to_lowercase().nfc().collect();
            let Some((other_image, other)) = owners.insert(key, (&image.path, &to.name)) else {
                continue;
            };
            let path = shown(path);
            return Err(if *other == to.name {
                Collision::Images { first: shown(other_image), second: shown(&image.path), path }
            } else {
                let [first, second] = [other, &to.name].map(|name| in_message(name));
                Collision::Recipients { first, second, path }
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;
    use stegcluster_types::Digest;

    use super::*;
    use crate::file_name::without_recipient;
    use crate::recipients::RecipientList;

    /// A path with a slash was found in the directory with which it begins.
    fn original(path: &str) -> Original {
        let root = path.split_once('/').map(|(root, _)| root.into());
        let media_type = if path.contains("png") { "image/png" } else { "image/jpeg" };
        Original {
            image: ChosenImage { path: path.into(), root },
            destination: PathBuf::new(),
            media_type: media_type.to_owned(),
            new_name: path.contains("Tom").then(|| {
                without_recipient(
                    path,
                    Digest::sha256(path.as_bytes()),
                    "Tom".parse().ok().as_ref(),
                )
            }),
        }
    }

    fn plan(files: &str, list: &str, layout: Layout) -> String {
        let originals = files.split(' ').map(original).collect_vec();
        let recipients = RecipientList::parse(list, &[]).unwrap().recipients;
        match copy_paths(&originals.iter().collect_vec(), &recipients, layout, Path::to_owned) {
            Ok(paths) => paths.concat().iter().map(|path| path.display()).join(" "),
            Err(collision) => collision.to_string(),
        }
    }

    #[test]
    fn name_is_safe_and_its_extension_follows_from_the_content() {
        for (image, recipient, expected) in [
            ("photo.JPG", "press", "photo.press.JPG"),
            ("photo.heic", "Die Zeit", "photo.Die_Zeit.jpg"),
            ("png.tif", "Müller", "png.Müller.png"),
            ("photo", "../../etc", "photo..._.._etc.jpg"),
            ("photo", "..\\..\\etc", "photo..._.._etc.jpg"),
        ] {
            assert_eq!(plan(image, recipient, Layout::Flat), expected);
        }
    }

    #[test]
    fn copies_with_the_same_path_are_refused() {
        for (files, list, advice) in [
            ("a.jpg a.heic", "ida", "rename one of the images"),
            ("a.jpg A.JPG", "ida", "rename one of the images"),
            ("kit/\u{e9}.jpg kit/e\u{301}.jpg", "ida", "rename one of the images"),
            ("a.jpg", "O Brien\nO'Brien", "change one of the names"),
        ] {
            let error = plan(files, list, Layout::Flat);
            assert!(error.ends_with(advice), "{error}");
        }
    }

    #[test]
    fn directories_keep_their_names_only_if_copies_would_collide() {
        let plan = |files| plan(files, "ida", Layout::ByRecipient);
        assert_eq!(plan("x/a.jpg y/z/a.jpg"), "ida/a.jpg ida/z/a.jpg");
        assert_eq!(plan("x/a.jpg y/a.jpg y/b.jpg"), "ida/x/a.jpg ida/y/a.jpg ida/y/b.jpg");
    }

    #[test]
    fn copy_of_a_copy_has_only_its_own_recipient_and_a_path_of_its_own() {
        for layout in [Layout::Flat, Layout::ByRecipient] {
            let paths = plan("a.jpg a.Tom.jpg a.Dr._Tom.Eva.jpg for-Tom.jpg", "Ida", layout);
            assert_eq!(paths.matches("a~").count(), 2, "{paths}");
            assert!(!paths.contains("Tom") && !paths.contains("Eva"), "{paths}");
        }
    }
}
