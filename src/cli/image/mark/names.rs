//! Keeps the copies of one run from overwriting each other. Begin with [`NameAllocator`].
//! [`NameClaims`] gives the same names if several images are marked at once.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use parking_lot::{Condvar, Mutex};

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

    /// Assigns `path`, which [`Self::first_unused`] has returned. Returns false if it was assigned
    /// meanwhile.
    pub fn reserve(&mut self, path: &Path) -> bool {
        self.used.insert(path.to_string_lossy().to_lowercase())
    }
}

/// The names that the images in progress may take. Images that could compete for a name take turns.
#[derive(Default)]
pub struct NameClaims {
    /// Lowercased paths without their extensions.
    stems: Mutex<HashSet<String>>,
    released: Condvar,
}

/// Keeps later namesakes waiting until it is dropped.
pub struct Claim<'a> {
    claims: &'a NameClaims,
    stems: HashSet<String>,
}

impl NameClaims {
    /// Waits until no other claim competes for one of the `wanted` paths, with any extension or number.
    pub fn claim(&self, wanted: impl Iterator<Item = PathBuf>) -> Claim<'_> {
        let stems =
            wanted.map(|path| path.with_extension("").to_string_lossy().to_lowercase()).collect();
        let mut claimed = self.stems.lock();
        self.released.wait_while(&mut claimed, |claimed| {
            may_take(claimed, &stems) || may_take(&stems, claimed)
        });
        claimed.extend(stems.iter().cloned());
        Claim { claims: self, stems }
    }
}

/// Returns true if a copy that wants one of `stems` may get one of `others`.
fn may_take(stems: &HashSet<String>, others: &HashSet<String>) -> bool {
    others.iter().any(|other| match other.rsplit_once('-') {
        Some((stem, number)) if number.parse::<u32>().is_ok() && stems.contains(stem) => true,
        _ => stems.contains(other),
    })
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claims.stems.lock().retain(|stem| !self.stems.contains(stem));
        self.claims.released.notify_all();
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

    #[test]
    fn only_a_namesake_or_its_numbered_form_competes() {
        let may_take =
            |stem: &str, other: &str| may_take(&[stem.into()].into(), &[other.into()].into());
        assert!(may_take("ida/a", "ida/a") && may_take("ida/a", "ida/a-2"));
        assert!(
            !may_take("ida/a-1", "ida/a-2")
                && !may_take("ida/a", "ida/a-b")
                && !may_take("ida/a", "tom/a")
        );
    }
}
