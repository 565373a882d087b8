//! Tests of PNG files: encoding, metadata, and reading row by row.

use std::io::Read;

use ::png::Filter;
use bytes::Bytes;
use image::metadata::Orientation;
use proptest::prelude::*;

use super::decode::{Picture, RowReader, Shape, Source};
use super::metadata::{Ancillary, Metadata, SIGNATURE, write};
use super::png::{self, Tail};
use super::testing::noise;

/// Returns a picture between a photograph and noise: neighbours differ only a little.
fn photograph(shape: Shape, seed: u64) -> Picture {
    let row_bytes = shape.row_bytes();
    let mut raster = noise(seed, row_bytes * shape.height as usize);
    for at in 0..raster.len() {
        let left = if at % row_bytes >= shape.pixel_bytes() {
            raster[at - shape.pixel_bytes()]
        } else {
            90
        };
        let above = if at >= row_bytes { raster[at - row_bytes] } else { left };
        let step = raster[at] & 7;
        raster[at] = (left / 2 + above / 2).wrapping_add(step).wrapping_sub(3);
    }
    Picture { shape, raster }
}

/// Returns a picture of coloured rectangles.
fn flat(shape: Shape) -> Picture {
    let row_bytes = shape.row_bytes();
    let raster = (0..row_bytes * shape.height as usize)
        .map(|at| (((at % row_bytes) / 97 * 40) ^ (at / row_bytes / 31 * 77)) as u8)
        .collect();
    Picture { shape, raster }
}

fn rgb(width: u32, height: u32) -> Shape {
    Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 }
}

/// Decodes a file, turns it upright, and writes it as a PNG.
fn converted(file: &[u8], metadata: Metadata) -> Bytes {
    let mut source = Source::open(file).unwrap();
    let ancillary = source.ancillary();
    let image = source.decode_upright().unwrap();
    png::encode_with(&image, Filter::Adaptive, ancillary.chunks(metadata))
}

fn decoded(file: &[u8]) -> Picture {
    Source::open(file).unwrap().decode().unwrap()
}

/// Returns the types and contents of a file's chunks, and checks their checksums.
fn chunks(file: &[u8]) -> Vec<([u8; 4], Vec<u8>)> {
    let mut rest = file.strip_prefix(&SIGNATURE).unwrap();
    let mut chunks = Vec::new();
    while let Some((size, after)) = rest.split_first_chunk() {
        let size = u32::from_be_bytes(*size) as usize;
        let (checked, after) = after.split_at(size + 4);
        let (crc, after) = after.split_first_chunk().unwrap();
        assert_eq!(crc32fast::hash(checked), u32::from_be_bytes(*crc));
        chunks.push((checked[..4].try_into().unwrap(), checked[4..].to_vec()));
        rest = after;
    }
    assert_eq!(chunks.last().unwrap().0, *b"IEND");
    chunks
}

fn shapes() -> impl Strategy<Value = Shape> {
    (1..90_u32, 1..90_u32, prop_oneof![Just(1_u8), Just(3)], any::<bool>(), 1..=2_u8).prop_map(
        |(width, height, colours, alpha, sample_bytes)| Shape {
            width,
            height,
            colours,
            alpha,
            sample_bytes,
        },
    )
}

