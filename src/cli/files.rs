//! Reads and writes the files that the command line names. Patterns are expanded, `-` means
//! standard input or output, and existing files are overwritten only with `--force`.

use std::borrow::Cow;
use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tempfile::NamedTempFile;
use zeroize::Zeroizing;

/// The file name that stands for standard input or output.
pub const STD: &str = "-";

pub fn is_std(path: &Path) -> bool {
    path == Path::new(STD)
}

/// Returns the file's name without its folder, or `stdin` for standard input.
pub fn name_of(file: &Path) -> Cow<'_, str> {
    let name = file.file_name().filter(|_| !is_std(file));
    name.map_or("stdin".into(), |name| name.to_string_lossy())
}

/// File extensions of pictures. Commands ignore other files in a folder of pictures.
const PICTURES: [&str; 5] = ["bmp", "jpeg", "jpg", "png", "webp"];

/// Returns true if the file's extension is that of a picture.
pub fn is_picture(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    PICTURES.contains(&extension.as_str())
}

/// Returns the files that the arguments name. The name of an existing file is never treated as a
/// pattern. A pattern with `*`, `?` or `[...]` is replaced by its matches, in order. This helps if
/// the shell does not expand patterns, or if there are more files than a command line can hold.
///
/// # Errors
/// A pattern is invalid or matches nothing.
pub fn expand(named: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for name in named {
        let text = name.to_string_lossy();
        if is_std(name) || name.exists() || !text.contains(['*', '?', '[']) {
            files.push(name.clone());
            continue;
        }
        let matches = glob::glob(&text).with_context(|| format!("invalid pattern {text}"))?;
        let before = files.len();
        for found in matches {
            let found = found.with_context(|| format!("cannot search for {text}"))?;
            if found.is_file() {
                files.push(found);
            }
        }
        anyhow::ensure!(files.len() > before, "no file matches {text}");
    }
    Ok(files)
}

/// Returns the files in `directory` that are `wanted`, sorted by name. Does not follow links to
/// directories, because they could form a cycle.
///
/// # Errors
/// A directory cannot be read. The error names it.
pub fn list(
    directory: &Path,
    recursive: bool,
    wanted: fn(&Path) -> bool,
) -> anyhow::Result<Vec<PathBuf>> {
    let unreadable = |cause| Unreadable { path: directory.to_owned(), cause };
    let mut files = Vec::new();
    for entry in directory.read_dir().map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if recursive && path.is_dir() && !path.is_symlink() {
            files.extend(list(&path, recursive, wanted)?);
        } else if !path.is_dir() && wanted(&path) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// A file that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {cause}", path.display())]
pub struct Unreadable {
    path: PathBuf,
    cause: io::Error,
}

/// Reads a whole file, or all of standard input.
///
/// # Errors
/// The file cannot be read. The error names it.
pub fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    if is_std(path) {
        let mut bytes = Vec::new();
        io::stdin().lock().read_to_end(&mut bytes).context("cannot read standard input")?;
        return Ok(bytes);
    }
    Ok(fs::read(path).map_err(|cause| Unreadable { path: path.to_owned(), cause })?)
}

/// Reads the first line of a file that holds a passphrase or a token. No flag takes these secrets
/// themselves, because every user can see flags in the process list.
///
/// # Errors
/// The file cannot be read. The error names it.
pub fn first_line(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let text = fs::read_to_string(path).map(Zeroizing::new);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Zeroizing::new(text.lines().next().unwrap_or_default().to_owned()))
}

/// Returns the path for the result of each of `files`. If `out` is a folder, each result goes
/// there, under the name that `rename` makes from the file's name. Otherwise there may be only one
/// file, and its result goes to `out`.
///
/// # Errors
/// There are several files but `out` is not a folder, or two results would have the same name.
pub fn targets(
    files: &[PathBuf],
    out: &Path,
    rename: impl Fn(&str) -> String,
) -> anyhow::Result<Vec<PathBuf>> {
    if !out.is_dir() {
        anyhow::ensure!(
            files.len() == 1,
            "{} files need a folder for the results, and {} is not a folder",
            files.len(),
            out.display()
        );
        return Ok(vec![out.to_owned()]);
    }
    let mut targets: Vec<PathBuf> = Vec::new();
    for file in files {
        let target = out.join(rename(&name_of(file)));
        anyhow::ensure!(!targets.contains(&target), "two files would go to {}", target.display());
        targets.push(target);
    }
    Ok(targets)
}

