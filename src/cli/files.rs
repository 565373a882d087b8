//! Interprets the paths on a command line, and reads them. `-` means standard input or output.
//! `destination` writes files.

use std::borrow::Cow;
use std::fs;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use stegcluster_api::limits::TOKENS_FILE_BYTES_MAX;
pub use stegcluster_api::record::EscapedPath;
use stegcluster_delivery::selection;
use stegcluster_imaging::format::{SNIFF_BYTES, sniff};
pub use stegcluster_platform::draft::parent_dir;
use stegcluster_platform::text_file;
use zeroize::Zeroizing;

/// The file name that stands for standard input or output.
pub const STDIO: &str = "-";

/// Returns true if `path` is `-`.
pub fn is_stdio(path: &Path) -> bool {
    path == Path::new(STDIO)
}

/// Returns true if reading `path` consumes standard input.
pub fn is_stdin(path: &Path) -> bool {
    [STDIO, "/dev/stdin", "/dev/fd/0"].iter().any(|name| path == Path::new(name))
}

/// Checks that at most one file is standard input. Each of `inputs` has a description, and files.
///
/// # Errors
/// Two files are standard input. The second one would be empty.
pub fn check_stdin(inputs: &[(&str, &[PathBuf])]) -> Result<()> {
    let mut readers = inputs.iter().flat_map(|(description, files)| {
        files.iter().filter(|file| is_stdin(file)).map(move |_| description)
    });
    if let (Some(first), Some(second)) = (readers.next(), readers.next()) {
        anyhow::bail!("{first} and {second} cannot both come from standard input; name a file");
    }
    Ok(())
}

/// Returns the file's name without its directory, or `stdin` for standard input.
pub fn base_name(file: &Path) -> Cow<'_, str> {
    if is_stdio(file) {
        "stdin".into()
    } else {
        file.file_name().unwrap_or_default().to_string_lossy()
    }
}

/// Returns the extension in lower case, or an empty string.
pub fn extension(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().to_lowercase()
}

/// Like [`selection::is_image`]. So that they are reported, unreadable files count too.
pub fn is_image(path: &Path) -> bool {
    // Reading a pipe or a device could block.
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return false;
    }
    head(path).map_or(true, |start| selection::is_image(path, &start))
}

/// Returns enough of the start of a regular file to recognise its format.
pub fn head(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut start = Vec::new();
    fs::File::open(path)?.take(SNIFF_BYTES as u64).read_to_end(&mut start)?;
    Ok(start)
}

/// Parses a path on the command line. Expands a `~` that no shell has expanded, as in `--out=~/a`.
pub fn parse_path(path: PathBuf) -> PathBuf {
    stegcluster_config::user_dirs::expand_tilde(&path, Path::new(""))
}

/// Returns the entries of `dir`, sorted by name.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let paths = dir.read_dir().and_then(|entries| entries.map(|it| Ok(it?.path())).collect());
    let mut paths: Vec<PathBuf> =
        paths.map_err(|cause| ReadError::Io { path: dir.to_owned(), cause })?;
    paths.sort();
    Ok(paths)
}

/// Names the input that could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("cannot read {}: {cause}", path.escaped())]
    Io { path: PathBuf, cause: io::Error },
    /// The context of an error about the input's size or format.
    #[error("{}", path.escaped())]
    Unusable { path: PathBuf },
}

/// Opens a file or standard input for reading.
pub fn open(path: &Path) -> Result<Box<dyn Read>, ReadError> {
    if is_stdio(path) {
        return Ok(Box::new(io::stdin()));
    }
    let file =
        fs::File::open(path).map_err(|cause| ReadError::Io { path: path.to_owned(), cause })?;
    Ok(Box::new(file))
}

/// An input that exceeds a limit. Its `bytes` are unknown if it is a stream.
#[derive(Debug, thiserror::Error)]
#[error(
    "too large: {} bytes, and the limit is {bytes_max}; use a smaller file",
    bytes.map_or_else(|| format!("over {bytes_max}"), |bytes| bytes.to_string())
)]
pub struct TooLarge {
    bytes: Option<u64>,
    bytes_max: u64,
}

/// Checks the size of an input.
pub fn check_size(bytes: u64, bytes_max: u64) -> Result<(), TooLarge> {
    if bytes > bytes_max { Err(TooLarge { bytes: Some(bytes), bytes_max }) } else { Ok(()) }
}

