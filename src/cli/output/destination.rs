//! Writes the results of every command. Begin with [`Destination::open`] for a file, and with
//! [`write_stdout`] for text.
//!
//! A command opens each destination before it works, so it fails early, and later nobody asks a
//! path what it is. Text cannot fail a command halfway: [`take_lost_output`] reports its first
//! error at the end.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use rustix::fs::{FileType, fstat};
use stegcluster_platform::draft::{self, Draft, Existing, PRIVATE_MODE, SHARED_MODE, parent_dir};

use crate::files::{self, EscapedPath as _};

static STDOUT: Mutex<StandardOutput> = Mutex::new(StandardOutput {
    content: Content::Text,
    first_error: None,
    first_diverted_error: None,
});

/// A kind of output. Standard output carries the last kind in this list that the command has, and
/// earlier kinds go to standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    Text,
    Json,
    File,
}

struct StandardOutput {
    content: Content,
    /// Why a result was lost.
    first_error: Option<io::Error>,
    /// The same for the results that went to standard error. They must not stop the others.
    first_diverted_error: Option<io::Error>,
}

/// Keeps standard output free for `content`.
pub fn reserve_stdout(content: Content) {
    let mut stdout = STDOUT.lock();
    stdout.content = stdout.content.max(content);
}

/// Writes a result to standard output, or to standard error if another `content` has its place.
/// Returns false if this result or an earlier one did not arrive.
pub fn write_stdout(content: Content, bytes: &[u8]) -> bool {
    let mut stdout = STDOUT.lock();
    let is_diverted = content < stdout.content;
    let stream = if is_diverted { duplicate(io::stderr()) } else { duplicate(io::stdout()) };
    let first_error =
        if is_diverted { &mut stdout.first_diverted_error } else { &mut stdout.first_error };
    // Later lines would hide that the output has a gap.
    if first_error.is_none() {
        *first_error = stream.and_then(|mut stream| stream.write_all(bytes)).err();
    }
    first_error.is_none()
}

/// Returns the first error of [`write_stdout`]. A closed pipe is none: its reader has read enough,
/// as `head` does.
pub fn take_lost_output() -> Option<io::Error> {
    let mut stdout = STDOUT.lock();
    let errors = [stdout.first_error.take(), stdout.first_diverted_error.take()];
    errors.into_iter().flatten().find(|error| error.kind() != io::ErrorKind::BrokenPipe)
}

/// Returns a standard stream as a file. `io::Stdout` would report success if its descriptor is not
/// open for writing.
fn duplicate(stream: impl AsFd) -> io::Result<File> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

/// Where a command writes a file that it has made.
#[derive(Debug)]
pub struct Destination {
    path: PathBuf,
    kind: Kind,
    /// The permissions of a new file.
    mode: u32,
}

#[derive(Debug)]
enum Kind {
    /// A file that appears at once and whole. `force` lets it replace another one.
    NewFile {
        force: bool,
    },
    Stdout(File),
}

impl Destination {
    /// Checks that `path` can be written. If it is `-`, all later text goes to standard error.
    ///
    /// # Errors
    /// `path` cannot be written, or it exists and is no regular file, or it exists and `force` is
    /// not set.
    pub fn open(path: &Path, force: bool) -> Result<Self> {
        let context = || format!("cannot write {}", path.escaped());
        let kind = if files::is_stdio(path) {
            reserve_stdout(Content::File);
            Kind::Stdout(duplicate(io::stdout()).with_context(context)?)
        } else {
            check_replaceable(path, force)?;
            // Missing directories are created only with the file. A dangling link is not missing.
            let dir = parent_dir(path).ancestors().find(|dir| dir.symlink_metadata().is_ok());
            let probe = dir.unwrap_or(Path::new(".")).join("probe");
            Draft::beside(&probe, PRIVATE_MODE).with_context(context)?;
            Kind::NewFile { force }
        };
        Ok(Self { path: path.to_owned(), kind, mode: SHARED_MODE })
    }

    /// Like [`Self::open`], for a result that is never text.
    ///
    /// # Errors
    /// Those of [`Self::open`], or `path` is a terminal.
    pub fn open_binary(path: &Path, force: bool) -> Result<Self> {
        let destination = Self::open(path, force)?;
        destination.check_not_terminal()?;
        Ok(destination)
    }

    /// Lets only the owner read a new file.
    pub fn private(self) -> Self {
        Self { mode: PRIVATE_MODE, ..self }
    }

    /// Returns the path as the user gave it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the name for a message.
    pub fn describe(&self) -> String {
        match self.kind {
            Kind::Stdout(_) => "standard output".to_owned(),
            Kind::NewFile { .. } => self.path.escaped(),
        }
    }

    fn stdout(&self) -> Option<&File> {
        match &self.kind {
            Kind::NewFile { .. } => None,
            Kind::Stdout(stream) => Some(stream),
        }
    }

    /// Returns true if this is standard output.
    pub fn is_stdout(&self) -> bool {
        self.stdout().is_some()
    }

