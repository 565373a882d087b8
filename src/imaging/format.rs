//! Recognises a file's format by its content.

use super::ImageError;
pub use super::file_format::FileFormat;
use super::file_format::MAGICK;

/// The number of bytes at the start of a file that [`sniff`] reads.
pub const SNIFF_BYTES: usize = 4096;

/// A format that we recognise but cannot decode: its name, and a command that converts it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Foreign(&'static str, &'static str);

pub(super) const CAMERA_RAW: Foreign = Foreign("camera RAW", "darktable-cli FILE out.jpg");
const PDF: Foreign = Foreign("PDF", "pdftoppm -png -r 200 FILE page");
const EPS: Foreign =
    Foreign("PostScript or EPS", "gs -dEPSCrop -r200 -sDEVICE=png16m -o out.png FILE");
const SVG: Foreign = Foreign("SVG", "rsvg-convert --width 2000 --output out.png FILE");
const VIDEO: Foreign = Foreign("video", "ffmpeg -i FILE -frames:v 1 out.png");
const JPEG_2000: Foreign = Foreign("JPEG 2000", MAGICK);

impl From<Foreign> for ImageError {
    fn from(Foreign(format, command): Foreign) -> Self {
        let cause = "the format is not supported".to_owned();
        Self::Unsupported { format: format.to_owned(), cause, command: command.to_owned() }
    }
}

/// Signatures, each with its offset. The first match wins: some RAW files begin like a TIFF.
const SIGNATURES: &[(usize, &[u8], Result<FileFormat, Foreign>)] = &[
    (0, b"\x89PNG\r\n\x1a\n", Ok(FileFormat::Png)),
    (0, b"\xff\xd8\xff", Ok(FileFormat::Jpeg)),
    (0, b"GIF87a", Ok(FileFormat::Gif)),
    (0, b"GIF89a", Ok(FileFormat::Gif)),
    (0, b"\xff\x0a", Ok(FileFormat::JpegXl)),
    (0, b"\0\0\0\x0cJXL \r\n\x87\n", Ok(FileFormat::JpegXl)),
    (0, b"II*\0\x10\0\0\0CR\x02", Err(CAMERA_RAW)),
    (0, b"II\x1a\0\0\0HEAPCCDR", Err(CAMERA_RAW)),
    (0, b"IIRO\x08\0", Err(CAMERA_RAW)),
    (0, b"IIRS\x08\0", Err(CAMERA_RAW)),
    (0, b"MMOR\0\0", Err(CAMERA_RAW)),
    (0, b"IIU\0", Err(CAMERA_RAW)),
    (0, b"\0MRM", Err(CAMERA_RAW)),
    (0, b"FUJIFILMCCD-RAW", Err(CAMERA_RAW)),
    (8, b"IIIICwaR", Err(CAMERA_RAW)),
    (0, b"II*\0", Ok(FileFormat::Tiff)),
    (0, b"MM\0*", Ok(FileFormat::Tiff)),
    (0, b"II+\0", Ok(FileFormat::Tiff)),
    (0, b"MM\0+", Ok(FileFormat::Tiff)),
    (0, b"%PDF-", Err(PDF)),
    (0, b"%!PS", Err(EPS)),
    (0, b"\xc5\xd0\xd3\xc6", Err(EPS)),
    (0, b"8BPS\0", Err(Foreign("PSD", MAGICK))),
    (0, b"\0\0\0\x0cjP  \r\n\x87\n", Err(JPEG_2000)),
    (0, b"\xff\x4f\xff\x51", Err(JPEG_2000)),
    (0, b"II\xbc\x01", Err(Foreign("JPEG XR", "JxrDecApp -i FILE -o out.tif"))),
    (0, b"\x76\x2f\x31\x01", Err(Foreign("OpenEXR", MAGICK))),
    (0, b"#?RADIANCE", Err(Foreign("Radiance HDR", MAGICK))),
    (0, b"gimp xcf ", Err(Foreign("XCF", "convert FILE -flatten out.png"))),
    (0, b"qoif\0", Err(Foreign("QOI", "ffmpeg -i FILE out.png"))),
    (0, b"\x1a\x45\xdf\xa3", Err(VIDEO)),
];

/// Returns the format of a file, from its first [`SNIFF_BYTES`] bytes. A camera RAW file with a
/// plain TIFF signature counts as a TIFF here, and is rejected when it is opened.
///
/// # Errors
/// [`ImageError::Unsupported`] for an image, document or video that we cannot decode, and
/// [`ImageError::NotAnImage`] for any other content.
pub fn sniff(file: &[u8]) -> Result<FileFormat, ImageError> {
    let head = &file[..file.len().min(SNIFF_BYTES)];
    match recognise(head) {
        Some(format) => Ok(format?),
        None => Err(ImageError::NotAnImage { cause: "unknown file signature".to_owned() }),
    }
}

/// Returns true if `head`, the start of a file, is that of an image or a document, even one that we
/// cannot decode. A video does not count.
pub fn is_image(head: &[u8]) -> bool {
    recognise(head).is_some_and(|format| format != Err(VIDEO))
}

