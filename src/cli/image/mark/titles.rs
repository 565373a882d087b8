//! Chooses the default title of each image, so that the ledger tells the images of one run apart.

use std::path::{Component, Path};

use itertools::Itertools as _;
use stegcluster_api::record::Title;

use crate::files::is_stdio;
use crate::image::batch::BatchImage;

/// The components of an image's absolute path. The title has the last `shown` of them.
struct TitlePath {
    components: Vec<String>,
    shown: usize,
}

impl TitlePath {
    fn new(BatchImage { path, root }: &BatchImage) -> Self {
        let below_root = root.as_ref().and_then(|root| path.strip_prefix(root).ok());
        let shown = below_root.map_or(1, |path| names(path).len());
        let components = names(&std::path::absolute(path).unwrap_or_else(|_| path.clone()));
        Self { shown: shown.min(components.len()), components }
    }

    fn text(&self) -> String {
        self.components[self.components.len() - self.shown..].join("/")
    }
}

fn names(path: &Path) -> Vec<String> {
    let names = path.components().filter(|it| matches!(it, Component::Normal(_)));
    names.map(|name| name.as_os_str().to_string_lossy().into_owned()).collect()
}

/// Returns a title for each image: its path below the directory argument, or else its file name.
/// Only images that would share a title get further directories, whose names may be private.
pub fn default_titles(images: &[BatchImage]) -> Vec<Option<Title>> {
    let mut paths = images.iter().map(TitlePath::new).collect_vec();
    loop {
        // One file that was named twice needs no longer title.
        let different = paths.iter().unique_by(|path| &path.components);
        let counts = different.map(TitlePath::text).counts();
        let is_shared = |path: &TitlePath| counts.get(&path.text()).is_some_and(|count| *count > 1);
        let can_grow =
            |path: &&mut TitlePath| is_shared(path) && path.shown < path.components.len();
        let growing = paths.iter_mut().filter(can_grow).collect_vec();
        if growing.is_empty() {
            break;
        }
        for path in growing {
            path.shown += 1;
        }
    }
    let title = |(image, path): (&BatchImage, TitlePath)| {
        if is_stdio(&image.path) { None } else { Title::from_path(&path.text()) }
    };
    images.iter().zip(paths).map(title).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn title_has_only_the_directories_that_tell_its_image_apart() {
        let (images, expected): (Vec<_>, Vec<_>) = [
            ("/home/ida/kit/a.jpg", Some("/home/ida/kit"), Some("a.jpg")),
            ("/home/ida/kit/church/b.jpg", Some("/home/ida/kit"), Some("church/b.jpg")),
            ("/home/ida/c.jpg", None, Some("c.jpg")),
            ("/home/ida/./c.jpg", None, Some("c.jpg")),
            ("/home/ida/day1/raw/1.jpg", None, Some("day1/raw/1.jpg")),
            ("/home/ida/day2/raw/1.jpg", Some("/home/ida/day2"), Some("day2/raw/1.jpg")),
            ("/home/ida/day3/raw/1.jpg", None, Some("day3/raw/1.jpg")),
            ("day1/2.jpg", None, Some("day1/2.jpg")),
            ("day2/2.jpg", None, Some("day2/2.jpg")),
            ("-", None, None),
        ]
        .into_iter()
        .map(|(path, root, title): (&str, Option<&str>, Option<&str>)| {
            let image = BatchImage { path: path.into(), root: root.map(Into::into) };
            (image, title.map(|it| it.parse::<Title>().unwrap()))
        })
        .unzip();
        assert_eq!(default_titles(&images), expected);
    }
}
