//! Tests of PNG files: encoding, metadata, and reading row by row.

use std::io::Read;

use ::png::Filter;
use bytes::Bytes;
use image::metadata::Orientation;
use proptest::prelude::*;
use stegcluster_fixtures::images::noise;

use super::decode::{Image, ImageFile, RowReader, Shape};
use super::metadata::{ImageMetadata, MetadataPolicy, SIGNATURE};
use super::png::{self, DeflatedTail};

/// Returns photo-like noise, in which neighbouring samples differ only a little.
fn photo(shape: Shape, seed: u64) -> Image {
    let row_bytes = shape.row_bytes();
    let mut raster = noise(seed, row_bytes * shape.height as usize);
    for i in 0..raster.len() {
        let left =
            if i % row_bytes >= shape.pixel_bytes() { raster[i - shape.pixel_bytes()] } else { 90 };
        let above = if i >= row_bytes { raster[i - row_bytes] } else { left };
        let step = raster[i] & 7;
        raster[i] = (left / 2 + above / 2).wrapping_add(step).wrapping_sub(3);
    }
    Image { shape, raster }
}

/// Returns an image of coloured rectangles.
fn flat(shape: Shape) -> Image {
    let row_bytes = shape.row_bytes();
    let raster = (0..row_bytes * shape.height as usize)
        .map(|i| (((i % row_bytes) / 97 * 40) ^ (i / row_bytes / 31 * 77)) as u8)
        .collect();
    Image { shape, raster }
}

fn rgb(width: u32, height: u32) -> Shape {
    Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 }
}

/// Decodes a file, rotates it upright, and writes it as a PNG.
fn convert(file: &[u8], metadata: MetadataPolicy) -> Bytes {
    let mut source = ImageFile::open(file).unwrap();
    let ancillary = source.metadata();
    let image = source.decode_upright().unwrap();
    png::encode_with(&image, Filter::Adaptive, ancillary.for_stego(metadata).0.chunks())
}

fn decode(file: &[u8]) -> Image {
    ImageFile::open(file).unwrap().decode().unwrap()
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
    #![proptest_config(stegcluster_fixtures::proptest_config!(64))]
    #[test]
    fn any_image_round_trips(shape in shapes(), seed: u64, is_flat: bool) {
        let image = if is_flat { flat(shape) } else { photo(shape, seed) };
        let file = png::encode(&image);
        prop_assert_eq!(&decode(&file), &image);
        let theirs = image::load_from_memory(&file).unwrap();
        prop_assert_eq!((theirs.width(), theirs.height()), (shape.width, shape.height));
        if shape.sample_bytes == 1 {
            prop_assert_eq!(theirs.as_bytes(), image.raster);
        }
    }
}