/// Reads a whole file, or all of standard input.
///
/// # Errors
/// [`ReadError`]. Its cause is [`TooLarge`] if the input has more than `bytes_max` bytes.
pub fn read(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    read_checked(path, bytes_max, |_| Ok(()))
}

/// Like [`read`], but first checks that the file begins like an image that we can decode.
pub fn read_image(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    read_checked(path, bytes_max, |head| Ok(sniff(head).map(drop)?))
}

fn read_checked(path: &Path, bytes_max: u64, check: fn(&[u8]) -> Result<()>) -> Result<Vec<u8>> {
    let failed = |cause| ReadError::Io { path: path.to_owned(), cause };
    let unusable = || ReadError::Unusable { path: path.to_owned() };
    let known_bytes = if is_stdio(path) { 0 } else { path.metadata().map_err(failed)?.len() };
    let mut source = open(path)?.take(bytes_max.saturating_add(1));
    let mut content = Vec::new();
    source.by_ref().take(SNIFF_BYTES as u64).read_to_end(&mut content).map_err(failed)?;
    check(&content).with_context(unusable)?;
    check_size(known_bytes, bytes_max).with_context(unusable)?;
    // After its end, a terminal would wait for more.
    if content.len() == SNIFF_BYTES {
        content.reserve_exact(known_bytes as usize);
        source.read_to_end(&mut content).map_err(failed)?;
    }
    if content.len() as u64 > bytes_max {
        return Err(TooLarge { bytes: None, bytes_max }).with_context(unusable);
    }
    Ok(content)
}

/// Reads a text file, or all of standard input. See [`text_file::read`].
pub fn read_text(path: &Path, bytes_max: u64) -> Result<Zeroizing<String>, ReadError> {
    let text = if is_stdio(path) {
        text_file::read(io::stdin(), bytes_max)
    } else {
        text_file::read_path(path, bytes_max)
    };
    text.map_err(|cause| ReadError::Io { path: path.to_owned(), cause })
}

/// Reads a token from the first line of a file. Secrets are never passed as flags, which are
/// visible in the process list.
pub fn first_line(path: &Path) -> Result<Zeroizing<String>> {
    let text = read_text(path, TOKENS_FILE_BYTES_MAX)?;
    Ok(Zeroizing::new(text.trim_start().lines().next().unwrap_or_default().to_owned()))
}

/// Returns true if `out` names a directory for the results of `inputs` files. It need not exist.
pub fn is_out_dir(out: &Path, inputs: usize) -> bool {
    let can_be_dir = !is_stdio(out) && !out.exists() && !selection::has_image_extension(out);
    out.is_dir() || out.as_os_str().as_bytes().ends_with(b"/") || inputs > 1 && can_be_dir
}

/// Creates a directory and its parents, which only their owner may enter.
pub fn create_dir(dir: &Path) -> Result<()> {
    stegcluster_platform::draft::create_dir(dir)
        .with_context(|| format!("cannot create the directory {}", dir.escaped()))
}

/// Creates a temporary file without a name, for data from or for a pipe. In a container with a
/// read-only root, only the working directory or shared memory may be writable.
pub fn pipe_buffer() -> io::Result<fs::File> {
    tempfile::tempfile().or_else(|error| {
        let elsewhere = tempfile::tempfile_in(".").or_else(|_| tempfile::tempfile_in("/dev/shm"));
        let advice = format!("no temporary file ({error}); set TMPDIR to a writable directory");
        elsewhere.map_err(|_| io::Error::new(error.kind(), advice))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_checked_before_it_is_read() {
        const TERABYTE: u64 = 1 << 40;
        let sparse = |head: &[u8]| {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(&file, head).unwrap();
            file.as_file().set_len(TERABYTE).unwrap();
            file.into_temp_path()
        };
        let video = sparse(b"\0\0\0\x18ftypmp42\0\0\0\0mp42isom");
        assert!(!is_image(&video));
        assert!(
            read_image(&video, TERABYTE).unwrap_err().root_cause().to_string().contains("video")
        );
        let panorama = sparse(b"\xff\xd8\xff");
        assert!(is_image(&panorama));
        let error = read_image(&panorama, 9000).unwrap_err().root_cause().to_string();
        assert!(error.contains("1099511627776 bytes, and the limit is 9000"), "{error}");
        let error = read(Path::new("/dev/zero"), 9000).unwrap_err().root_cause().to_string();
        assert!(error.contains("over 9000 bytes"), "{error}");
    }
}
