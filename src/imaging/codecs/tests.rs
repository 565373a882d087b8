//! Tests of all formats but PNG, through `ImageFile`. `testdata/make.py` writes the files.

use crate::decode::{Image, ImageFile, Orientation, to_8_bit};
use crate::format::FileFormat::{self, Avif, Gif, Heic, Jpeg, JpegXl, Png, Tiff, WebP};
use crate::format::sniff;
use crate::loss::Loss;
use crate::metadata::{MetadataPolicy, OutputKind};
use crate::{Digest, ImageError};

/// The colours of every test image: top left, top right, bottom left, bottom right.
const QUADRANTS: [[u8; 3]; 4] = [[200, 40, 40], [40, 180, 60], [50, 60, 200], [220, 220, 220]];

macro_rules! testdata {
    ($name:literal) => {
        &include_bytes!(concat!("testdata/", $name))[..]
    };
}

/// Readable files, each with its format, whether it is lossy, and its losses.
const FILES: &[(&[u8], FileFormat, bool, &[Loss])] = &[
    (include_bytes!("testdata/turned.heic"), Heic, true, &[]),
    (include_bytes!("testdata/alpha.heic"), Heic, true, &[]),
    (include_bytes!("testdata/frames.heic"), Heic, true, &[Loss::Frames]),
    (include_bytes!("testdata/turned.avif"), Avif, true, &[]),
    (include_bytes!("testdata/grid.avif"), Avif, true, &[]),
    (include_bytes!("testdata/p3_alpha.avif"), Avif, true, &[]),
    (include_bytes!("testdata/turned.jxl"), JpegXl, true, &[]),
    (include_bytes!("testdata/alpha.jxl"), JpegXl, false, &[]),
    (include_bytes!("testdata/frames.gif"), Gif, false, &[Loss::Frames]),
    (include_bytes!("testdata/frames.png"), Png, false, &[Loss::Frames]),
    (include_bytes!("testdata/frames.webp"), WebP, false, &[Loss::Frames]),
    (include_bytes!("testdata/frames.tif"), Tiff, false, &[Loss::Frames]),
    (include_bytes!("testdata/turned.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/palette.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/planar_tiles.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/premultiplied.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/jpeg.tif"), Tiff, true, &[]),
    (include_bytes!("testdata/cmyk.tif"), Tiff, false, &[Loss::Cmyk]),
    (include_bytes!("testdata/cmyk.jpg"), Jpeg, true, &[Loss::Cmyk]),
    (include_bytes!("testdata/separate_scans.jpg"), Jpeg, true, &[]),
];

/// TIFFs with rarer samples and kinds of compression, in the form of [`FILES`].
const RARE_TIFFS: &[(&[u8], FileFormat, bool, &[Loss])] = &[
    (include_bytes!("testdata/zstd.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/webp.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/lab.tif"), Tiff, false, &[Loss::Lab]),
    (include_bytes!("testdata/half.tif"), Tiff, false, &[Loss::Hdr]),
    (include_bytes!("testdata/float.tif"), Tiff, false, &[Loss::Hdr]),
    (include_bytes!("testdata/signed.tif"), Tiff, false, &[]),
    (include_bytes!("testdata/wide.tif"), Tiff, false, &[]),
];

fn decode(file: &[u8]) -> Result<Image, ImageError> {
    ImageFile::open(file)?.decode_upright()
}

/// Returns the 8-bit samples at the centre of a quadrant.
fn centre(image: &Image, quadrant: u32) -> Vec<u8> {
    let shape = image.shape;
    let x = shape.width * (1 + quadrant % 2 * 2) / 4;
    let y = shape.height * (1 + quadrant / 2 * 2) / 4;
    let channels = usize::from(shape.colours + u8::from(shape.alpha));
    to_8_bit(image)[(y * shape.width + x) as usize * channels..][..channels].to_vec()
}

/// Returns the content of the ancillary PNG chunk of this kind.
fn chunk(file: &[u8], kind: &[u8; 4]) -> Option<Vec<u8>> {
    let ancillary = ImageFile::open(file).unwrap().metadata();
    let found = ancillary.chunks().into_iter().find(|chunk| chunk.kind == *kind);
    found.map(|chunk| chunk.content)
}