    /// Returns true if this is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.stdout().is_some_and(File::is_terminal)
    }

    fn check_not_terminal(&self) -> Result<()> {
        ensure!(
            !self.is_terminal(),
            "binary data would go to the terminal; redirect it, or name a file"
        );
        Ok(())
    }

    /// Returns true if the command's messages would end up here too.
    pub fn receives_messages(&self) -> bool {
        let (Some(Ok(stdout)), Ok(stderr)) = (self.stdout().map(fstat), fstat(io::stderr())) else {
            return false;
        };
        // /dev/null may take everything.
        let is_device = FileType::from_raw_mode(stdout.st_mode) == FileType::CharacterDevice;
        !is_device && (stdout.st_dev, stdout.st_ino) == (stderr.st_dev, stderr.st_ino)
    }

    /// Writes the whole result. A new file gets its directory too.
    pub fn write(&self, bytes: &[u8]) -> Result<()> {
        if !is_printable(bytes) {
            self.check_not_terminal()?;
        }
        let write = || match self.stdout() {
            Some(mut stdout) => stdout.write_all(bytes).and_then(|()| sync_if_file(stdout)),
            None => {
                let draft = self.draft()?;
                draft.file().write_all(bytes)?;
                self.publish(draft)
            }
        };
        write().with_context(|| format!("cannot write {}", self.path.escaped()))
    }

    /// Creates the file's directory, and checks all that can be known without its content. Call
    /// this before work that cannot be undone.
    pub fn prepare(&self) -> Result<()> {
        if self.is_stdout() {
            return Ok(());
        }
        let checked = self.draft().and_then(|draft| draft.check_name(&self.path));
        checked.with_context(|| format!("cannot write {}", self.path.escaped()))
    }

    /// Creates a temporary file, in which a command can build a large result and check it.
    pub fn draft(&self) -> io::Result<Draft> {
        if self.is_stdout() {
            return files::pipe_buffer().map(Draft::from_unnamed);
        }
        draft::create_dir(parent_dir(&self.path))?;
        Draft::beside(&self.path, self.mode)
    }

    /// Makes a [draft](Self::draft) the result.
    ///
    /// # Errors
    /// The write failed, or another file has taken the name.
    pub fn publish(&self, draft: Draft) -> io::Result<()> {
        match &self.kind {
            Kind::NewFile { force: true } => draft.publish(&self.path, Existing::Replace),
            Kind::NewFile { force: false } => draft.publish(&self.path, Existing::Keep),
            Kind::Stdout(stream) => {
                draft.file().rewind()?;
                io::copy(&mut draft.file(), &mut &*stream)?;
                sync_if_file(stream)
            }
        }
    }
}

/// Syncs standard output if it is redirected to a file.
fn sync_if_file(stream: &File) -> io::Result<()> {
    if stream.metadata()?.is_file() { stream.sync_all() } else { Ok(()) }
}

/// Checks that a new file may take the place of whatever has the name `path`.
fn check_replaceable(path: &Path, force: bool) -> Result<()> {
    let name = path.escaped();
    let is_directory = path.is_dir() || path.as_os_str().as_bytes().ends_with(b"/");
    ensure!(!is_directory, "{name} is a directory; name a file in it");
    let existing = match path.symlink_metadata() {
        Ok(existing) => existing,
        Err(error) if error.kind() == io::ErrorKind::InvalidFilename => {
            anyhow::bail!("cannot write {name}: the name is too long; choose a shorter one")
        }
        Err(_) => return Ok(()),
    };
    // Following a link would let whoever made it choose the file that is overwritten.
    ensure!(
        existing.is_file(),
        "{name} is a link, a pipe or a device; name a regular file, or `-` for standard output"
    );
    ensure!(force, "{name} exists already; --force overwrites it");
    Ok(())
}

/// Returns true if `bytes` is text that cannot control a terminal.
fn is_printable(bytes: &[u8]) -> bool {
    let is_control = |c: char| c.is_control() && !"\n\r\t".contains(c);
    str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_control))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn overwrites_only_with_force() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.png");
        let late = Destination::open(&file, false).unwrap();
        Destination::open(&file, false).unwrap().write(b"first").unwrap();
        let error = Destination::open(&file, false).unwrap_err().to_string();
        assert!(error.ends_with("a.png exists already; --force overwrites it"), "{error}");
        assert!(late.write(b"second").is_err());
        assert_eq!(fs::read(&file).unwrap(), b"first");
        Destination::open(&file, true).unwrap().write(b"second").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"second");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a temporary file remains");
    }

    #[test]
    fn force_replaces_only_a_regular_file() {
        let dir = tempfile::tempdir().unwrap();
        let dangling = dir.path().join("link");
        std::os::unix::fs::symlink("absent", &dangling).unwrap();
        for path in [Path::new("/dev/null"), Path::new("/dev/stdout"), &dangling] {
            let error = Destination::open(path, true).unwrap_err().to_string();
            assert!(error.contains("is a link, a pipe or a device"), "{error}");
        }
        for path in [dir.path(), &dir.path().join("absent/")] {
            let error = Destination::open(path, true).unwrap_err().to_string();
            assert!(error.contains("is a directory"), "{error}");
        }
    }

    #[test]
    fn opening_creates_nothing_and_finds_an_unusable_path() {
        let dir = tempfile::tempdir().unwrap();
        let destination = Destination::open(&dir.path().join("new/a.png"), false).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        destination.write(b"first").unwrap();
        let below_a_file = dir.path().join("new/a.png/b.png");
        let error = Destination::open(&below_a_file, true).unwrap_err().to_string();
        assert_eq!(error, format!("cannot write {}", below_a_file.display()));
    }
}
