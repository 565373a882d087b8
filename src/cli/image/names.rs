//! Keeps the copies of one run from overwriting each other. Begin with [`NameAllocator`].

use std::collections::HashSet;
use std::path::{Path, PathBuf};

/// Assigns a unique file name to each copy.
#[derive(Default)]
pub struct NameAllocator {
    /// Assigned paths, lowercased because some file systems are case-insensitive.
    used: HashSet<String>,
}

impl NameAllocator {
    /// Returns `path`, with a number if it was already assigned.
    pub fn first_unused(&self, path: &Path) -> PathBuf {
        let stem = path.file_stem().unwrap_or_default().display();
        let extension = path.extension().unwrap_or_default().display();
        let numbered = |number: u32| match number {
            1 => path.to_owned(),
            _ => path.with_file_name(format!("{stem}-{number}.{extension}")),
        };
        let is_new = |path: &PathBuf| !self.used.contains(&path.to_string_lossy().to_lowercase());
        (1..).map(numbered).find(is_new).unwrap_or_default()
    }

    /// Assigns `path`, which [`Self::first_unused`] has returned.
    pub fn reserve(&mut self, path: &Path) {
        self.used.insert(path.to_string_lossy().to_lowercase());
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::codec::copy_name;

    use super::*;

    #[test]
    fn copy_names_are_safe_and_unique() {
        let mut names = NameAllocator::default();
        for (image, recipient, media_type, expected) in [
            ("photo.JPG", "press", "image/jpeg", "photo.press.JPG"),
            ("photo.JPG", "Press", "image/jpeg", "photo.Press-2.JPG"),
            ("photo.heic", "press", "image/jpeg", "photo.press-3.jpg"),
            ("photo.avif", "press", "image/webp", "photo.press.webp"),
            ("C:\\a\\photo.tif", "Die Zeit", "image/png", "photo.Die_Zeit.png"),
            ("photo", "../../etc", "image/jpeg", "photo..._.._etc.jpg"),
            ("photo", "..\\..\\etc", "image/jpeg", "photo..._.._etc-2.jpg"),
            ("photo.png", "Müller", "image/png", "photo.Müller.png"),
        ] {
            let name = copy_name(image, &recipient.parse().unwrap(), media_type);
            let path = names.first_unused(Path::new(&name));
            assert_eq!(path, Path::new(expected));
            names.reserve(&path);
        }
    }
}