#[test]
fn every_format_decodes_upright_in_the_right_colours() {
    for (index, &(file, format, is_lossy, losses)) in FILES.iter().chain(RARE_TIFFS).enumerate() {
        let source = ImageFile::open(file).unwrap();
        let found = (source.format(), source.is_lossy(), source.losses());
        assert_eq!(found, (format, is_lossy, losses.to_vec()), "file {index}");
        let (shape, decoding_bytes) = (source.upright_shape(), source.decoding_bytes());
        let image = source.decode_upright().unwrap();
        assert_eq!(image.shape, shape);
        assert!(decoding_bytes > image.raster.len() as u64);
        for (quadrant, [red, green, blue]) in (0..).zip(QUADRANTS) {
            let pixel = centre(&image, quadrant);
            let expected = [red, green, blue, if format == WebP { 255 } else { 128 }];
            let is_close = pixel.iter().zip(expected).all(|(a, b)| a.abs_diff(b) <= 5);
            assert!(is_close, "file {index}, quadrant {quadrant}: {pixel:?}");
        }
    }
}

#[test]
fn deep_samples_and_alpha_are_kept() {
    for (file, alpha, sample_bytes) in [
        (testdata!("grid.avif"), false, 2),
        (testdata!("p3_alpha.avif"), true, 1),
        (testdata!("alpha.heic"), true, 1),
        (testdata!("alpha.jxl"), true, 1),
        (testdata!("planar_tiles.tif"), true, 2),
    ] {
        let shape = decode(file).unwrap().shape;
        assert_eq!((shape.alpha, shape.sample_bytes), (alpha, sample_bytes));
    }
}

#[test]
fn credit_is_kept_without_a_second_rotation() {
    let files = [testdata!("turned.heic"), testdata!("turned.avif"), testdata!("turned.jxl")];
    for file in files.into_iter().chain([testdata!("turned.tif")]) {
        let exif = chunk(file, b"eXIf").unwrap();
        assert!(exif.windows(11).any(|text| text == b"Anna Artist"));
        let orientation = Orientation::from_exif_chunk(&exif);
        assert!(matches!(orientation, None | Some(Orientation::NoTransforms)));
    }
}

#[test]
fn tiff_keeps_iptc_credit_and_resolution() {
    let file = testdata!("credit.tif");
    let (kept, losses) = ImageFile::open(file)
        .unwrap()
        .metadata()
        .filtered(OutputKind::MarkedCopy, MetadataPolicy::NoLocation);
    let contents = Vec::from_iter(kept.chunks().into_iter().flat_map(|it| it.content));
    assert!(memchr::memmem::find(&contents, b"Iris Iptc").is_some());
    assert_eq!(losses, [Loss::Gps]);
    // 204 and 98 pixels per inch.
    assert_eq!(chunk(file, b"pHYs").unwrap(), [0, 0, 0x1f, 0x5f, 0, 0, 0x0f, 0x12, 1]);
}

#[test]
fn lossless_jpeg_xl_keeps_its_own_profile() {
    let content = chunk(testdata!("profile.jxl"), b"iCCP").unwrap();
    let mut profile = Vec::new();
    let mut decoder = flate2::read::ZlibDecoder::new(&content[3..]);
    std::io::Read::read_to_end(&mut decoder, &mut profile).unwrap();
    assert!(memchr::memmem::find(&profile, b"lcms").is_some(), "the profile's creator");
}

#[test]
fn jpeg_xl_section_that_exceeds_the_file_is_not_allocated() {
    // The fuzzer found this file of 74 bytes.
    let error = decode(testdata!("huge_section.jxl")).unwrap_err();
    assert!(matches!(error, ImageError::Corrupt { format: JpegXl, .. }));
    assert!(error.to_string().contains("failed to allocate 902696466 byte"), "{error}");
}

