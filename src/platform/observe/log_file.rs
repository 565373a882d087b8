//! A log file of bounded size. When it is full, it replaces the earlier file, whose name ends in `.1`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::draft::{PRIVATE_MODE, create_private_dir, parent_dir};

/// Opens the file for each line. So a node and its supervisor can share it, and an operator may
/// delete it at any time.
pub(super) struct LogFile {
    pub path: PathBuf,
    pub bytes_max: u64,
}

/// Opens the file at `path` for appending, and creates it and its directory if they are missing.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let open = || File::options().append(true).create(true).mode(PRIVATE_MODE).open(path);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_private_dir(parent_dir(path))?;
            open()
        }
        result => result,
    }
}

impl Write for LogFile {
    /// Each call gets one whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut file = open(&self.path)?;
        if file.metadata()?.len() + line.len() as u64 > self.bytes_max {
            fs::rename(&self.path, self.path.with_added_extension("1"))?;
            file = open(&self.path)?;
        }
        file.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn two_private_files_keep_the_newest_lines_also_after_a_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let logs = dir.path().join("logs");
        let mut file = LogFile { path: logs.join("n1.log"), bytes_max: 5 };
        (1..=7).for_each(|number| file.write_all(format!("{number}\n").as_bytes()).unwrap());
        let read = |name| fs::read_to_string(logs.join(name)).unwrap();
        assert_eq!([read("n1.log.1"), read("n1.log")], ["5\n6\n", "7\n"]);
        assert_eq!(fs::read_dir(&logs).unwrap().count(), 2);
        assert_eq!(file.path.metadata().unwrap().mode() & 0o077, 0);

        fs::remove_dir_all(&logs).unwrap();
        file.write_all(b"8\n").unwrap();
        assert_eq!(read("n1.log"), "8\n");
    }
}