/// Checks that a result will not overwrite a file. Call this before the work begins.
///
/// # Errors
/// The file exists, and `force` is not set.
pub fn check_free(path: &Path, force: bool) -> anyhow::Result<()> {
    let taken = !force && !is_std(path) && path.symlink_metadata().is_ok();
    anyhow::ensure!(!taken, "{} exists already; --force overwrites it", path.display());
    Ok(())
}

/// Writes a result to `path`, or to standard output if `path` is `-`. Writes to a temporary file
/// first and then renames it, so that `path` never holds half a result.
///
/// # Errors
/// The file cannot be written, or it exists and `force` is not set.
pub fn write(path: &Path, bytes: &[u8], force: bool) -> anyhow::Result<()> {
    let named = || format!("cannot write {}", path.display());
    if is_std(path) {
        let mut stdout = io::stdout().lock();
        return stdout.write_all(bytes).and_then(|()| stdout.flush()).with_context(named);
    }
    check_free(path, force)?;
    let is_special = path.metadata().is_ok_and(|metadata| !metadata.is_file());
    if is_special {
        // Write into a device such as /dev/null, or into a pipe, instead of replacing it.
        return fs::write(path, bytes).with_context(named);
    }
    // Use the same permissions as a shell's redirection.
    let mut temporary = temporary_beside(path, 0o666).with_context(named)?;
    temporary.write_all(bytes).with_context(named)?;
    keep(temporary, path, force).with_context(named)
}

/// Creates a temporary file in the folder of `path`. The umask applies to `mode`.
pub fn temporary_beside(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let mut builder = tempfile::Builder::new();
    builder.prefix(".stegcluster-").permissions(fs::Permissions::from_mode(mode));
    builder.tempfile_in(folder.unwrap_or(Path::new(".")))
}

/// Gives a temporary file its name. Fails if `path` exists and `force` is not set: another process
/// may have created it meanwhile.
pub fn keep(temporary: NamedTempFile, path: &Path, force: bool) -> io::Result<()> {
    let kept = if force { temporary.persist(path) } else { temporary.persist_noclobber(path) };
    kept.map(drop).map_err(|error| error.error)
}

/// Opens a file to write it piece by piece.
///
/// # Errors
/// The file cannot be written, or it exists and `force` is not set.
pub fn create(path: &Path, force: bool) -> anyhow::Result<fs::File> {
    check_free(path, force)?;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).create_new(!force);
    options.open(path).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_overwritten_unasked() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.png");
        write(&file, b"first", false).unwrap();
        let error = write(&file, b"second", false).unwrap_err().to_string();
        assert!(error.ends_with("a.png exists already; --force overwrites it"), "{error}");
        assert_eq!(fs::read(&file).unwrap(), b"first");
        write(&file, b"second", true).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"second");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "nothing is left beside it");
        write(Path::new("/dev/null"), b"gone", true).unwrap();
    }

    #[test]
    fn patterns_are_looked_up_and_names_taken_as_they_are() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in ["b.png", "a.png", "c.jpg", "odd[1].png"] {
            fs::write(path(name), b"").unwrap();
        }
        let named = [path("?.png"), path("odd[1].png"), PathBuf::from("-")];
        let expanded = expand(&named).unwrap();
        assert_eq!(
            expanded,
            [path("a.png"), path("b.png"), path("odd[1].png"), PathBuf::from("-")]
        );
        let error = expand(&[path("*.gif")]).unwrap_err().to_string();
        assert!(error.starts_with("no file matches"), "{error}");
        assert_eq!(expand(&[path("absent.png")]).unwrap(), [path("absent.png")]);
    }
}