#[test]
fn webp_frame_of_another_size_than_its_header_is_not_decoded() {
    const START_CODE: &[u8] = b"\x9d\x01\x2a";
    // The fuzzer found this file.
    let mut files = vec![testdata!("huge_frame.webp").to_vec()];
    for animation in [testdata!("lossy_frames.webp"), testdata!("lossy_alpha_frames.webp")] {
        decode(animation).unwrap();
        let size_at = memchr::memmem::find(animation, START_CODE).unwrap() + START_CODE.len();
        let mut file = animation.to_vec();
        file[size_at..][..4].fill(0xff);
        files.push(file);
    }
    for file in files {
        let error = decode(&file).unwrap_err();
        assert!(error.to_string().contains("its frame does not match its header"), "{error}");
    }
}

#[test]
fn only_colour_codes_other_than_srgb_become_a_profile() {
    assert!(chunk(testdata!("p3_alpha.avif"), b"iCCP").is_some());
    for file in [testdata!("grid.avif"), testdata!("alpha.heic"), testdata!("alpha.jxl")] {
        assert_eq!(chunk(file, b"iCCP"), None);
    }
}

#[test]
fn hdr_is_tone_mapped_and_reported() {
    let file = testdata!("pq.avif");
    assert_eq!(ImageFile::open(file).unwrap().losses(), [Loss::Hdr]);
    assert_eq!(chunk(file, b"iCCP"), None);
    // The PQ code 220 is about 2,800 cd/m², which must be nearly white.
    assert!(centre(&decode(file).unwrap(), 3).iter().all(|level| (248..255).contains(level)));
}

#[test]
fn truncated_files_fail_or_keep_their_pixels() {
    for (index, (file, ..)) in FILES.iter().chain(RARE_TIFFS).enumerate() {
        let whole = decode(file).unwrap();
        for end in (0..file.len()).step_by(23) {
            assert!(decode(&file[..end]).ok().is_none_or(|part| part == whole), "{index}: {end}");
        }
    }
}

#[test]
fn jpeg_with_missing_data_is_corrupt() {
    let file = testdata!("separate_scans.jpg");
    let cut = [&file[..file.len() - 12], b"\xff\xd9"].concat();
    assert!(matches!(decode(&cut), Err(ImageError::Corrupt { format: Jpeg, .. })));
}

#[test]
fn unreadable_variants_name_a_command() {
    for (file, name) in [
        (testdata!("arithmetic.jpg"), "JPEG"),
        (testdata!("group3.tif"), "TIFF"),
        (testdata!("raw.tif"), "camera RAW"),
    ] {
        let error = decode(file).unwrap_err();
        assert!(matches!(&error, ImageError::Unsupported { format, .. } if format == name));
        assert!(error.to_string().contains("convert it with `"), "{error}");
    }
}

#[test]
fn unsupported_tiff_is_named_with_a_command_of_imagemagick_6() {
    let error = decode(testdata!("group3.tif")).unwrap_err().to_string();
    assert!(error.contains("(CCITT Group 3 compression); convert it with `convert "), "{error}");
}

#[test]
fn wide_tiff_samples_that_end_at_255_are_not_black_or_white() {
    for file in [testdata!("float_255.tif"), testdata!("signed_255.tif")] {
        assert_eq!(centre(&decode(file).unwrap(), 3), [220]);
    }
}

#[test]
fn tiff_samples_may_straddle_bytes() {
    // ImageMagick reads the same colour from this file.
    assert_eq!(centre(&decode(testdata!("six_bits.tif")).unwrap(), 0), [199, 32, 32]);
}

#[test]
fn first_of_two_exif_segments_turns_a_jpeg() {
    let turned =
        b"\xff\xe1\0\x22Exif\0\0MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\0\0\0\0";
    let empty = b"\xff\xe1\0\x16Exif\0\0MM\0*\0\0\0\x08\0\0\0\0\0\0";
    let (start, rest) = testdata!("separate_scans.jpg").split_at(2);
    let file = [start, turned, empty, rest].concat();
    assert_eq!(ImageFile::open(&file).unwrap().orientation(), Orientation::Rotate90);
    let recorded = pixel_digest(testdata!("separate_scans.jpg"));
    let as_recorded = ImageFile::open(&file).unwrap().oriented_as(recorded);
    assert_eq!(as_recorded.orientation(), Orientation::NoTransforms);
}

