//! Chooses the default title of each image, so that the ledger tells the images of one run apart.

use std::path::{Component, Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::record::Title;

use crate::selection::ChosenImage;

/// The part of an image's path that may enter the ledger. The title has the last `shown` components.
struct TitlePath {
    file: PathBuf,
    components: Vec<String>,
    shown: usize,
}

impl TitlePath {
    fn new(ChosenImage { path, root }: &ChosenImage, working_dir: &Path) -> Self {
        let file = normalized(&working_dir.join(path));
        let root = root.as_ref().map(|root| normalized(&working_dir.join(root)));
        let depth_below = |dir: &Path| file.strip_prefix(dir).map_or(0, |it| it.iter().count());
        let shown = root.as_deref().map_or(1, depth_below).max(1);
        // The other directories may be private, as the home directory with its user's name is.
        let has_named_root = root.is_some_and(|root| !working_dir.starts_with(root));
        let allowed = depth_below(working_dir).max(shown + usize::from(has_named_root));
        let names = file.components().filter(|it| matches!(it, Component::Normal(_)));
        let names = names.map(|name| name.as_os_str().to_string_lossy().into_owned());
        let components = names.tail(allowed).collect_vec();
        Self { shown: shown.min(components.len()), components, file }
    }

    fn text(&self) -> String {
        self.components[self.components.len() - self.shown..].join("/")
    }
}

/// Resolves each `..`. A symbolic link keeps the name by which the user knows it.
fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = normal.pop(),
            other => normal.push(other),
        }
    }
    normal
}

/// Returns a title for each image: its path below the directory argument, or else its file name.
/// Images that would share a title get further directories, and then a number.
pub fn default_titles(working_dir: &Path, images: &[ChosenImage]) -> Vec<Option<Title>> {
    let mut paths = images.iter().map(|image| TitlePath::new(image, working_dir)).collect_vec();
    let files_by_text = loop {
        // One file that was named twice needs no longer title.
        let files = paths.iter().map(|path| (path.text(), path.file.clone()));
        let files_by_text = files.unique().into_group_map();
        let can_grow = |path: &&mut TitlePath| {
            files_by_text[&path.text()].len() > 1 && path.shown < path.components.len()
        };
        let growing = paths.iter_mut().filter(can_grow).collect_vec();
        if growing.is_empty() {
            break files_by_text;
        }
        for path in growing {
            path.shown += 1;
        }
    };
    let title = |(image, path): (&ChosenImage, TitlePath)| {
        let text = path.text();
        match files_by_text[&text].iter().position(|file| *file == path.file)? {
            _ if image.is_piped() => None,
            0 => Title::from_path(&text),
            earlier => Title::from_path(&format!("{text} ({})", earlier + 1)),
        }
    };
    images.iter().zip(paths).map(title).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes each image's path, directory argument and title.
    fn assert_titles(working_dir: &str, cases: &[(&str, Option<&str>, Option<&str>)]) {
        let (images, expected): (Vec<_>, Vec<_>) = cases
            .iter()
            .map(|&(path, root, title)| {
                let image = ChosenImage { path: path.into(), root: root.map(Into::into) };
                (image, title.map(|it| it.parse::<Title>().unwrap()))
            })
            .unzip();
        assert_eq!(default_titles(Path::new(working_dir), &images), expected);
    }

    #[test]
    fn title_has_only_the_directories_that_tell_its_image_apart() {
        let cases = [
            ("/home/ida/kit/a.jpg", Some("/home/ida/kit"), Some("a.jpg")),
            ("/home/ida/kit/church/b.jpg", Some("/home/ida/kit"), Some("church/b.jpg")),
            ("/home/ida/c.jpg", None, Some("c.jpg")),
            ("/home/ida/./c.jpg", None, Some("c.jpg")),
            ("kit/../c.jpg", None, Some("c.jpg")),
            ("/home/ida/day1/raw/1.jpg", None, Some("day1/raw/1.jpg")),
            ("/home/ida/day2/raw/1.jpg", Some("/home/ida/day2"), Some("day2/raw/1.jpg")),
            ("/home/ida/day3/raw/1.jpg", None, Some("day3/raw/1.jpg")),
            ("day1/2.jpg", None, Some("day1/2.jpg")),
            ("day2/2.jpg", None, Some("day2/2.jpg")),
            ("-", None, None),
        ];
        assert_titles("/home/ida", &cases);
    }

    #[test]
    fn title_has_no_directory_above_the_working_directory_or_its_argument() {
        let cases = [
            ("x.jpg", None, Some("x.jpg")),
            ("../x.jpg", None, Some("x.jpg (2)")),
            ("/home/bob/x.jpg", None, Some("x.jpg (3)")),
            ("./y.jpg", Some("."), Some("y.jpg")),
            ("/home/ida/y.jpg", Some("/home/ida"), Some("y.jpg (2)")),
            ("/media/ida/kit/z.jpg", Some("/media/ida/kit"), Some("kit/z.jpg")),
            ("/media/bob/kit/z.jpg", Some("/media/bob/kit"), Some("kit/z.jpg (2)")),
        ];
        assert_titles("/home/ida/work", &cases);
    }
}
