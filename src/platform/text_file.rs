//! Reads the text files that people edit: lists, settings, tokens, certificates and manifests.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use zeroize::Zeroizing;

/// A text up to this size is read without reallocation, which would leave copies of a key in memory.
const BUFFER_BYTES: usize = 64 * 1024;

/// Reads UTF-8, or UTF-16 with a byte order mark. Returns the text without that mark, and with
/// `\n` as its only line end.
///
/// # Errors
/// `source` fails, has more than `bytes_max` bytes, or has another encoding.
pub fn read(source: impl Read, bytes_max: u64) -> io::Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(BUFFER_BYTES));
    source.take(bytes_max + 1).read_to_end(&mut bytes)?;
    check_size(bytes.len() as u64, bytes_max)?;
    let (decoded, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    let transcoded;
    let decoded = match decoded {
        Cow::Borrowed(text) => text,
        Cow::Owned(text) => {
            transcoded = Zeroizing::new(text);
            transcoded.as_str()
        }
    };
    let mut text = Zeroizing::new(String::with_capacity(decoded.len()));
    for (number, line) in (1_u64..).zip(lines(decoded)) {
        if line.contains('\0') || is_malformed && line.contains(char::REPLACEMENT_CHARACTER) {
            let cause = format!(
                "line {number} is not UTF-8 text; save the file with the encoding UTF-8, which a \
                 spreadsheet calls \"CSV UTF-8\""
            );
            return Err(io::Error::new(ErrorKind::InvalidData, cause));
        }
        if number > 1 {
            text.push('\n');
        }
        // Joining two files puts the second one's byte order mark at the start of a line.
        text.push_str(line.trim_start_matches('\u{feff}'));
    }
    Ok(text)
}

/// Like [`read`], but refuses a large file without reading it.
pub fn read_path(path: &Path, bytes_max: u64) -> io::Result<Zeroizing<String>> {
    let file = File::open(path)?;
    check_size(file.metadata()?.len(), bytes_max)?;
    read(file, bytes_max)
}

/// Splits `text` at the line ends of Unix, Windows and old Macs.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'))
}

fn check_size(bytes: u64, bytes_max: u64) -> io::Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let cause = format!("the file is larger than the limit of {bytes_max} bytes");
    Err(io::Error::new(ErrorKind::FileTooLarge, cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_line_ends_change_nothing() {
        for end in ["\n", "\r\n", "\r", "\r\r\n"] {
            let text = format!("\u{feff}Zoë{end}{end}\u{feff}李");
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            let files: [Vec<u8>; 4] = [
                text.as_bytes().to_vec(),
                text.as_bytes()[3..].to_vec(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for file in files {
                assert_eq!(*read(&file[..], 100).unwrap(), "Zoë\n\n李", "{file:?}");
            }
        }
    }

    #[test]
    fn other_encoding_is_refused_with_its_line() {
        for file in [&b"Tom\r\nZo\xeb"[..], b"\nT\0o\0m\0"] {
            let error = read(file, 100).unwrap_err().to_string();
            assert!(error.starts_with("line 2 is not UTF-8 text"), "{error}");
        }
    }

    #[test]
    fn large_file_and_endless_stream_are_refused() {
        let sparse = tempfile::NamedTempFile::new().unwrap();
        sparse.as_file().set_len(1 << 40).unwrap();
        for error in [read_path(sparse.path(), 1 << 39), read(io::repeat(b'a'), 100)] {
            assert_eq!(error.unwrap_err().kind(), ErrorKind::FileTooLarge);
        }
    }
}