#[test]
fn png_may_be_damaged_after_its_pixels_but_not_within_them() {
    let image = decode(testdata!("palette.tif")).unwrap();
    let file = crate::png::encode(&image);
    let (pixels, end) = file.split_at(file.len() - 12);
    for tail in [&b""[..], &end[..7], b"\0\0\0\0IEND\0\0\0\0", &[0; 12], b"\0\0\0\x01JUNKjunk"] {
        assert_eq!(decode(&[pixels, tail].concat()).as_ref(), Ok(&image), "{tail:?}");
    }
    let mut wrong_checksum = file.to_vec();
    wrong_checksum[pixels.len() - 1] ^= 1;
    assert!(decode(&wrong_checksum).is_err());
    assert!(decode(&file[..file.len() / 2]).is_err());
}

#[test]
fn thin_images_are_rejected() {
    let mut file = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\x01\0\0\0\0\0\0\x01\x08\x02\0\0\0".to_vec();
    file.extend(crc32fast::hash(&file[12..]).to_be_bytes());
    assert_eq!(decode(&file), Err(ImageError::SideTooLong { pixels: 1 << 24, max: 262_144 }));
}

fn pixel_digest(file: &[u8]) -> Digest {
    ImageFile::open(file).unwrap().pixel_digest().unwrap()
}

#[test]
fn pixel_digests_never_change() {
    let all = Digest::sha256_parts(FILES.iter().map(|(file, ..)| pixel_digest(file).0));
    assert_eq!(all.to_string(), "422e6ddf115899115bc1b84e36ef4ca3c3c8b9ee12f6cad44539486dd807b33f");
}

#[test]
fn rating_does_not_change_the_pixel_digest() {
    let mut rated_webp = [testdata!("frames.webp"), b"XMP \x04\0\0\0<x/>"].concat();
    let riff_bytes = rated_webp.len() as u32 - 8;
    rated_webp[4..8].copy_from_slice(&riff_bytes.to_le_bytes());
    for (file, rated) in [
        (testdata!("alpha.heic"), testdata!("rated_alpha.heic")),
        (testdata!("grid.avif"), testdata!("rated_grid.avif")),
        (testdata!("alpha.jxl"), testdata!("rated_alpha.jxl")),
        (testdata!("frames.gif"), testdata!("rated_frames.gif")),
        (testdata!("frames.png"), testdata!("rated_frames.png")),
        (testdata!("frames.webp"), &rated_webp[..]),
        (testdata!("palette.tif"), testdata!("rated_palette.tif")),
        (testdata!("separate_scans.jpg"), testdata!("rated_separate_scans.jpg")),
    ] {
        assert!(file != rated);
        assert_eq!(pixel_digest(file), pixel_digest(rated), "{:?}", sniff(file));
    }
}

#[test]
fn other_pixels_have_another_pixel_digest() {
    for file in [testdata!("frames.gif"), testdata!("palette.tif"), testdata!("separate_scans.jpg")]
    {
        let digest = pixel_digest(file);
        let raster = decode(file).unwrap().raster;
        for offset in 0..file.len() {
            let mut changed = file.to_vec();
            changed[offset] ^= 0x10;
            if ImageFile::open(&changed)
                .and_then(ImageFile::pixel_digest)
                .is_ok_and(|it| it == digest)
                && let Ok(image) = decode(&changed)
            {
                assert!(image.raster == raster, "{:?} at {offset}", sniff(file));
            }
        }
    }
}

#[test]
fn thumbnail_and_pyramid_are_no_pages() {
    use tiff::encoder::{TiffEncoder, colortype::Gray8};

    for (later_sizes, is_page) in [
        (&[[451, 300], [226, 150]][..], false),
        (&[[160, 120]], false),
        (&[[901, 600]], true),
        (&[[637, 424]], true),
        (&[[300, 200]], true),
        (&[[160, 120], [300, 300]], true),
    ] {
        let mut file = std::io::Cursor::new(Vec::new());
        let mut encoder = TiffEncoder::new(&mut file).unwrap();
        for &[width, height] in [[901, 600]].iter().chain(later_sizes) {
            let samples = vec![0; (width * height) as usize];
            encoder.write_image::<Gray8>(width, height, &samples).unwrap();
        }
        let losses = ImageFile::open(file.get_ref()).unwrap().losses();
        assert_eq!(losses.contains(&Loss::Frames), is_page, "{later_sizes:?}");
    }
}