proptest! {
    #![proptest_config(stegcluster_fixtures::proptest_config!(24))]
    #[test]
    fn tail_with_other_top_rows_is_a_valid_png(
        shape in prop_oneof![shapes(), large_shapes()],
        seed: u64,
        fraction in 0.0..1.0_f64,
        is_noise: bool,
        flat_bytes in 1..600_usize,
    ) {
        let mut image = photo(shape, seed);
        if is_noise {
            image.raster = noise(seed, image.raster.len());
        }
        let rows = (fraction * f64::from(shape.height + 1)) as u32;
        // Flat stretches of any length give runs.
        let mut top = noise(1, rows as usize * shape.row_bytes());
        top.chunks_mut(flat_bytes).step_by(2).for_each(|stretch| stretch.fill(0));
        let file = DeflatedTail::new(&image, rows).encode(&[&top], []);
        image.raster[..top.len()].copy_from_slice(&top);
        prop_assert!(decode(&file) == image);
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

/// Appends a chunk with its length and its checksum.
pub(crate) fn write_chunk(kind: [u8; 4], content: &[u8], out: &mut Vec<u8>) {
    let checked = [&kind, content].concat();
    out.extend((content.len() as u32).to_be_bytes());
    out.extend(&checked);
    out.extend(crc32fast::hash(&checked).to_be_bytes());
}

/// Inserts chunks before and after the samples of a file.
fn with_chunks(file: &[u8], before: &[([u8; 4], &[u8])], after: &[([u8; 4], &[u8])]) -> Vec<u8> {
    let (start, rest) = file.split_at(33);
    let (samples, end) = rest.split_at(rest.len() - 12);
    let mut all = start.to_vec();
    before.iter().for_each(|(kind, content)| write_chunk(*kind, content, &mut all));
    all.extend_from_slice(samples);
    after.iter().for_each(|(kind, content)| write_chunk(*kind, content, &mut all));
    all.extend_from_slice(end);
    all
}

/// EXIF data with a single entry: orientation 6, a rotation by 90 degrees.
const EXIF_ROTATE_90: &[u8] = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0";

#[test]
fn colour_chunks_are_kept_and_identifying_chunks_are_opt_in() {
    let plain = png::encode(&photo(rgb(20, 30), 1));
    let profile = b"monitor\0\0\x78\x9c\x03\0\0\0\0\x01";
    let before: [([u8; 4], &[u8]); 9] = [
        (*b"cICP", &[9, 16, 0, 1]),
        (*b"iCCP", profile),
        (*b"gAMA", &[0, 0, 0xb1, 0x8f]),
        (*b"gAMA", &[0, 0, 0, 1]),
        (*b"sRGB", &[1, 2]),
        (*b"pHYs", &[0, 0, 0, 1, 0, 0, 0, 2, 1]),
        (*b"eXIf", EXIF_ROTATE_90),
        (*b"tEXt", b"Author\0somebody"),
        (*b"zzZz", b"private"),
    ];
    let after: [([u8; 4], &[u8]); 3] =
        [(*b"tEXt", b"Comment\0here"), (*b"tIME", &[7, 232, 1, 1, 1, 1, 1]), (*b"cHRM", &[0; 32])];
    let cover = with_chunks(&plain, &before, &after);
    let upright = convert(&cover, MetadataPolicy::Keep);
    assert_eq!(decode(&upright).shape.width, 30, "rotated upright");
    let ancillary = |metadata| {
        let mut chunks = chunks(&convert(&cover, metadata));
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
    // This profile is unreadable, so nothing shows that it is anonymous.
    assert_eq!(ancillary(MetadataPolicy::Drop), [&colour[..2], &colour[3..]].concat());
    let kept = ancillary(MetadataPolicy::Keep);
    assert_eq!(kept[..4], colour);
    let kinds: Vec<&[u8; 4]> = kept[4..].iter().map(|(kind, _)| kind).collect();
    assert_eq!(kinds, [b"eXIf", b"iTXt"]);
    assert!(kept[4..].iter().all(|(_, block)| block.windows(8).any(|text| text == b"somebody")));
    let orientation = Orientation::from_exif_chunk(&kept[4].1);
    assert!(matches!(orientation, None | Some(Orientation::NoTransforms)), "{orientation:?}");
    // A second conversion must not rotate the image again.
    assert_eq!(convert(&upright, MetadataPolicy::Keep), upright);
}

#[test]
fn jpeg_icc_profile_becomes_a_chunk_and_its_orientation_does_not() {
    use image::ImageEncoder;
    let mut profile = stegcluster_fixtures::images::srgb_profile();
    let mut file = Vec::new();
    let mut encoder = image::codecs::jpeg::JpegEncoder::new(&mut file);
    encoder.set_exif_metadata(EXIF_ROTATE_90.to_vec()).unwrap();
    encoder.set_icc_profile(profile.clone()).unwrap();
    let raster = photo(rgb(40, 24), 1).raster;
    encoder.write_image(&raster, 40, 24, image::ExtendedColorType::Rgb8).unwrap();
    let kinds = |metadata| -> Vec<[u8; 4]> {
        chunks(&convert(&file, metadata)).into_iter().map(|(kind, _)| kind).collect()
    };
    assert_eq!(kinds(MetadataPolicy::Drop)[..3], [*b"IHDR", *b"iCCP", *b"IDAT"]);
    assert_eq!(kinds(MetadataPolicy::Keep)[..3], [*b"IHDR", *b"iCCP", *b"IDAT"]);
    let png = convert(&file, MetadataPolicy::Keep);
    let mut reader = stegcluster_fixtures::images::reference_decoder(&png);
    assert_eq!(reader.icc_profile().unwrap(), Some(profile.clone()));
    assert_eq!(reader.orientation().unwrap(), Orientation::NoTransforms);
    // A CMYK profile does not fit RGB samples.
    profile[16..20].copy_from_slice(b"CMYK");
    assert!(!ImageMetadata::from_parts(&[], Some(&profile), None, None, false).has_profile());
}

#[test]
fn png_rows_are_decoded_lazily() {
    let image = photo(rgb(300, 200), 9);
    let file = png::encode(&image);
    let mut reader = RowReader::open(&file).unwrap();
    for count in [0, 1, 7, 3, 64, 65, 200, 900] {
        let rows = reader.rows(count).unwrap();
        let end = count.min(200) as usize * 900;
        assert_eq!(rows, &image.raster[..end], "{count} rows");
    }
    // The first rows of a truncated file are still readable.
    let mut reader = RowReader::open(&file[..file.len() / 2]).unwrap();
    assert_eq!(reader.rows(20).unwrap(), &image.raster[..20 * 900]);
    assert!(reader.rows(200).is_err());
    assert!(reader.rows(200).is_err(), "the error must repeat");
    assert_eq!(reader.rows(20).unwrap(), &image.raster[..20 * 900]);
}

#[test]
fn row_reader_buffers_other_formats() {
    let image = photo(rgb(33, 21), 9);
    let mut file = Vec::new();
    image::RgbImage::from_raw(33, 21, image.raster.clone())
        .unwrap()
        .write_with_encoder(image::codecs::bmp::BmpEncoder::new(&mut file))
        .unwrap();
    let mut reader = RowReader::open(&file).unwrap();
    assert_eq!(reader.shape(), image.shape);
    assert_eq!(reader.rows(2).unwrap(), &image.raster[..2 * 99]);
    assert_eq!(reader.rows(99).unwrap(), image.raster);
}

#[test]
fn own_coder_is_no_larger_than_the_png_crate_and_gives_the_same_bytes_everywhere() {
    let mut image = decode(stegcluster_fixtures::images::PHOTO);
    let encode = |image: &Image| DeflatedTail::new(image, 0).encode(&[], []);
    assert_eq!(crc32fast::hash(&encode(&image)), 3_374_682_886);
    let row_bytes = image.shape.row_bytes();
    for white_bytes in [0, row_bytes / 3] {
        image.raster.chunks_mut(row_bytes).for_each(|row| row[..white_bytes].fill(255));
        assert!(!png::is_graphic(&image));
        for filter in [png::Filter::Sub, png::Filter::Up] {
            assert!(
                encode(&image).len() <= png::encode_with(&image, filter, []).len(),
                "{filter:?}"
            );
        }
    }
}
