//! Decides which of a user's files belong into a delivery.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stegcluster_imaging::format;

/// Extensions that claim that a file is an image.
const IMAGE_EXTENSIONS: [&str; 21] = [
    "avif", "bmp", "dds", "gif", "heic", "heif", "jfif", "jp2", "jpe", "jpeg", "jpg", "jxl", "pcx",
    "pdf", "png", "psd", "svg", "tga", "tif", "tiff", "webp",
];
/// The extensions of the RAW files of common cameras.
const RAW_EXTENSIONS: [&str; 18] = [
    "3fr", "arw", "cr2", "cr3", "crw", "dng", "fff", "gpr", "iiq", "nef", "nrw", "orf", "pef",
    "raf", "raw", "rw2", "rwl", "srw",
];
/// The extensions of the photo that a camera writes beside a RAW file.
const DEVELOPED_EXTENSIONS: [&str; 5] = ["heic", "heif", "hif", "jpeg", "jpg"];
/// The trash, versions and thumbnails of operating systems, file servers, sync tools and photo
/// editors, in lower case.
const PROGRAM_NAMES: [&str; 23] = [
    "#recycle",
    "#snapshot",
    "$recycle.bin",
    "@__thumb",
    "@eadir",
    "@recently-snapshot",
    "@recycle",
    "__macosx",
    "_gsdata_",
    "captureone",
    "filehistory",
    "files_trashbin",
    "files_versions",
    "lost+found",
    "lost.dir",
    "network trash folder",
    "recycled",
    "recycler",
    "system volume information",
    "temporary items",
    "thmbnl",
    "thumbs.db",
    "trash",
];
/// How programs end the name of an earlier version, of an unfinished file, or of their previews.
const PROGRAM_ENDINGS: [&str; 9] =
    ["~", ".bak", ".crdownload", ".lrdata", ".orig", ".part", ".photoslibrary", ".thm", ".tmp"];

/// An image that the user has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenImage {
    /// As the user has spelled it. It is `-` for standard input.
    pub path: PathBuf,
    /// The chosen directory in which the image was found. `None` if the user has named the file.
    pub root: Option<PathBuf>,
}

impl ChosenImage {
    /// Returns the chosen directory, or else the image's own directory.
    pub fn directory(&self) -> &Path {
        self.root.as_deref().or(self.path.parent()).unwrap_or(Path::new(""))
    }

    pub(crate) fn is_piped(&self) -> bool {
        self.path == Path::new("-")
    }
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    let extension = path.extension().unwrap_or_default();
    extensions.iter().any(|known| extension.eq_ignore_ascii_case(known))
}

/// Returns true if `path` has the extension of an image format.
pub fn has_image_extension(path: &Path) -> bool {
    has_extension(path, &IMAGE_EXTENSIONS)
}

/// Returns true if `path` has the extension of a camera's RAW file.
pub fn is_raw(path: &Path) -> bool {
    has_extension(path, &RAW_EXTENSIONS)
}

/// Returns true if the file that begins with `head` is an image, even one that we cannot decode.
/// A corrupt one with the extension of an image counts too, so that it is reported.
pub fn is_image(path: &Path, head: &[u8]) -> bool {
    // macOS stores the attributes of `a.jpg` in `._a.jpg` (AppleDouble; RFC 1740).
    format::is_image(head) || has_image_extension(path) && !head.starts_with(b"\0\x05\x16\x07")
}

/// Returns true if the owner of the chosen directory `root` does not see `path` in it: a part of
/// that path is hidden, or belongs to another program.
pub fn is_unseen(root: &Path, path: &Path) -> bool {
    path.strip_prefix(root).unwrap_or(path).iter().any(|name| {
        let name = name.to_string_lossy().to_lowercase();
        name.starts_with(['.', '~'])
            || name.contains(".sync-conflict-")
            || PROGRAM_NAMES.contains(&name.as_str())
            || PROGRAM_ENDINGS.iter().any(|ending| name.ends_with(ending))
            // ExifTool keeps the earlier version of `a.jpg` as `a.jpg_original`.
            || name.strip_suffix("_original").is_some_and(|it| has_image_extension(it.as_ref()))
    })
}

/// Returns the RAW files among `paths` whose JPEG or HEIF is there too. Cameras write both for one
/// photo.
pub fn raw_twins<'a>(paths: impl Iterator<Item = &'a Path> + Clone) -> BTreeSet<PathBuf> {
    let photos = paths.clone().filter(|path| has_extension(path, &DEVELOPED_EXTENSIONS));
    let developed: BTreeSet<PathBuf> = photos.map(|path| path.with_extension("")).collect();
    let twins = paths.filter(|path| is_raw(path) && developed.contains(&path.with_extension("")));
    twins.map(Path::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_below_the_chosen_directory_can_be_unseen() {
        let root = Path::new(".hidden/Trash");
        let unseen = ".trashed-1-a.jpg .stversions/a.jpg @eaDir/a.jpg/THUMB.jpg a/$RECYCLE.BIN/a.jpg \
                      a.jpg~ a.jpg_original Previews.lrdata/a.jpg";
        for path in unseen.split(' ') {
            assert!(is_unseen(root, &root.join(path)), "{path}");
        }
        for path in
            ["a.jpg", "trash can.jpg", "a_original.jpg", "day_original/a.jpg", "#1/@home.jpg"]
        {
            assert!(!is_unseen(root, &root.join(path)), "{path}");
        }
    }

    #[test]
    fn raw_file_is_a_twin_only_beside_its_photo() {
        let names = ["a/1.CR3", "a/1.JPG", "a/2.nef", "b/2.jpg", "a/3.dng", "a/3.heic", "a/1.png"];
        let twins = raw_twins(names.iter().map(Path::new));
        assert_eq!(twins, ["a/1.CR3", "a/3.dng"].map(PathBuf::from).into());
    }
}