fn recognise(head: &[u8]) -> Option<Result<FileFormat, Foreign>> {
    let has =
        |offset: usize, bytes: &[u8]| head.get(offset..).is_some_and(|at| at.starts_with(bytes));
    if let Some((.., format)) = SIGNATURES.iter().find(|(offset, bytes, _)| has(*offset, bytes)) {
        return Some(*format);
    }
    match head {
        _ if has(0, b"RIFF") && has(8, b"WEBP") => Some(Ok(FileFormat::WebP)),
        _ if has(0, b"RIFF") && has(8, b"AVI ") => Some(Err(VIDEO)),
        // The size of the info header, at offset 14, tells a BMP from a text that begins with "BM".
        [b'B', b'M', ..] if has(15, &[0; 3]) && head[14] >= 12 => Some(Ok(FileFormat::Bmp)),
        [0, 0, high, low, b'f', b't', b'y', b'p', ..] => {
            let size = usize::from(u16::from_be_bytes([*high, *low]));
            by_brand(head.get(8..size.min(head.len()))?.as_chunks().0)
        }
        // Old QuickTime files have no `ftyp` box.
        [0, ..] if has(4, b"moov") || has(4, b"mdat") || has(4, b"wide") => Some(Err(VIDEO)),
        [0, 0, 1, 0, 1..=64, 0, _, _, _, 0, 0 | 1, 0, ..] => Some(Err(Foreign("ICO", MAGICK))),
        _ if is_pnm(head) => Some(Err(Foreign("PNM", MAGICK))),
        _ if is_svg(head) => Some(Err(SVG)),
        _ => None,
    }
}

/// Classifies an ISO base media file by the brands in its `ftyp` box. Returns `None` for audio.
fn by_brand(brands: &[[u8; 4]]) -> Option<Result<FileFormat, Foreign>> {
    let any = |wanted: &[&[u8; 4]]| brands.iter().any(|brand| wanted.contains(&brand));
    if any(&[b"avif", b"avis"]) {
        Some(Ok(FileFormat::Avif))
    } else if any(&[b"crx "]) {
        Some(Err(CAMERA_RAW))
    } else if any(&[
        b"heic", b"heix", b"heim", b"heis", b"hevc", b"mif1", b"mif2", b"mif3", b"msf1",
    ]) {
        Some(Ok(FileFormat::Heic))
    } else if matches!(brands.first()?, b"M4A " | b"M4B " | b"M4P ") {
        None
    } else {
        Some(Err(VIDEO))
    }
}

/// Returns true for a Netpbm signature that is followed by a width and a height.
fn is_pnm(head: &[u8]) -> bool {
    let [b'P', b'1'..=b'6' | b'F' | b'f', b' ' | b'\n' | b'\r', rest @ ..] = head else {
        return head.starts_with(b"P7\nWIDTH ");
    };
    let lines = rest.split(|&byte| byte == b'\n').filter(|line| !line.starts_with(b"#"));
    let words = lines.flat_map(|line| line.split(u8::is_ascii_whitespace));
    let words = words.filter(|word| !word.is_empty()).take(2);
    words.filter(|word| word.iter().all(u8::is_ascii_digit)).count() == 2
}

/// Returns true for an XML document whose root element is `svg`.
fn is_svg(head: &[u8]) -> bool {
    let text = String::from_utf8_lossy(head);
    let mut rest = text.trim_start_matches('\u{feff}').trim_start();
    while rest.starts_with("<?") || rest.starts_with("<!") {
        if rest.starts_with("<!DOCTYPE svg") {
            return true;
        }
        let end = if rest.starts_with("<!--") { "-->" } else { ">" };
        rest = rest.split_once(end).map_or("", |(_, after)| after.trim_start());
    }
    rest.starts_with("<svg")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_formats_are_named() {
        let files: [(&[u8], &str); 7] = [
            (b"%PDF-1.7", "PDF"),
            (b"<?xml version='1.0'?>\n<!-- a > b -->\n<svg>", "SVG"),
            (b"P6\n# a comment\n4 3\n255\n", "PNM"),
            (b"\0\0\0\x14ftypisom\0\0\0\0mp42", "video"),
            (b"\0\0\0\x14ftypcrx \0\0\0\0isom", "camera RAW"),
            (b"II*\0\x10\0\0\0CR\x02\0", "camera RAW"),
            (b"\0\0\x01\0\x01\0\x10\x10\0\0\x01\0", "ICO"),
        ];
        for (file, name) in files {
            let result = sniff(file);
            assert!(
                matches!(result, Err(ImageError::Unsupported { format, .. }) if format == name)
            );
        }
    }

    #[test]
    fn texts_are_not_images() {
        for text in ["", "BM", "BMW sales, first quarter", "P1 is urgent", "<html><svg>", "<!--"] {
            assert!(matches!(sniff(text.as_bytes()), Err(ImageError::NotAnImage { .. })), "{text}");
        }
    }
}