/// Returns shapes of images that fill several stored deflate blocks.
fn large_shapes() -> impl Strategy<Value = Shape> {
    prop_oneof![
        (1000..3000_u32, 17..60_u32).prop_map(|(width, height)| rgb(width, height)),
        (100..300_u32, 400..900_u32).prop_map(|(width, height)| rgb(width, height)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn any_picture_is_written_whole(shape in shapes(), seed: u64, is_flat: bool) {
        let picture = if is_flat { flat(shape) } else { photograph(shape, seed) };
        let file = png::encode(&picture);
        prop_assert_eq!(&decoded(&file), &picture);
        let theirs = image::load_from_memory(&file).unwrap();
        prop_assert_eq!((theirs.width(), theirs.height()), (shape.width, shape.height));
        if shape.sample_bytes == 1 {
            prop_assert_eq!(theirs.as_bytes(), picture.raster);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn tail_with_other_top_rows_is_a_valid_png(
        shape in prop_oneof![shapes(), large_shapes()],
        seed: u64,
        share in 0.0..1.0_f64,
        is_noise: bool,
    ) {
        let mut image = photograph(shape, seed);
        if is_noise {
            image.raster = noise(seed, image.raster.len());
        }
        let rows = (share * f64::from(shape.height)) as u32;
        let top = noise(1, rows as usize * shape.row_bytes());
        let file = Tail::new(&image, rows).encode(&top, []);
        image.raster[..top.len()].copy_from_slice(&top);
        prop_assert!(decoded(&file) == image);
        // Our decoder ignores the Adler-32, but flate2 checks it.
        let idats = chunks(&file).into_iter().filter(|(kind, _)| kind == b"IDAT");
        let zlib: Vec<u8> = idats.flat_map(|(_, content)| content).collect();
        let inflated = flate2::read::ZlibDecoder::new(&zlib[..]).read_to_end(&mut Vec::new());
        prop_assert_eq!(inflated.unwrap(), image.raster.len() + shape.height as usize);
    }
}

#[test]
fn flat_graphics_compress_well() {
    let graphics = flat(rgb(1200, 200));
    let (size, samples) = (png::encode(&graphics).len(), graphics.raster.len());
    assert!(size * 50 < samples, "{size} bytes for {samples}");
}

/// Inserts chunks before and after the samples of a file.
fn with_chunks(file: &[u8], before: &[([u8; 4], &[u8])], after: &[([u8; 4], &[u8])]) -> Vec<u8> {
    let (start, rest) = file.split_at(33);
    let (samples, end) = rest.split_at(rest.len() - 12);
    let mut all = start.to_vec();
    before
        .iter()
        .for_each(|(kind, content)| write(*kind, &mut all, |out| out.extend_from_slice(content)));
    all.extend_from_slice(samples);
    after
        .iter()
        .for_each(|(kind, content)| write(*kind, &mut all, |out| out.extend_from_slice(content)));
    all.extend_from_slice(end);
    all
}

/// EXIF data with a single entry: orientation 6, a turn by 90 degrees.
const SIDEWAYS: &[u8] = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0";

#[test]
fn colours_are_kept_and_what_identifies_is_dropped_unless_asked_for() {
    let plain = png::encode(&photograph(rgb(20, 30), 1));
    let profile = b"monitor\0\0\x78\x9c\x03\0\0\0\0\x01";
    let before: [([u8; 4], &[u8]); 9] = [
        (*b"cICP", &[9, 16, 0, 1]),
        (*b"iCCP", profile),
        (*b"gAMA", &[0, 0, 0xb1, 0x8f]),
        (*b"gAMA", &[0, 0, 0, 1]),
        (*b"sRGB", &[1, 2]),
        (*b"pHYs", &[0, 0, 0, 1, 0, 0, 0, 2, 1]),
        (*b"eXIf", SIDEWAYS),
        (*b"tEXt", b"Author\0somebody"),
        (*b"zzZz", b"private"),
    ];
    let after: [([u8; 4], &[u8]); 3] =
        [(*b"tEXt", b"Comment\0here"), (*b"tIME", &[7, 232, 1, 1, 1, 1, 1]), (*b"cHRM", &[0; 32])];
    let cover = with_chunks(&plain, &before, &after);
    let upright = converted(&cover, Metadata::Keep);
    assert_eq!(decoded(&upright).shape.width, 30, "turned upright");
    let beside = |metadata| {
        let mut chunks = chunks(&converted(&cover, metadata));
        chunks.retain(|(kind, _)| ![b"IHDR", b"IDAT", b"IEND"].contains(&kind));
        chunks
    };
    let colour: Vec<([u8; 4], Vec<u8>)> = vec![
        // Horizontal and vertical resolution are swapped.
        (*b"pHYs", vec![0, 0, 0, 2, 0, 0, 0, 1, 1]),
        (*b"gAMA", vec![0, 0, 0xb1, 0x8f]),
        (*b"iCCP", profile.to_vec()),
        (*b"cICP", vec![9, 16, 0, 1]),
    ];
    assert_eq!(beside(Metadata::Drop), colour);
    let kept = beside(Metadata::Keep);
    assert_eq!(kept[..4], colour);
    let kinds: Vec<&[u8; 4]> = kept[4..].iter().map(|(kind, _)| kind).collect();
    assert_eq!(kinds, [b"eXIf", b"tEXt", b"tEXt", b"tIME"]);
    let orientation = Orientation::from_exif_chunk(&kept[4].1);
    assert!(matches!(orientation, None | Some(Orientation::NoTransforms)), "{orientation:?}");
    // The picture was turned once and is not turned again.
    assert_eq!(converted(&upright, Metadata::Keep), upright);
}

#[test]
fn a_jpegs_profile_and_notes_become_chunks() {
    use image::ImageEncoder;
    let mut profile = vec![0; 200];
    profile[16..20].copy_from_slice(b"RGB ");
    let mut file = Vec::new();
    let mut encoder = image::codecs::jpeg::JpegEncoder::new(&mut file);
    encoder.set_exif_metadata(SIDEWAYS.to_vec()).unwrap();
    encoder.set_icc_profile(profile.clone()).unwrap();
    let raster = photograph(rgb(40, 24), 1).raster;
    encoder.write_image(&raster, 40, 24, image::ExtendedColorType::Rgb8).unwrap();
    let kinds = |metadata| -> Vec<[u8; 4]> {
        chunks(&converted(&file, metadata)).into_iter().map(|(kind, _)| kind).collect()
    };
    assert_eq!(kinds(Metadata::Drop)[..3], [*b"IHDR", *b"iCCP", *b"IDAT"]);
    assert_eq!(kinds(Metadata::Keep)[..4], [*b"IHDR", *b"iCCP", *b"eXIf", *b"IDAT"]);
    let mut reader = image::ImageReader::with_format(
        std::io::Cursor::new(converted(&file, Metadata::Keep)),
        image::ImageFormat::Png,
    )
    .into_decoder()
    .unwrap();
    use image::ImageDecoder;
    assert_eq!(reader.icc_profile().unwrap(), Some(profile.clone()));
    assert_eq!(reader.orientation().unwrap(), Orientation::NoTransforms);
    // A CMYK profile does not fit RGB samples.
    profile[16..20].copy_from_slice(b"CMYK");
    let none = Ancillary::of_other(false, Some(profile), None, None);
    assert_eq!(none, Ancillary::default());
}

#[test]
fn rows_are_read_on_demand_and_no_further() {
    let picture = photograph(rgb(300, 200), 9);
    let file = png::encode(&picture);
    let mut reader = RowReader::open(&file).unwrap();
    for count in [0, 1, 7, 3, 64, 65, 200, 900] {
        let rows = reader.rows(count).unwrap();
        let end = count.min(200) as usize * 900;
        assert_eq!(rows, &picture.raster[..end], "{count} rows");
    }
    // The rows before the cut can still be read.
    let mut reader = RowReader::open(&file[..file.len() / 2]).unwrap();
    assert_eq!(reader.rows(20).unwrap(), &picture.raster[..20 * 900]);
    assert!(reader.rows(200).is_err());
    assert!(reader.rows(200).is_err(), "the error must repeat");
    assert_eq!(reader.rows(20).unwrap(), &picture.raster[..20 * 900]);
}

#[test]
fn other_formats_are_read_at_once() {
    let picture = photograph(rgb(33, 21), 9);
    let mut file = std::io::Cursor::new(Vec::new());
    image::RgbImage::from_raw(33, 21, picture.raster.clone())
        .unwrap()
        .write_to(&mut file, image::ImageFormat::Bmp)
        .unwrap();
    let file = file.into_inner();
    let mut reader = RowReader::open(&file).unwrap();
    assert_eq!(reader.shape(), picture.shape);
    assert_eq!(reader.rows(2).unwrap(), &picture.raster[..2 * 99]);
    assert_eq!(reader.rows(99).unwrap(), picture.raster);
}
