//! Tests of the whole codec: embed, extract and capacity.

use std::io::Write;

use bytes::Bytes;
use image::{DynamicImage, ImageFormat};
use proptest::prelude::*;
use stegcluster_fixtures::images::noise;
use stegcluster_imaging::cache::Cacheable;
use stegcluster_imaging::decode::{Image, ImageFile, RowReader};
use stegcluster_imaging::hidden::{SHOWN_ALPHA_MIN, clear_hidden_colours};
use stegcluster_imaging::{ImageError, png};

use super::method::lsb::{BitsPerSample, PixelLayout};
use super::payload::envelope;
use super::payload::header::HEADER_CARRIERS;
use super::payload::keys::MasterKey;
use super::*;

/// Shared by all tests. Caches no covers.
static CODEC: std::sync::LazyLock<Codec> =
    std::sync::LazyLock::new(|| Codec::new(CoverCache::new(0)));

/// The fields of a [`StegoImage`] that these tests compare.
#[derive(Debug, PartialEq, Eq)]
struct StegoPng {
    png: Bytes,
    method: Method,
    cover_info: CoverInfo,
}

fn embed(params: &EmbedParams<'_>) -> Result<StegoPng, StegoError> {
    let StegoImage { file, method, cover_info, .. } = CODEC.embed(params)?;
    Ok(StegoPng { png: file, method, cover_info })
}

fn extract(image: &[u8], passphrase: Option<&Passphrase>) -> Result<Vec<u8>, StegoError> {
    CODEC.extract(image, passphrase).map(|secret| secret.bytes)
}

/// Returns the capacity with method `lsb`.
fn capacity(cover: &[u8], bits: u8, encrypted: bool) -> Result<CoverInfo, StegoError> {
    Ok(super::capacity(cover, Some(Method::Lsb), Some(bits), encrypted)?.cover)
}

/// Returns the needed and the available bytes from a `CoverTooSmall` error.
fn shortfall(outcome: Result<StegoPng, StegoError>) -> (u64, u64) {
    match outcome {
        Err(StegoError::CoverTooSmall { needed_bytes, available_bytes, .. }) => {
            (needed_bytes, available_bytes)
        }
        other => panic!("{other:?}"),
    }
}

/// Returns an image of random samples, without any under its transparency.
fn image(width: u32, height: u32, colours: u8, alpha: bool, sample_bytes: u8) -> Image {
    let shape = Shape { width, height, colours, alpha, sample_bytes };
    let count = width as usize * height as usize * shape.pixel_bytes();
    let mut image =
        Image { shape, raster: noise(u64::from(width) << 32 | u64::from(height), count) };
    clear_hidden_colours(&mut image);
    image
}

fn decode(file: &[u8]) -> Image {
    ImageFile::open(file).unwrap().decode().unwrap()
}

fn params<'a>(cover: &'a [u8], secret: &'a [u8], bits: u8) -> EmbedParams<'a> {
    EmbedParams {
        cover: CoverFile::new(cover),
        secret,
        passphrase: None,
        method: Some(Method::Lsb),
        format: OutputFormat::Auto,
        bits: Some(bits),
        seed: b"seed",
        metadata: MetadataPolicy::Drop,
        is_common: false,
        name: None,
    }
}

#[test]
fn size_check_agrees_with_the_embed() {
    let passphrase = Passphrase::new("ladder violet oyster mango quartz".to_owned()).unwrap();
    for (kind, method) in [
        (EmbedKind::Ordinary, Some(Method::Lsb)),
        (EmbedKind::Ordinary, Some(Method::Jpeg)),
        (EmbedKind::Robust, None),
    ] {
        let empty = EmbedParams {
            passphrase: Some(&passphrase),
            method,
            ..params(default_cover(), b"", 1)
        };
        let job = Codec::plan(&empty, kind, &empty.cover.open().unwrap().info()).unwrap();
        let capacity_bytes = job.check_size(&empty).unwrap();
        let secret = noise(1, capacity_bytes as usize + 1);
        let full = EmbedParams { secret: &secret[1..], ..empty };
        assert_eq!(job.check_size(&full), Ok(capacity_bytes));
        let too_large = EmbedParams { secret: &secret, ..empty };
        let error = CODEC.run(job, &too_large).unwrap_err();
        assert_eq!(job.check_size(&too_large), Err(error));
    }
}

fn file(image: &Image) -> Bytes {
    png::encode(image)
}

fn phrase(text: &str) -> Passphrase {
    Passphrase::new(text.to_owned()).unwrap()
}

/// Returns all sample formats that a decoded PNG can have: grey or colour, with or without alpha, 8
/// or 16 bits.
fn shapes() -> impl Iterator<Item = (u8, bool, u8)> {
    [1, 3].into_iter().flat_map(|colours| {
        [false, true].into_iter().flat_map(move |alpha| [1, 2].map(|depth| (colours, alpha, depth)))
    })
}

/// Checks that colour samples differ only in their low `bits` bits, and alpha samples not at all.
fn assert_only_low_bits_changed(before: &Image, after: &Image, bits: u8) {
    assert_eq!(before.shape, after.shape);
    let sample = usize::from(before.shape.sample_bytes);
    let colour_bytes = usize::from(before.shape.colours) * sample;
    for (i, (old, new)) in before.raster.iter().zip(&after.raster).enumerate() {
        let in_pixel = i % before.shape.pixel_bytes();
        let carries = in_pixel < colour_bytes && in_pixel % sample == sample - 1;
        let may_change = if carries { (1 << bits) - 1 } else { 0 };
        assert_eq!((old ^ new) & !may_change, 0, "byte {i}");
    }
}

#[test]
fn exactly_the_capacity_fits_and_one_byte_more_does_not() {
    for (colours, alpha, depth) in shapes() {
        for bits in 1..=4 {
            for (width, height) in [(8, 16), (13, 11), (43, 1), (1, 129), (97, 3)] {
                let cover = file(&image(width, height, colours, alpha, depth));
                let info = capacity(&cover, bits, false).unwrap();
                let available_bytes = info.capacity_bytes;
                let secret = noise(7, usize::try_from(available_bytes).unwrap() + 1);
                let fitting = &secret[..secret.len() - 1];
                let samples = u64::from(width) * u64::from(height) * u64::from(colours);
                if samples >= HEADER_CARRIERS as u64 {
                    assert_eq!(available_bytes, (samples - 128) * u64::from(bits) / 8);
                    let stego = embed(&params(&cover, fitting, bits)).unwrap();
                    assert_eq!(stego.cover_info, info);
                    assert_only_low_bits_changed(&decode(&cover), &decode(&stego.png), bits);
                    assert_eq!(extract(&stego.png, None), Ok(fitting.to_vec()));
                    let result = embed(&params(&cover, &secret, bits));
                    assert_eq!(shortfall(result), (available_bytes + 1, available_bytes));
                } else {
                    // Not even an empty secret fits, because the cover is too small for the header.
                    let result = embed(&params(&cover, b"", bits));
                    assert_eq!(shortfall(result), (16 - samples / 8, 0));
                }
            }
        }
    }
}

/// All combinations of method and bits.
const METHODS: [(Method, u8); 5] =
    [(Method::Adaptive, 1), (Method::Lsb, 1), (Method::Lsb, 2), (Method::Lsb, 3), (Method::Lsb, 4)];

#[test]
fn exactly_the_capacity_fits_by_every_method() {
    let passphrase = phrase("correct horse");
    for (method, bits) in METHODS {
        for passphrase in [None, Some(&passphrase)] {
            let cover = file(&image(61, 43, 3, false, 1));
            let (method, bits) = (Some(method), Some(bits));
            let response = super::capacity(&cover, method, bits, passphrase.is_some()).unwrap();
            let available_bytes = response.cover.capacity_bytes;
            let by_method = response.methods.iter();
            let same =
                by_method.filter(|entry| (Some(entry.method), Some(entry.bits)) == (method, bits));
            assert_eq!(
                same.map(|entry| entry.capacity_bytes).collect::<Vec<_>>(),
                [available_bytes]
            );
            let secret = noise(7, usize::try_from(available_bytes).unwrap() + 1);
            let request =
                |secret| EmbedParams { passphrase, method, bits, ..params(&cover, secret, 1) };
            let fitting = &secret[..secret.len() - 1];
            let stego = embed(&request(fitting)).unwrap();
            assert_eq!(stego.cover_info, response.cover);
            assert_eq!(
                extract(&stego.png, passphrase),
                Ok(fitting.to_vec()),
                "{method:?} {bits:?}"
            );
            let result = embed(&request(&secret));
            assert_eq!(shortfall(result), (available_bytes + 1, available_bytes));
        }
    }
}

#[test]
fn suggested_methods_and_sizes_hold_the_secret() {
    let passphrase = phrase("correct horse");
    let cover = file(&image(60, 40, 3, false, 1));
    let secret = noise(3, 700);
    let request = EmbedParams {
        passphrase: Some(&passphrase),
        method: None,
        bits: None,
        ..params(&cover, &secret, 1)
    };
    let Err(StegoError::CoverTooSmall { fits, larger, .. }) = embed(&request) else { panic!() };
    assert_eq!(fits.len(), 4);
    for fit in fits {
        let (method, bits) = (Some(fit.method), Some(fit.bits));
        let stego = embed(&EmbedParams { method, bits, ..request }).unwrap();
        assert_eq!(extract(&stego.png, Some(&passphrase)), Ok(secret.clone()));
    }
    let (width, height) = larger.unwrap();
    let cover = file(&image(width, height, 3, false, 1));
    let stego = embed(&EmbedParams { cover: CoverFile::new(&cover), ..request }).unwrap();
    assert_eq!(stego.method, Method::Adaptive);
    assert_eq!(extract(&stego.png, Some(&passphrase)), Ok(secret.clone()));
}

#[test]
fn single_pixel_cover_reports_its_shortfall() {
    let cover = file(&image(1, 1, 3, false, 1));
    assert_eq!(capacity(&cover, 4, false).unwrap().capacity_bytes, 0);
    assert_eq!(shortfall(embed(&params(&cover, b"", 1))), (16, 0));
    let passphrase = phrase("p");
    for method in [Method::Lsb, Method::Adaptive] {
        let (method, passphrase) = (Some(method), Some(&passphrase));
        let request = EmbedParams { method, passphrase, ..params(&cover, b"", 1) };
        assert_eq!(shortfall(embed(&request)), (64, 0));
    }
    assert_eq!(extract(&cover, Some(&passphrase)), Err(StegoError::NoPayload));
    assert_eq!(extract(&cover, None), Err(StegoError::NoPayload));
}

#[test]
fn compressible_secret_may_exceed_the_capacity() {
    let cover = file(&image(30, 30, 3, false, 1));
    let secret = vec![b'a'; 50_000];
    let stego = embed(&params(&cover, &secret, 1)).unwrap();
    assert!(stego.cover_info.capacity_bytes < 400);
    assert_eq!(extract(&stego.png, None), Ok(secret));
}

/// Returns image sizes of all proportions, including a single row or column.
fn dimensions() -> impl Strategy<Value = (u32, u32)> {
    prop_oneof![
        (1..50_u32, 1..50_u32),
        (50..160_u32, 50..120_u32),
        (1..=2_u32, 300..3000_u32),
        (300..3000_u32, 1..=2_u32),
    ]
}

proptest! {
    #![proptest_config(stegcluster_fixtures::proptest_config!(192))]
    #[test]
    fn any_secret_round_trips(
        (width, height) in dimensions(),
        colours in prop_oneof![Just(1_u8), Just(3)],
        alpha: bool,
        depth in 1..=2_u8,
        (method, bits) in prop::sample::select(&METHODS),
        fill in 0.0..=1.0_f64,
        text: bool,
        flat: bool,
    ) {
        let mut cover = image(width, height, colours, alpha, depth);
        if flat {
            // Saturated white has no texture, and no sample can be incremented.
            cover.raster.fill(255);
        }
        let encoded = file(&cover);
        let (method, bits) = (Some(method), Some(bits));
        let capacity = super::capacity(&encoded, method, bits, false).unwrap().cover.capacity_bytes;
        prop_assume!(capacity > 0);
        let size = (capacity as f64 * fill) as usize;
        let secret = if text {
            b"all work ".iter().copied().cycle().take(size).collect()
        } else {
            noise(1, size)
        };
        let stego = embed(&EmbedParams { method, bits, ..params(&encoded, &secret, 1) }).unwrap();
        prop_assert_eq!(extract(&stego.png, None), Ok(secret));
        let changed = decode(&stego.png);
        if method == Some(Method::Lsb) {
            assert_only_low_bits_changed(&cover, &changed, bits.unwrap());
        } else {
            assert_changed_by_one_at_most(&cover, &changed);
        }
    }
}

/// Checks that colour samples differ by at most one, and alpha samples not at all.
fn assert_changed_by_one_at_most(before: &Image, after: &Image) {
    assert_eq!(before.shape, after.shape);
    let sample = usize::from(before.shape.sample_bytes);
    let value = |sample: &[u8]| sample.iter().fold(0, |value, &byte| value << 8 | i32::from(byte));
    let channels = before.shape.pixel_bytes() / sample;
    let pairs = before.raster.chunks_exact(sample).zip(after.raster.chunks_exact(sample));
    for (i, (old, new)) in pairs.enumerate() {
        let may_change = i32::from(i % channels < usize::from(before.shape.colours));
        assert!((value(old) - value(new)).abs() <= may_change, "sample {i}");
    }
}

proptest! {
    // Each case runs Argon2 twice.
    #![proptest_config(stegcluster_fixtures::proptest_config!(24))]
    #[test]
    fn encrypted_secret_needs_its_passphrase(
        words in "\\PC{1,40}",
        other in "\\PC{1,40}",
        secret in prop::collection::vec(any::<u8>(), 0..300),
        (method, bits) in prop::sample::select(&METHODS),
        alpha: bool,
        depth in 1..=2_u8,
    ) {
        prop_assume!(words != other);
        let cover = file(&image(67, 61, 3, alpha, depth));
        let passphrase = phrase(&words);
        let request = EmbedParams {
            passphrase: Some(&passphrase),
            method: Some(method),
            ..params(&cover, &secret, bits)
        };
        let stego = embed(&request).unwrap();
        prop_assert_eq!(stego.method, method);
        prop_assert_eq!(extract(&stego.png, Some(&passphrase)), Ok(secret));
        prop_assert_eq!(extract(&stego.png, Some(&phrase(&other))), Err(StegoError::NoPayload));
        prop_assert_eq!(extract(&stego.png, None), Err(StegoError::NoPayload));
    }
}

#[test]
fn stego_images_with_one_passphrase_have_nothing_in_common() {
    // Encrypted payloads must not start with common bytes, such as a magic number, size or salt.
    let passphrase = phrase("correct horse");
    let cover = file(&image(64, 64, 3, false, 1));
    let start = 256 * 3;
    let heads: Vec<_> = [b"one".as_slice(), b"two", b"three"]
        .into_iter()
        .enumerate()
        .map(|(index, seed)| {
            let request =
                EmbedParams { passphrase: Some(&passphrase), seed, ..params(&cover, b"x", 1) };
            let stego = decode(&embed(&request).unwrap().png);
            (
                index,
                PixelLayout::new(&stego.shape).read(&stego.raster, start, BitsPerSample::ONE, 48),
            )
        })
        .collect();
    for (index, head) in &heads {
        for (_, other) in heads.iter().filter(|(other, _)| other > index) {
            let differing: u32 = head.iter().zip(other).map(|(a, b)| (a ^ b).count_ones()).sum();
            assert!((140..245).contains(&differing), "{differing} of 384 bits differ");
        }
    }
}

#[test]
fn pixels_that_define_the_salt_do_not_change() {
    let passphrase = phrase("correct horse");
    let cover = image(80, 64, 3, true, 1);
    let encoded = file(&cover);
    for (method, bits) in METHODS {
        let secret = noise(9, 300);
        let (method, bits) = (Some(method), Some(bits));
        let request = EmbedParams {
            passphrase: Some(&passphrase),
            method,
            bits,
            ..params(&encoded, &secret, 1)
        };
        let stego = decode(&embed(&request).unwrap().png);
        assert_eq!(stego.raster[..256 * 4], cover.raster[..256 * 4]);
        // The salt ignores alpha, so the payload survives removal of the alpha channel.
        let shape = Shape { alpha: false, ..stego.shape };
        let raster =
            stego.raster.as_chunks::<4>().0.iter().flat_map(|pixel| pixel[..3].to_vec()).collect();
        let opaque = file(&Image { shape, raster });
        assert_eq!(extract(&opaque, Some(&passphrase)), Ok(secret));
    }
}

#[test]
fn common_cover_gets_a_new_salt_per_seed() {
    let (cover, passphrase) = (super::default_cover(), phrase("open"));
    for method in [Method::Lsb, Method::Adaptive] {
        let salt = |seed| {
            let common = EmbedParams {
                passphrase: Some(&passphrase),
                method: Some(method),
                is_common: true,
                seed,
                ..params(cover, b"x", 1)
            };
            let stego = embed(&common).unwrap().png;
            assert_eq!(extract(&stego, Some(&passphrase)).unwrap(), b"x");
            let stego = decode(&stego);
            embed::salt(&stego.shape, &stego.raster)
        };
        let salts =
            [salt(b"1"), salt(b"2"), embed::salt(&decode(cover).shape, &decode(cover).raster)];
        assert!(salts[0] != salts[1] && salts[1] != salts[2], "{method}");
    }
}

#[test]
fn missing_payload_and_wrong_passphrase_give_the_same_error() {
    let clean = file(&image(40, 40, 3, false, 1));
    let plain = embed(&params(&clean, b"secret", 1)).unwrap().png;
    let passphrase = phrase("p");
    assert_eq!(extract(&clean, None), Err(StegoError::NoPayload));
    assert_eq!(extract(&clean, Some(&passphrase)), Err(StegoError::NoPayload));
    assert_eq!(extract(&plain, Some(&passphrase)), Err(StegoError::NoPayload));
}

#[test]
fn the_same_request_gives_the_same_image() {
    let cover = default_cover();
    let (one, two) = (phrase("one"), phrase("two"));
    let request = EmbedParams { passphrase: Some(&one), ..params(cover, b"secret", 2) };
    let first = embed(&request).unwrap();
    assert_eq!(embed(&request).unwrap(), first);
    assert_ne!(embed(&EmbedParams { seed: b"other", ..request }).unwrap().png, first.png);
    assert_ne!(embed(&EmbedParams { secret: b"Secret", ..request }).unwrap().png, first.png);
    assert_ne!(embed(&EmbedParams { passphrase: Some(&two), ..request }).unwrap().png, first.png);
    // Without a passphrase, the seed has no effect.
    let plain = params(cover, b"secret", 2);
    assert_eq!(embed(&plain).unwrap(), embed(&EmbedParams { seed: b"other", ..plain }).unwrap());
}

#[test]
fn a_new_payload_replaces_an_old_one() {
    let first = embed(&params(default_cover(), &noise(1, 5000), 4)).unwrap();
    let second = embed(&params(&first.png, b"second", 1)).unwrap();
    assert_eq!(extract(&second.png, None), Ok(b"second".to_vec()));
}

#[test]
fn a_new_payload_replaces_one_by_any_other_method() {
    let passphrase = phrase("p");
    let cover = file(&image(90, 80, 3, false, 1));
    for passphrase in [None, Some(&passphrase)] {
        let methods = [Method::Adaptive, Method::Lsb];
        for first in methods {
            for second in methods {
                let embed_with = |cover, secret, method, seed| {
                    let method = Some(method);
                    let request =
                        EmbedParams { passphrase, method, seed, ..params(cover, secret, 1) };
                    embed(&request).unwrap().png
                };
                let once = embed_with(&cover, b"first", first, b"1");
                let twice = embed_with(&once, b"second", second, b"2");
                assert_eq!(extract(&twice, passphrase), Ok(b"second".to_vec()));
            }
        }
    }
}

#[test]
fn a_new_payload_replaces_one_by_spread() {
    let open = &include_bytes!("../../docs/vectors/spread-open.png")[..];
    let encrypted = &include_bytes!("../../docs/vectors/spread-encrypted.png")[..];
    for (cover, passphrase) in [(open, None), (encrypted, Some(&phrase("correct horse")))] {
        for method in [Some(Method::Adaptive), Some(Method::Lsb)] {
            let request = EmbedParams { passphrase, method, ..params(cover, b"second", 1) };
            let stego = CODEC.embed(&request).unwrap();
            assert!(stego.warnings.contains(&EmbedWarning::Risk(Risk::OverwrittenSecret)));
            assert_eq!(extract(&stego.file, passphrase), Ok(b"second".to_vec()));
        }
    }
}

/// Encodes a PNG of any colour type and depth, including those that `png::encode` cannot write.
fn custom_png(
    (width, height): (u32, u32),
    color: ::png::ColorType,
    depth: ::png::BitDepth,
    transparency: Option<&[u8]>,
) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = ::png::Encoder::new(&mut file, width, height);
    encoder.set_color(color);
    encoder.set_depth(depth);
    if color == ::png::ColorType::Indexed {
        encoder.set_palette(noise(5, 3 << depth as u8));
    }
    if let Some(transparency) = transparency {
        encoder.set_trns(transparency.to_vec());
    }
    let row = (width as usize * color.samples() * depth as usize).div_ceil(8);
    let mut writer = encoder.write_header().unwrap();
    writer.write_image_data(&noise(6, row * height as usize)).unwrap();
    writer.finish().unwrap();
    file
}

#[test]
fn every_kind_of_png_keeps_its_colours() {
    use ::png::{BitDepth, ColorType};
    let cases = [
        (ColorType::Grayscale, BitDepth::One, None, (1, false, 1)),
        (ColorType::Grayscale, BitDepth::Two, None, (1, false, 1)),
        (ColorType::Grayscale, BitDepth::Four, None, (1, false, 1)),
        (ColorType::Grayscale, BitDepth::Eight, Some([0, 9].as_slice()), (1, true, 1)),
        (ColorType::Grayscale, BitDepth::Sixteen, None, (1, false, 2)),
        (ColorType::GrayscaleAlpha, BitDepth::Eight, None, (1, true, 1)),
        (ColorType::GrayscaleAlpha, BitDepth::Sixteen, None, (1, true, 2)),
        (ColorType::Indexed, BitDepth::One, None, (3, false, 1)),
        (ColorType::Indexed, BitDepth::Two, None, (3, false, 1)),
        (ColorType::Indexed, BitDepth::Four, Some(&[0, 128, 255]), (3, true, 1)),
        (ColorType::Indexed, BitDepth::Eight, None, (3, false, 1)),
        (ColorType::Rgb, BitDepth::Eight, Some(&[0, 1, 0, 2, 0, 3]), (3, true, 1)),
        (ColorType::Rgb, BitDepth::Sixteen, None, (3, false, 2)),
        (ColorType::Rgba, BitDepth::Sixteen, None, (3, true, 2)),
    ];
    for (color, depth, transparency, (colours, alpha, sample_bytes)) in cases {
        let cover = custom_png((37, 23), color, depth, transparency);
        let stego = embed(&params(&cover, b"secret", 1)).unwrap();
        assert_eq!(extract(&stego.png, None), Ok(b"secret".to_vec()), "{color:?} {depth:?}");
        let shape = Shape { width: 37, height: 23, colours, alpha, sample_bytes };
        let mut before = decode(&cover);
        assert_eq!(before.shape, shape, "{color:?} {depth:?}");
        clear_hidden_colours(&mut before);
        assert_only_low_bits_changed(&before, &decode(&stego.png), 1);
        // The `image` crate sees the same image in both files, except for the lowest bits.
        let (theirs, ours) = (
            image::load_from_memory(&cover).unwrap().into_rgba16(),
            image::load_from_memory(&stego.png).unwrap().into_rgba16(),
        );
        let step = if sample_bytes == 2 { 1 } else { 257 };
        for (theirs, ours) in theirs.pixels().zip(ours.pixels()) {
            let is_hidden = theirs[3] >> 8 < u16::from(SHOWN_ALPHA_MIN);
            for (a, b) in theirs.0.iter().zip(ours.0).skip(if is_hidden { 3 } else { 0 }) {
                assert!(a.abs_diff(b) <= step, "{color:?} {depth:?}: {a} {b}");
            }
        }
    }
}

#[test]
fn interlaced_cover_is_deinterlaced() {
    // Adam7 (PNG specification, section 8.2), 16x16 grey, no filters.
    let (side, level) = (16, |x: usize, y: usize| (x * 13 + y * 7) as u8);
    let passes = [
        (0, 0, 8, 8),
        (4, 0, 8, 8),
        (0, 4, 4, 8),
        (2, 0, 4, 4),
        (0, 2, 2, 4),
        (1, 0, 2, 2),
        (0, 1, 1, 2),
    ];
    let mut rows = Vec::new();
    for (left, top, step_x, step_y) in passes {
        for y in (top..side).step_by(step_y) {
            rows.push(0);
            rows.extend((left..side).step_by(step_x).map(|x| level(x, y)));
        }
    }
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    zlib.write_all(&rows).unwrap();
    let mut cover = b"\x89PNG\r\n\x1a\n".to_vec();
    let header = *b"\0\0\0\x10\0\0\0\x10\x08\0\0\0\x01";
    for (kind, content) in
        [(b"IHDR", header.to_vec()), (b"IDAT", zlib.finish().unwrap()), (b"IEND", Vec::new())]
    {
        cover.extend_from_slice(&u32::try_from(content.len()).unwrap().to_be_bytes());
        let chunk = [kind.as_slice(), &content].concat();
        cover.extend_from_slice(&chunk);
        cover.extend_from_slice(&crc32fast::hash(&chunk).to_be_bytes());
    }
    let expected: Vec<u8> = (0..side).flat_map(|y| (0..side).map(move |x| level(x, y))).collect();
    assert_eq!(decode(&cover).raster, expected);
    let stego = embed(&params(&cover, b"sixteen bytes ok", 1)).unwrap();
    assert_eq!(extract(&stego.png, None), Ok(b"sixteen bytes ok".to_vec()));
}

fn encode_as(format: ImageFormat) -> Vec<u8> {
    use image::codecs::bmp::BmpEncoder;
    use image::codecs::jpeg::JpegEncoder;
    use image::codecs::webp::WebPEncoder;

    let raster = noise(3, 61 * 47 * 3);
    let image = DynamicImage::ImageRgb8(image::RgbImage::from_raw(61, 47, raster).unwrap());
    // `write_to` would compile all encoders once more, for another type of writer.
    let mut file = Vec::new();
    let result = match format {
        ImageFormat::Jpeg => image.write_with_encoder(JpegEncoder::new(&mut file)),
        ImageFormat::WebP => image.write_with_encoder(WebPEncoder::new_lossless(&mut file)),
        ImageFormat::Bmp => image.write_with_encoder(BmpEncoder::new(&mut file)),
        _ => panic!("no test needs {format:?}"),
    };
    result.unwrap();
    file
}

#[test]
fn other_formats_serve_as_covers() {
    for format in [ImageFormat::Jpeg, ImageFormat::WebP, ImageFormat::Bmp] {
        let cover = encode_as(format);
        let stego = embed(&params(&cover, b"secret", 2)).unwrap();
        assert_eq!(sniff_mime(&stego.png), "image/png");
        assert_eq!(extract(&stego.png, None), Ok(b"secret".to_vec()), "{format:?}");
        assert_only_low_bits_changed(&decode(&cover), &decode(&stego.png), 2);
    }
    for invalid in [b"".as_slice(), b"hello", b"\x89PNG\r\n\x1a\n"] {
        let result = embed(&params(invalid, b"", 1));
        assert!(
            matches!(result, Err(StegoError::Image(ImageError::NotAnImage { .. }))),
            "{result:?}"
        );
    }
}

#[test]
fn exif_orientation_is_applied() {
    use image::ImageEncoder;
    // EXIF data with a single entry: orientation 6, a rotation by 90 degrees.
    let exif = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0".to_vec();
    let mut cover = Vec::new();
    let mut encoder = image::codecs::jpeg::JpegEncoder::new(&mut cover);
    encoder.set_exif_metadata(exif).unwrap();
    encoder.write_image(&noise(3, 60 * 20 * 3), 60, 20, image::ExtendedColorType::Rgb8).unwrap();
    let stego = embed(&params(&cover, b"secret", 1)).unwrap();
    assert_eq!((stego.cover_info.width, stego.cover_info.height), (20, 60));
    assert_eq!(stego.cover_info, capacity(&cover, 1, false).unwrap());
    assert_eq!(decode(&stego.png).shape.width, 20);
    assert_eq!(extract(&stego.png, None), Ok(b"secret".to_vec()));
    let larger = enlarge(&cover, 4).unwrap();
    assert_eq!(decode(&larger).shape.width, 40);
    assert_eq!(steps_between(&cover, decode(&larger).shape), Ok(Some(4)));
}

#[test]
fn cost_map_counts_against_the_cache_budget() {
    let codec = Codec::new(CoverCache::new(100 << 20));
    let cover = file(&image(60, 40, 3, false, 1));
    let adaptive = EmbedParams { method: Some(Method::Adaptive), ..params(&cover, b"x", 1) };
    codec.embed(&adaptive).unwrap();
    // One byte for each sample, and two for its cost.
    assert!(codec.cache.take_stats().bytes >= 60 * 40 * 3 * (1 + 2));
}

#[test]
fn cached_cover_gives_the_same_file_and_is_not_parsed_again() {
    let codec = Codec::new(CoverCache::new(100 << 20));
    for (seed, bytes) in [(1, 10), (2, 1000), (3, 1001), (4, 10), (5, 9000), (6, 50_000)] {
        let secret = noise(seed, bytes);
        let mut request = params(default_cover(), &secret, 1);
        let uncached = embed(&request).unwrap().png;
        assert_eq!(extract(&uncached, None).unwrap(), secret);
        assert!(codec.embed(&request).unwrap().file == uncached, "{bytes}");
        request.cover.bytes = b"";
        assert!(codec.embed(&request).unwrap().file == uncached, "{bytes}");
    }
}

/// The chunks, zlib header, deflate blocks and filters must not identify stegcluster.
#[test]
fn encrypted_stego_png_matches_the_image_crate_output() {
    use image::ImageEncoder;
    use image::codecs::jpeg::JpegEncoder;
    use image::codecs::png::PngEncoder;

    let profile = stegcluster_fixtures::images::srgb_profile();
    let mut jpeg = Vec::new();
    let mut encoder = JpegEncoder::new(&mut jpeg);
    encoder.set_icc_profile(profile.clone()).unwrap();
    image::load_from_memory(default_cover()).unwrap().write_with_encoder(encoder).unwrap();
    let mut covers = vec![(Bytes::from(jpeg), profile)];
    for (colours, alpha, depth) in shapes() {
        let mut cover = image(64, 200, colours, alpha, depth);
        cover.raster.iter_mut().for_each(|sample| *sample /= 32);
        covers.push((file(&cover), Vec::new()));
    }
    let passphrase = phrase("correct horse");
    for (index, (cover, profile)) in covers.iter().enumerate() {
        for method in [Method::Lsb, Method::Adaptive] {
            let (method, passphrase) = (Some(method), Some(&passphrase));
            let request = EmbedParams { method, passphrase, ..params(cover, b"x", 1) };
            let ours = embed(&request).unwrap().png;
            let mut theirs = Vec::new();
            let mut encoder = PngEncoder::new(&mut theirs);
            encoder.set_icc_profile(profile.clone()).unwrap();
            image::load_from_memory(&ours).unwrap().write_with_encoder(encoder).unwrap();
            assert!(ours == theirs, "cover {index}, {method:?}");
        }
    }
}

#[test]
fn text_on_a_flat_background_stays_small() {
    use image::codecs::png::{CompressionType, FilterType, PngEncoder};

    let mut page = image(400, 300, 3, false, 1);
    let glyph = noise(1, 15);
    for cell in page.raster.as_chunks_mut::<48>().0 {
        cell.fill(255);
        cell[..15].copy_from_slice(&glyph);
    }
    page.raster.as_chunks_mut::<1200>().0.iter_mut().step_by(2).for_each(|row| row.fill(255));
    let (cover, passphrase) = (file(&page), phrase("correct horse"));
    for passphrase in [None, Some(&passphrase)] {
        let ours = embed(&EmbedParams { passphrase, ..params(&cover, b"x", 1) }).unwrap().png;
        assert!(ours.len() < page.raster.len() / 20, "{} bytes", ours.len());
        assert_eq!(extract(&ours, passphrase).unwrap(), b"x");
        let mut theirs = Vec::new();
        let encoder = PngEncoder::new_with_quality(
            &mut theirs,
            CompressionType::Default,
            FilterType::Adaptive,
        );
        image::load_from_memory(&ours).unwrap().write_with_encoder(encoder).unwrap();
        assert!(passphrase.is_none() || ours == theirs);
    }
}

#[test]
fn truncated_png_is_rejected_or_has_all_its_pixels() {
    let cover = file(&image(31, 17, 3, false, 1));
    let secret = noise(2, 120);
    let stego = embed(&params(&cover, &secret, 1)).unwrap().png;
    let from_whole_file = embed(&params(&stego, b"x", 1)).unwrap().png;
    for end in 0..stego.len() {
        // Extraction reads only as far as the payload.
        match extract(&stego[..end], None) {
            Ok(extracted) => assert_eq!(extracted, secret, "{end}"),
            Err(error) => {
                assert!(
                    matches!(error, StegoError::Image(ImageError::NotAnImage { .. })),
                    "{end}: {error:?}"
                );
            }
        }
        match embed(&params(&stego[..end], b"x", 1)) {
            Ok(embedded) => assert_eq!(embedded.png, from_whole_file, "{end}"),
            Err(StegoError::Image(ImageError::NotAnImage { .. })) => {}
            Err(error) => panic!("{end}: {error:?}"),
        }
    }
}

#[test]
fn other_formats_never_panic_when_truncated() {
    for format in [ImageFormat::Jpeg, ImageFormat::WebP, ImageFormat::Bmp] {
        let cover = encode_as(format);
        for end in (0..cover.len()).step_by(7) {
            // Some decoders accept a truncated file. Then the embed must work too.
            if let Ok(stego) = embed(&params(&cover[..end], b"x", 1)) {
                assert_eq!(extract(&stego.png, None), Ok(b"x".to_vec()), "{format:?} {end}");
            }
        }
    }
}

#[test]
fn a_corrupt_image_never_gives_a_wrong_secret() {
    let cover = file(&image(31, 17, 3, false, 1));
    let secret = noise(2, 120);
    let stego = embed(&params(&cover, &secret, 1)).unwrap().png;
    for bit in (0..stego.len() * 8).step_by(5) {
        let mut corrupt = stego.to_vec();
        corrupt[bit / 8] ^= 1 << (bit % 8);
        if let Ok(extracted) = extract(&corrupt, None) {
            assert_eq!(extracted, secret, "bit {bit}");
        }
    }
    // Corrupt single samples and re-encode, so that the PNG's own checksums stay valid.
    let intact = decode(&stego);
    for i in 0..intact.raster.len() {
        let mut corrupt = intact.clone();
        corrupt.raster[i] ^= 1;
        if let Ok(extracted) = extract(&file(&corrupt), None) {
            assert_eq!(extracted, secret, "sample {i}");
        }
    }
}

#[test]
fn out_of_range_parameters_are_rejected() {
    for bits in [0, 5, 255] {
        let error = StegoError::UnsupportedBits { bits };
        assert_eq!(embed(&params(default_cover(), b"", bits)), Err(error.clone()));
        assert_eq!(capacity(default_cover(), bits, false), Err(error));
    }
    let bytes = limits::SECRET_BYTES_MAX + 1;
    let secret = vec![0; usize::try_from(bytes).unwrap()];
    assert_eq!(
        embed(&params(default_cover(), &secret, 1)),
        Err(StegoError::SecretTooLarge { bytes, max_bytes: limits::SECRET_BYTES_MAX })
    );
}

#[test]
fn default_cover_has_the_expected_capacity() {
    let info = capacity(default_cover(), 1, false).unwrap();
    let expected = CoverInfo {
        width: 512,
        height: 512,
        channels: 3,
        lsb_per_channel: 1,
        capacity_bytes: 98_288,
    };
    assert_eq!(info, expected);
}

/// Reads the test vectors in `docs/format.md`: `name: value` lines in blocks that begin with
/// `vector`.
fn documented_vectors() -> Vec<std::collections::BTreeMap<&'static str, &'static str>> {
    include_str!("../../docs/format.md")
        .split("```text\nvector: ")
        .skip(1)
        .map(|block| {
            let block = block.split("```").next().unwrap();
            block.lines().skip(1).filter_map(|line| line.split_once(": ")).collect()
        })
        .collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let digits: String = text.split_whitespace().collect();
    (0..digits.len() / 2)
        .map(|i| u8::from_str_radix(&digits[2 * i..2 * i + 2], 16).unwrap())
        .collect()
}

#[test]
fn plain_test_vectors_match() {
    let raster: Vec<u8> = (0..960_u32).map(|i| (i * 37 + 11) as u8).collect();
    let shape = Shape { width: 16, height: 20, colours: 3, alpha: false, sample_bytes: 1 };
    let cover = file(&Image { shape, raster: raster.clone() });
    let vectors = documented_vectors();
    assert_eq!(vectors.len(), 2);
    for vector in vectors {
        let bits = vector["bits"].parse().unwrap();
        let secret = unhex(vector["secret"]);
        let frame = [unhex(vector["header"]), unhex(vector["body"])].concat();

        let mut written = raster.clone();
        let layout = PixelLayout::new(&shape);
        layout.write(&mut written, 0, BitsPerSample::ONE, &frame[..16]);
        layout.write(&mut written, 128, BitsPerSample::new(bits).unwrap(), &frame[16..]);
        let manual = file(&Image { shape, raster: written });
        assert_eq!(extract(&manual, None), Ok(secret.clone()));

        // Skip compressed vectors, because the deflate encoder's output may change between
        // versions.
        let compressed = frame[5] & 1 != 0;
        if !compressed {
            let stego = embed(&params(&cover, &secret, bits)).unwrap().png;
            // Compare samples, not files: the files are filtered differently.
            assert_eq!(decode(&stego), decode(&manual));
        }
    }
}

/// Returns the cover for the encrypted test vectors. One half is smooth and the other is textured.
fn vector_cover() -> Image {
    let shape = Shape { width: 96, height: 48, colours: 3, alpha: false, sample_bytes: 1 };
    let mut raster = Vec::new();
    for y in 0..shape.height {
        for x in 0..shape.width {
            let rough = if x < 48 { 0 } else { (x * 57 + y * 91 + x * y) % 64 };
            raster.extend((0..3).map(|channel| (x + 2 * y + 20 * channel + rough) as u8));
        }
    }
    Image { shape, raster }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Checks the images in `docs/vectors/` and their intermediate values in `docs/format.md`.
/// `STEGCLUSTER_REGENERATE=1` rewrites the images. On failure, prints the expected text.
#[test]
fn keyed_test_vectors_match() {
    let cover = vector_cover();
    let encoded = file(&cover);
    let correct = phrase("correct horse");
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/vectors");
    let document = include_str!("../../docs/format.md");
    let secret = b"Meet at the old mill.";
    let mut missing = String::new();
    for (name, seed, method, bits, passphrase) in [
        ("lsb-encrypted", "n1-0001", Method::Lsb, 2, Some(&correct)),
        ("spread-encrypted", "n1-0002", Method::Spread, 1, Some(&correct)),
        ("spread-open", "n1-0003", Method::Spread, 1, None),
        ("adaptive-encrypted", "n1-0004", Method::Adaptive, 1, Some(&correct)),
        ("adaptive-open", "n1-0005", Method::Adaptive, 1, None),
    ] {
        let path = dir.join(format!("{name}.png"));
        // `spread` is only read.
        if method != Method::Spread {
            let request = EmbedParams {
                passphrase,
                method: Some(method),
                seed: seed.as_bytes(),
                ..params(&encoded, secret, bits)
            };
            let stego = CODEC.embed(&request).unwrap().file;
            if std::env::var_os("STEGCLUSTER_REGENERATE").is_some() {
                std::fs::write(&path, &stego).unwrap();
            }
            let stored = std::fs::read(&path).unwrap();
            assert!(decode(&stored) == decode(&stego), "{name}: pixels differ");
        }
        let stored = std::fs::read(&path).unwrap();
        assert_eq!(extract(&stored, passphrase), Ok(secret.to_vec()), "{name}");

        let salt = embed::salt(&cover.shape, &cover.raster);
        let master = MasterKey::new(passphrase, &salt);
        let descriptor = envelope::PayloadDescriptor {
            flags: Default::default(),
            method,
            bits: BitsPerSample::new(bits).unwrap(),
            body_bytes: 37,
        };
        let ciphertext = envelope::seal(&master, seed.as_bytes(), &descriptor, secret);
        let mut block = format!("image: vectors/{name}.png\nseed: {seed}\n");
        if passphrase.is_some() {
            block += "passphrase: correct horse\n";
            block += &format!("salt: {}\n", hex(&salt));
        }
        block += &format!("master key: {}\n", hex(master.as_bytes()));
        block += &format!("key(\"head\", nonce): {}\n", {
            hex(master.expand(b"head", &ciphertext.nonce()).as_slice())
        });
        block += &format!("head: {}\nbody: {}\n", hex(&ciphertext.head), hex(&ciphertext.body));
        if !document.contains(&block) {
            missing += &format!("```text\n{block}```\n\n");
        }
    }
    assert!(missing.is_empty(), "docs/format.md should contain:\n\n{missing}");
}

/// Malicious files. Each must be rejected quickly, with a clear error, and without allocating
/// memory for the size that it declares.
mod hostile {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::ZlibEncoder;
    use stegcluster_fixtures::images::{PNG_SIGNATURE, write_png_chunk};

    use super::*;

    type Chunk<'a> = ([u8; 4], &'a [u8]);

    fn build_png(chunks: &[Chunk<'_>]) -> Vec<u8> {
        let mut file = PNG_SIGNATURE.to_vec();
        for (kind, content) in chunks {
            write_png_chunk(*kind, &mut file, |out| out.extend_from_slice(content));
        }
        file
    }

    fn header(width: u32, height: u32, rest: [u8; 5]) -> Vec<u8> {
        [&width.to_be_bytes()[..], &height.to_be_bytes(), &rest].concat()
    }

    fn zlib(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    /// 8-bit grey, not interlaced.
    const GREY: [u8; 5] = [8, 0, 0, 0, 0];

    /// Returns the results of every function that reads files: embed, extract, decode the whole
    /// image, and read it row by row.
    pub(super) fn read_all(file: &[u8]) -> [Result<(), StegoError>; 4] {
        READERS.map(|read| read(file))
    }

    type Reader = fn(&[u8]) -> Result<(), StegoError>;

    pub(super) const READERS: [Reader; 4] = [
        embed_nothing,
        |file| Codec::new(CoverCache::new(0)).extract(file, None).map(drop),
        |file| Ok(ImageFile::open(file)?.decode().map(drop)?),
        |file| Ok(RowReader::open(file)?.rows(u32::MAX).map(drop)?),
    ];

    fn embed_nothing(file: &[u8]) -> Result<(), StegoError> {
        let params = EmbedParams {
            cover: CoverFile::new(file),
            secret: b"",
            passphrase: None,
            method: Some(Method::Lsb),
            format: OutputFormat::Auto,
            bits: Some(1),
            seed: b"seed",
            metadata: MetadataPolicy::Keep,
            is_common: false,
            name: None,
        };
        Codec::new(CoverCache::new(0)).embed(&params).map(drop)
    }

    #[test]
    fn malformed_pngs_are_rejected() {
        let good = header(16, 16, GREY);
        let rows = zlib(&[0; 16 * 17]);
        let end: Chunk<'_> = (*b"IEND", b"");
        let broken_header = |rest| header(16, 16, rest);
        let headers = [
            ("width 0", header(0, 16, GREY)),
            ("height 0", header(16, 0, GREY)),
            ("width over 2^31", header(1 << 31, 1, GREY)),
            ("3 bits", broken_header([3, 0, 0, 0, 0])),
            ("colour type 1", broken_header([8, 1, 0, 0, 0])),
            ("colour type 7", broken_header([8, 7, 0, 0, 0])),
            ("4 bits of RGB", broken_header([4, 2, 0, 0, 0])),
            ("16 bits of palette", broken_header([16, 3, 0, 0, 0])),
            ("compression 1", broken_header([8, 0, 1, 0, 0])),
            ("filter set 1", broken_header([8, 0, 0, 1, 0])),
            ("interlace 2", broken_header([8, 0, 0, 0, 2])),
            ("a palette that is missing", broken_header([8, 3, 0, 0, 0])),
            ("too short a header", good[..12].to_vec()),
        ];
        for (name, header) in &headers {
            let file = build_png(&[(*b"IHDR", header), (*b"IDAT", &rows), end]);
            for result in read_all(&file) {
                let is_rejected = matches!(
                    result,
                    Err(StegoError::Image(ImageError::NotAnImage { .. })
                        | StegoError::Image(ImageError::TooManyPixels { .. }))
                );
                assert!(is_rejected, "{name}: {result:?}");
            }
        }
        let mut other_filter = [0; 16 * 17];
        other_filter[17] = 5;
        let other_filter = zlib(&other_filter);
        let mut not_zlib = rows.clone();
        not_zlib[0] = 0x79;
        let head: Chunk<'_> = (*b"IHDR", &good);
        let bodies: [(&str, &[Chunk<'_>]); 8] = [
            ("nothing", &[]),
            ("no header", &[(*b"IDAT", &rows), end]),
            ("no samples", &[head, end]),
            ("an unknown filter", &[head, (*b"IDAT", &other_filter), end]),
            ("too few rows", &[head, (*b"IDAT", &rows[..6]), end]),
            ("no zlib stream", &[head, (*b"IDAT", &not_zlib), end]),
            ("an unknown critical chunk", &[head, (*b"WHAT", b""), end]),
            ("a header that comes twice", &[head, head, end]),
        ];
        for (name, chunks) in bodies {
            for result in read_all(&build_png(chunks)) {
                assert!(
                    matches!(result, Err(StegoError::Image(ImageError::NotAnImage { .. }))),
                    "{name}: {result:?}"
                );
            }
        }
    }

    #[test]
    fn bad_idat_crc_fails_a_full_decode() {
        let rows = zlib(&[0; 16 * 17]);
        let mut file =
            build_png(&[(*b"IHDR", &header(16, 16, GREY)), (*b"IDAT", &rows), (*b"IEND", b"")]);
        assert!(ImageFile::open(&file).unwrap().decode().is_ok());
        let idat_crc = file.len() - 12 - 1;
        file[idat_crc] ^= 1;
        assert!(matches!(
            read_all(&file)[0],
            Err(StegoError::Image(ImageError::NotAnImage { .. }))
        ));
    }

    /// `IDAT` inflates to a thousand times the file size, but `IHDR` declares only a few rows.
    #[test]
    fn idat_bomb_is_not_inflated() {
        let bomb = zlib(&vec![0; 64 << 20]);
        let file =
            build_png(&[(*b"IHDR", &header(16, 16, GREY)), (*b"IDAT", &bomb), (*b"IEND", b"")]);
        // The decoder may or may not treat data after the last row as an error.
        let mut reader = RowReader::open(&file).unwrap();
        assert_eq!(reader.rows(16).map(<[u8]>::len), Ok(256));
        for result in read_all(&file) {
            let is_handled = matches!(
                result,
                Ok(())
                    | Err(StegoError::Image(ImageError::NotAnImage { .. }) | StegoError::NoPayload)
            );
            assert!(is_handled, "{result:?}");
        }
    }

    /// The header declares a large image, but the file is almost empty.
    #[test]
    fn huge_header_without_data_is_rejected() {
        for rest in [[16, 6, 0, 0, 0], [1, 0, 0, 0, 0], [8, 3, 0, 0, 1]] {
            let side = 8192;
            let file =
                build_png(&[(*b"IHDR", &header(side, side, rest)), (*b"IDAT", &zlib(b"\0"))]);
            for result in read_all(&file) {
                assert!(
                    matches!(result, Err(StegoError::Image(ImageError::NotAnImage { .. }))),
                    "{result:?}"
                );
            }
        }
        let file = build_png(&[(*b"IHDR", &header(1 << 20, 1 << 20, GREY)), (*b"IEND", b"")]);
        for result in read_all(&file) {
            assert!(
                matches!(result, Err(StegoError::Image(ImageError::TooManyPixels { .. }))),
                "{result:?}"
            );
        }
    }

    /// A colour profile is copied and unknown texts are skipped, without inflating either.
    #[test]
    fn compressed_metadata_is_not_inflated() {
        let rows = zlib(&[0; 20 * 21]);
        let bomb = zlib(&vec![0; 64 << 20]);
        let text = [b"Comment\0\0".as_slice(), &bomb].concat();
        let profile = [b"profile\0\0".as_slice(), &bomb].concat();
        let good = header(20, 20, GREY);
        let mut chunks: Vec<Chunk<'_>> = vec![(*b"IHDR", &good), (*b"iCCP", &profile)];
        chunks.extend([(*b"zTXt", text.as_slice()); 20]);
        chunks.extend(std::iter::repeat_n((*b"quit", b"".as_slice()), 100_000));
        chunks.extend([(*b"IDAT", rows.as_slice()), (*b"IEND", b"")]);
        let file = build_png(&chunks);
        let [embedded, ..] = read_all(&file);
        assert_eq!(embedded, Ok(()));
        let cover = PixelCover::open(ImageFile::open(&file).unwrap(), CoverFile::new(&file).sha256)
            .unwrap();
        assert!(cover.bytes() < 22 * text.len() + (1 << 20));
        // The colour profile stays; the texts are removed.
        let len = cover.encode(Vec::new(), MetadataPolicy::Drop).len();
        assert!(len < profile.len() + 2048, "{len}");
    }

    #[test]
    fn chunk_longer_than_its_file_is_rejected() {
        let mut file = build_png(&[(*b"IHDR", &header(16, 16, GREY))]);
        file.extend_from_slice(&0x7fff_ffff_u32.to_be_bytes());
        file.extend_from_slice(b"IDAT");
        for kind in [b"IDAT", b"tEXt", b"eXIf", b"iCCP"] {
            let i = file.len() - 4;
            file[i..].copy_from_slice(kind);
            for result in read_all(&file) {
                assert!(
                    matches!(result, Err(StegoError::Image(ImageError::NotAnImage { .. }))),
                    "{result:?}"
                );
            }
        }
    }

    /// Flips single bits in `IDAT` and recomputes its CRC. Decoding must neither panic nor hang.
    #[test]
    fn bit_flips_with_valid_crcs_are_handled() {
        let rows: Vec<u8> =
            (0..40 * 41_u32).map(|i| if i % 41 == 0 { 4 } else { i as u8 }).collect();
        let packed = zlib(&rows);
        let palette: Vec<u8> = (0..=255).cycle().take(768).collect();
        for rest in [[8, 0, 0, 0, 0], [8, 3, 0, 0, 0], [8, 0, 0, 0, 1]] {
            let good = header(40, 40, rest);
            for bit in (0..packed.len() * 8).step_by(3) {
                let mut corrupt = packed.clone();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                let chunks: [Chunk<'_>; 4] = [
                    (*b"IHDR", &good),
                    (*b"PLTE", &palette),
                    (*b"IDAT", &corrupt),
                    (*b"IEND", b""),
                ];
                for result in read_all(&build_png(&chunks)) {
                    let is_handled = matches!(
                        result,
                        Ok(())
                            | Err(StegoError::Image(ImageError::NotAnImage { .. })
                                | StegoError::NoPayload)
                    );
                    assert!(is_handled, "{result:?}");
                }
            }
        }
    }

    /// Each file is a valid signature, followed by nothing or by one repeated byte.
    #[test]
    fn incomplete_files_of_other_formats_are_rejected() {
        let prefixes: [&[u8]; 6] = [
            b"\xff\xd8\xff\xe0\0\x10JFIF\0",
            b"\xff\xd8\xff\xda",
            b"RIFF\xff\xff\xff\x7fWEBPVP8 \xff\xff\xff\x7f",
            b"RIFF\x20\0\0\0WEBPVP8L\x08\0\0\0\x2f\xff\xff\xff\xff",
            b"BM\xff\xff\xff\x7f\0\0\0\0\x36\0\0\0\x28\0\0\0\xff\xff\0\0\xff\xff\0\0\x01\0\x18\0",
            b"BM",
        ];
        for prefix in prefixes {
            for filler in [&[][..], &[0; 4096], &[0xff; 4096]] {
                for result in read_all(&[prefix, filler].concat()) {
                    assert!(result.is_err(), "{prefix:?}");
                }
            }
        }
    }
}

/// Tests the output format and the warnings for JPEG covers.
mod jpeg {
    use image::codecs::jpeg::JpegEncoder;
    use stegcluster_types::Format;

    use super::*;

    /// Returns the built-in cover, or its upper left part, as a JPEG.
    fn photo(side: u32) -> Vec<u8> {
        let image = image::load_from_memory(default_cover()).unwrap().crop_imm(0, 0, side, side);
        let mut file = Vec::new();
        image.write_with_encoder(JpegEncoder::new_with_quality(&mut file, 85)).unwrap();
        file
    }

    fn params<'a>(cover: &'a [u8], secret: &'a [u8]) -> EmbedParams<'a> {
        EmbedParams {
            cover: CoverFile::new(cover),
            secret,
            name: None,
            passphrase: None,
            method: None,
            format: OutputFormat::Auto,
            bits: None,
            seed: b"seed",
            metadata: MetadataPolicy::Drop,
            is_common: false,
        }
    }

    fn codec() -> Codec {
        Codec::new(CoverCache::new(64 << 20))
    }

    #[test]
    fn output_format_defaults_to_the_cover_format() {
        use OutputFormat::{Auto, Jpeg, Png};
        let (photo, codec) = (photo(256), codec());
        let passphrase = Passphrase::new("ladder violet oyster mango".into()).unwrap();
        for (method, bits, format, encrypted, expected) in [
            (None, None, Auto, false, Ok(Method::Jpeg)),
            (None, Some(1), Auto, true, Ok(Method::Jpeg)),
            (None, None, Jpeg, true, Ok(Method::Jpeg)),
            (Some(Method::Jpeg), None, Auto, true, Ok(Method::Jpeg)),
            (None, None, Png, false, Ok(Method::Lsb)),
            (None, None, Png, true, Ok(Method::Adaptive)),
            (None, Some(2), Auto, false, Ok(Method::Lsb)),
            (Some(Method::Lsb), None, Auto, true, Ok(Method::Lsb)),
            (
                Some(Method::Lsb),
                None,
                Jpeg,
                false,
                Err(StegoError::FormatMismatch { method: Method::Lsb }),
            ),
            (
                Some(Method::Jpeg),
                None,
                Png,
                true,
                Err(StegoError::FormatMismatch { method: Method::Jpeg }),
            ),
        ] {
            let case = format!("{method:?} {bits:?} {format:?} {encrypted}");
            let passphrase = encrypted.then_some(&passphrase);
            let request =
                EmbedParams { method, bits, format, passphrase, ..params(&photo, b"secret") };
            let stego = codec.embed(&request);
            assert_eq!(
                stego.as_ref().map(|stego| stego.method).map_err(Clone::clone),
                expected,
                "{case}"
            );
            let Ok(StegoImage { file, method, warnings, cover_info, .. }) = stego else { continue };
            assert_eq!(sniff_mime(&file), Format::for_method(method).media_type(), "{case}");
            assert_eq!(codec.extract(&file, passphrase).unwrap().bytes, b"secret", "{case}");
            assert_eq!((cover_info.width, cover_info.height), (256, 256));
            let risk = match method {
                _ if !encrypted => Some(Risk::NoPassphrase),
                Method::Jpeg => None,
                _ => Some(Risk::NoSafeSize(NoSafeSize::DecodedJpeg)),
            };
            assert_eq!(warnings, Vec::from_iter(risk.map(EmbedWarning::Risk)), "{case}");
        }
        for (method, format) in [(None, Jpeg), (Some(Method::Jpeg), Auto)] {
            let request = EmbedParams { method, format, ..params(default_cover(), b"secret") };
            assert_eq!(codec.embed(&request).unwrap().method, Method::Jpeg);
        }
    }

    #[test]
    fn secret_too_large_for_a_jpeg_becomes_a_png_only_without_passphrase() {
        let (photo, codec) = (photo(128), codec());
        let secret = noise(1, 2000);
        let stego = codec.embed(&params(&photo, &secret)).unwrap();
        assert_eq!(stego.method, Method::Lsb);
        assert!(matches!(
            stego.warnings[..],
            [EmbedWarning::JpegTooSmall { available_bytes: 100..400 }, EmbedWarning::Risk(_)]
        ));
        assert_eq!(codec.extract(&stego.file, None).unwrap().bytes, secret);

        let passphrase = Passphrase::new("ladder violet oyster mango".into()).unwrap();
        let request = EmbedParams { passphrase: Some(&passphrase), ..params(&photo, &secret) };
        let error = codec.embed(&request).unwrap_err();
        let StegoError::CoverTooSmall { method, available_bytes, ref fits, larger, .. } = error
        else {
            panic!("{error:?}");
        };
        assert_eq!((method, fits[0].method), (Method::Jpeg, Method::Adaptive));
        assert!(error.to_string().contains("reveals that it was changed"), "{error}");
        let (width, height) = larger.unwrap();
        assert!((300..400).contains(&width) && (300..400).contains(&height), "{width}x{height}");

        let full = EmbedParams { secret: &secret[..available_bytes as usize], ..request };
        let warnings = codec.embed(&full).unwrap().warnings;
        assert!(matches!(warnings[..], [EmbedWarning::Risk(_)]));
    }

    #[test]
    fn cover_that_loses_frames_gets_a_warning() {
        let cover = include_bytes!("../imaging/codecs/testdata/frames.webp");
        let warnings = codec().embed(&params(cover, b"x")).unwrap().warnings;
        assert_eq!(warnings[1..], [EmbedWarning::Loss(Loss::Frames)]);
    }

    #[test]
    fn pixels_that_were_a_jpeg_are_recognised() {
        let photo = photo(256);
        let passphrase = Passphrase::new("ladder violet oyster mango".into()).unwrap();
        let decoded = png::encode(&ImageFile::open(&photo).unwrap().decode().unwrap());
        for (cover, was_jpeg) in [(&decoded[..], true), (default_cover(), false)] {
            let request = EmbedParams { passphrase: Some(&passphrase), ..params(cover, b"secret") };
            let stego = codec().embed(&request).unwrap();
            assert_eq!(
                stego.warnings,
                Vec::from_iter(
                    was_jpeg
                        .then_some(EmbedWarning::Risk(Risk::NoSafeSize(NoSafeSize::DecodedJpeg)))
                )
            );
            assert_eq!(safe_capacity(cover, None, None, true).unwrap().was_jpeg, was_jpeg);
        }
    }

    #[test]
    fn jpeg_capacity_reports_the_safe_size() {
        let photo = photo(512);
        let response = safe_capacity(&photo, None, None, true).unwrap();
        let jpeg = &response.methods[0];
        assert_eq!((response.method, jpeg.method), (Method::Jpeg, Method::Jpeg));
        assert_eq!(response.cover.capacity_bytes, jpeg.capacity_bytes);
        assert!((50..500).contains(&jpeg.safe_bytes.unwrap()), "{jpeg:?}");
        assert_eq!(response.methods.len(), 6);
    }

    #[test]
    fn a_second_embed_finds_the_coefficients_in_the_cache() {
        let (photo, codec) = (photo(256), codec());
        let cover = CoverFile::new(&photo);
        assert!(codec.probe_cached(&cover).is_none());
        let first = codec.embed(&params(&photo, b"secret")).unwrap();
        let info = codec.probe_cached(&cover).unwrap();
        assert!(info.dct_cached);
        codec.cache.take_stats();
        assert_eq!(codec.embed(&params(&photo, b"secret")).unwrap(), first);
        let report = codec.cache.take_stats();
        assert_eq!((report.hits, report.misses, report.entries), (1, 0, 1));
        assert_eq!(
            Codec::new(CoverCache::new(0)).embed(&params(&photo, b"secret")).unwrap(),
            first
        );
        // The same file can be in the cache as pixels, too.
        codec.embed(&EmbedParams { format: OutputFormat::Png, ..params(&photo, b"x") }).unwrap();
        let info = codec.probe_cached(&cover).unwrap();
        assert!(info.dct_cached);
    }

    #[test]
    fn jpeg_keeps_its_metadata_only_on_request() {
        let plain = photo(128);
        let comment = b"\xff\xfe\0\x0fmade in Paris";
        let file = [&plain[..2], comment, &plain[2..]].concat();
        for (metadata, kept) in [(MetadataPolicy::Keep, true), (MetadataPolicy::Drop, false)] {
            let stego =
                codec().embed(&EmbedParams { metadata, ..params(&file, b"secret") }).unwrap();
            let stego = stego.file;
            assert_eq!(
                stego.windows(13).any(|bytes| bytes == b"made in Paris"),
                kept,
                "{metadata:?}"
            );
            assert_eq!(codec().extract(&stego, None).unwrap().bytes, b"secret");
        }
    }

    #[test]
    fn corrupt_jpegs_are_rejected_or_round_trip() {
        let photo = photo(64);
        // The end marker may be missing.
        for end in (0..photo.len() - 2).step_by(97) {
            hostile::read_all(&photo[..end]).into_iter().for_each(drop);
            let cover = &photo[..end];
            let stego = codec().embed(&params(cover, b""));
            assert!(
                matches!(
                    stego,
                    Err(StegoError::Image(
                        ImageError::NotAnImage { .. } | ImageError::Corrupt { .. }
                    ))
                ),
                "{end}: {stego:?}"
            );
        }
        for i in (2..photo.len()).step_by(41) {
            let mut cover = photo.clone();
            cover[i] ^= 0x55;
            if let Ok(stego) = codec().embed(&params(&cover, b"secret")) {
                assert_eq!(codec().extract(&stego.file, None).unwrap().bytes, b"secret");
            }
        }
    }

    #[test]
    fn jpeg_test_vectors_match() {
        let codec = Codec::new(CoverCache::new(0));
        let passphrase = Passphrase::new("correct horse".to_owned()).unwrap();
        let encrypted = include_bytes!("../../docs/vectors/jpeg-encrypted.jpg");
        let unencrypted = include_bytes!("../../docs/vectors/jpeg-open.jpg");
        let secret = b"Meet at the old mill.";
        assert_eq!(codec.extract(encrypted, Some(&passphrase)).unwrap().bytes, secret);
        assert_eq!(codec.extract(unencrypted, None).unwrap().bytes, secret);
        assert_eq!(codec.extract(encrypted, None), Err(StegoError::NoPayload));
    }
}

/// Runs every decoding path on all PNG colour types, depths and interlace methods (like Willem van
/// Schaik's PngSuite), and on other formats. Each image, intact or corrupt, must be decoded or
/// rejected with the right error.
mod suite {
    use std::io::Write;
    use std::path::Path;

    use flate2::Compression;
    use flate2::write::ZlibEncoder;
    use stegcluster_fixtures::images::{PNG_SIGNATURE, write_png_chunk};
    use stegcluster_imaging::ImageError;

    use super::hostile::{READERS, read_all};
    use crate::StegoError;

    const SIDE: u32 = 13;
    /// The `(x, y, x step, y step)` of each Adam7 pass (PNG specification, section 8.2).
    const ADAM7: [(u32, u32, u32, u32); 7] = [
        (0, 0, 8, 8),
        (4, 0, 8, 8),
        (0, 4, 4, 8),
        (2, 0, 4, 4),
        (0, 2, 2, 4),
        (1, 0, 2, 2),
        (0, 1, 1, 2),
    ];

    /// The chunks of a PNG, in order.
    type Chunks = Vec<([u8; 4], Vec<u8>)>;

    /// Colour type, depth, and samples per pixel.
    const KINDS: [(u8, u8, u32); 15] = [
        (0, 1, 1),
        (0, 2, 1),
        (0, 4, 1),
        (0, 8, 1),
        (0, 16, 1),
        (2, 8, 3),
        (2, 16, 3),
        (3, 1, 1),
        (3, 2, 1),
        (3, 4, 1),
        (3, 8, 1),
        (4, 8, 2),
        (4, 16, 2),
        (6, 8, 4),
        (6, 16, 4),
    ];

    fn chunks((colour, depth, samples): (u8, u8, u32), interlaced: bool) -> Chunks {
        let header = [
            &SIDE.to_be_bytes()[..],
            &SIDE.to_be_bytes(),
            &[depth, colour, 0, 0, u8::from(interlaced)],
        ];
        let mut chunks: Chunks =
            vec![(*b"IHDR", header.concat()), (*b"gAMA", 45455_u32.to_be_bytes().to_vec())];
        if colour == 3 {
            let entries = 1_usize << depth;
            chunks.push((*b"PLTE", (0..entries * 3).map(|i| i as u8).collect()));
            chunks.push((*b"tRNS", vec![7; entries / 2]));
        }
        chunks.push((*b"tEXt", b"Comment\0of no use".to_vec()));
        let passes: &[_] = if interlaced { &ADAM7 } else { &[(0, 0, 1, 1)] };
        let mut rows = Vec::new();
        for (x, y, step_x, step_y) in passes {
            let (columns, lines) = ((SIDE - x).div_ceil(*step_x), (SIDE - y).div_ceil(*step_y));
            let bytes = (columns * samples * u32::from(depth)).div_ceil(8);
            for line in 0..lines {
                rows.push((line % 5) as u8);
                rows.extend((0..bytes).map(|i| (i * 37 + line * 11) as u8));
            }
        }
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&rows).unwrap();
        let packed = encoder.finish().unwrap();
        // The samples may be divided into several chunks, and some of them may be empty.
        let (first, second) = packed.split_at(packed.len() / 2);
        chunks.extend([first, &[], second].map(|piece| (*b"IDAT", piece.to_vec())));
        chunks.push((*b"tIME", vec![7, 234, 1, 1, 0, 0, 0]));
        chunks.push((*b"IEND", Vec::new()));
        chunks
    }

    /// Returns the file, and the position where each chunk begins.
    fn build_png(chunks: &Chunks) -> (Vec<u8>, Vec<usize>) {
        let (mut file, mut starts) = (PNG_SIGNATURE.to_vec(), Vec::new());
        for (kind, content) in chunks {
            starts.push(file.len());
            write_png_chunk(*kind, &mut file, |out| out.extend_from_slice(content));
        }
        (file, starts)
    }

    fn all_kinds() -> impl Iterator<Item = (String, Chunks)> {
        [false, true].into_iter().flat_map(|interlaced| {
            KINDS.map(|kind| {
                let (colour, depth, _) = kind;
                (
                    format!("colour {colour}, {depth} bits, interlaced: {interlaced}"),
                    chunks(kind, interlaced),
                )
            })
        })
    }

    /// Asserts that every decoding path succeeds or returns a client error (HTTP 413, 415 or 422).
    #[track_caller]
    fn assert_handled(name: &str, file: &[u8]) {
        for result in read_all(file) {
            assert_expected(name, &result);
        }
    }

    fn assert_expected(name: &str, result: &Result<(), StegoError>) {
        let is_handled = matches!(
            result,
            Ok(())
                | Err(StegoError::Image(ImageError::NotAnImage { .. })
                    | StegoError::Image(ImageError::Corrupt { .. })
                    | StegoError::Image(ImageError::Unsupported { .. })
                    | StegoError::Image(ImageError::SideTooLong { .. })
                    | StegoError::Image(ImageError::TooManyPixels { .. })
                    | StegoError::Image(ImageError::TooLarge { .. })
                    | StegoError::CoverTooSmall { .. }
                    | StegoError::NoPayload)
        );
        assert!(is_handled, "{name}: {result:?}");
    }

    #[test]
    fn every_kind_of_png_is_read() {
        for (name, chunks) in all_kinds() {
            let (file, _) = build_png(&chunks);
            let [embedded, extracted, decoded, streamed] = read_all(&file);
            assert_eq!((embedded, decoded, streamed), (Ok(()), Ok(()), Ok(())), "{name}");
            assert_eq!(extracted, Err(StegoError::NoPayload), "{name}");
        }
    }

    #[test]
    fn png_is_rejected_if_it_ends_within_its_pixels() {
        for (name, chunks) in all_kinds() {
            let (file, starts) = build_png(&chunks);
            let boundaries = starts.iter().flat_map(|start| [*start, start + 4, start + 8]);
            let positions = boundaries.chain((0..file.len()).step_by(5)).chain([file.len() - 1]);
            let decode = |file| stegcluster_imaging::decode::ImageFile::open(file)?.decode();
            let last_pixels = chunks.iter().rposition(|(kind, _)| kind == b"IDAT").unwrap();
            for end in positions.filter(|end| *end < file.len()) {
                let [embedded, _, decoded, _] = read_all(&file[..end]);
                assert_eq!(embedded, decoded, "{name}, truncated at {end}");
                match decode(&file[..end]) {
                    Err(ImageError::NotAnImage { .. }) if end < starts[last_pixels + 1] => {}
                    result => assert_eq!(result, decode(&file), "{name}, truncated at {end}"),
                }
                assert_handled(&name, &file[..end]);
            }
        }
    }

    #[test]
    fn bad_crcs_and_corrupt_bytes_are_handled() {
        for (name, chunks) in all_kinds() {
            let (file, starts) = build_png(&chunks);
            let mut ends = starts[1..].to_vec();
            ends.push(file.len());
            for (end, (kind, _)) in ends.iter().zip(&chunks) {
                let mut corrupt = file.clone();
                corrupt[end - 1] ^= 1;
                assert_handled(&name, &corrupt);
                if matches!(kind, b"IHDR" | b"PLTE") {
                    let [_, _, decoded, _] = read_all(&corrupt);
                    assert!(
                        matches!(decoded, Err(StegoError::Image(ImageError::NotAnImage { .. }))),
                        "{name}: {kind:?}"
                    );
                }
            }
            for i in 0..file.len() {
                let mut corrupt = file.clone();
                corrupt[i] ^= 0x55;
                assert_handled(&name, &corrupt);
            }
        }
    }

    /// `IHDR` has wrong dimensions but a valid CRC.
    #[test]
    fn wrong_ihdr_dimensions_are_handled() {
        for (name, chunks) in all_kinds() {
            for (width, height) in [
                (SIDE + 1, SIDE),
                (SIDE, SIDE + 1),
                (SIDE - 1, SIDE),
                (SIDE, 1),
                (1, SIDE),
                (1, 1),
                (0, 0),
                (u32::MAX, 1),
                (1, i32::MAX as u32),
                (8191, 8191),
                (1 << 26, 1),
            ] {
                let mut chunks = chunks.clone();
                chunks[0].1[..4].copy_from_slice(&width.to_be_bytes());
                chunks[0].1[4..8].copy_from_slice(&height.to_be_bytes());
                assert_handled(&format!("{name}, {width}x{height}"), &build_png(&chunks).0);
            }
        }
    }

    /// Chunks are missing, repeated, out of order, too long or too short.
    #[test]
    fn malformed_chunk_sequences_are_handled() {
        for (name, chunks) in all_kinds() {
            for i in 0..chunks.len() {
                let mut missing = chunks.clone();
                missing.remove(i);
                assert_handled(&name, &build_png(&missing).0);
                let mut twice = chunks.clone();
                twice.insert(i, chunks[i].clone());
                assert_handled(&name, &build_png(&twice).0);
                let mut swapped = chunks.clone();
                swapped.swap(i, (i + 1) % chunks.len());
                assert_handled(&name, &build_png(&swapped).0);
                for bytes in [0, 1, 100_000] {
                    let mut resized = chunks.clone();
                    resized[i].1.resize(bytes, 0xa5);
                    assert_handled(&name, &build_png(&resized).0);
                }
            }
        }
    }

    /// Tries animated PNGs whose first frame has a valid or invalid size and offset.
    #[test]
    fn animated_pngs_are_handled() {
        let still = chunks((6, 8, 4), false);
        for frame in [
            (SIDE, SIDE, 0, 0),
            (1, 1, 5, 5),
            (SIDE, SIDE, 1, 1),
            (u32::MAX, 1, 0, 0),
            (0, 0, 0, 0),
        ] {
            for plays in [0_u32, 1, u32::MAX] {
                let (width, height, x, y) = frame;
                let control = [0, width, height, x, y].map(u32::to_be_bytes).concat();
                let control = [&control[..], &[0, 1, 0, 100, 0, 0]].concat();
                let mut chunks = still.clone();
                chunks.insert(
                    1,
                    (*b"acTL", [plays.max(1).to_be_bytes(), plays.to_be_bytes()].concat()),
                );
                let samples = chunks.iter().position(|(kind, _)| kind == b"IDAT").unwrap();
                chunks.insert(samples, (*b"fcTL", control));
                assert_handled(&format!("{frame:?}"), &build_png(&chunks).0);
            }
        }
    }

    /// Returns the seed files of the fuzz targets: small files of every format.
    fn fuzz_seeds() -> Vec<(String, Vec<u8>)> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/seeds/decode");
        let mut files: Vec<_> = std::fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_none_or(|extension| extension != "png"))
            .map(|path| (path.display().to_string(), std::fs::read(&path).unwrap()))
            .collect();
        files.sort();
        assert!(files.len() > 6);
        files
    }

    #[test]
    fn truncated_or_corrupt_other_formats_are_handled() {
        for (name, file) in fuzz_seeds() {
            assert_handled(&name, &file);
            // Only JPEG has several parsers. For the other formats, the readers call the same
            // decoder, so they take turns.
            let readers_per_file = if name.ends_with("jpg") { READERS.len() } else { 1 };
            let mut readers = READERS.iter().cycle();
            let mut check = |file: &[u8]| {
                for read in readers.by_ref().take(readers_per_file) {
                    assert_expected(&name, &read(file));
                }
            };
            // `make fuzz` changes these files in far more ways.
            for i in (0..file.len()).step_by(7) {
                check(&file[..i]);
                let mut corrupt = file.clone();
                corrupt[i] ^= 0xff;
                check(&corrupt);
                corrupt[i] = 0xff;
                check(&corrupt);
            }
        }
    }

    /// Tries unusual and invalid sampling factors and image sizes.
    #[test]
    fn invalid_jpeg_frame_headers_are_handled() {
        for (name, file) in fuzz_seeds().into_iter().filter(|(name, _)| name.ends_with("jpg")) {
            let frame =
                file.windows(2).position(|pair| matches!(pair, [0xff, 0xc0..=0xc2])).unwrap();
            let components = usize::from(file[frame + 9]);
            for factors in [0x00, 0x01, 0x10, 0x14, 0x33, 0x41, 0x44, 0x4f, 0xff] {
                for component in 0..components {
                    let mut odd = file.clone();
                    odd[frame + 11 + component * 3] = factors;
                    assert_handled(&name, &odd);
                }
            }
            for (width, height) in
                [(0_u16, 1_u16), (1, 0), (65535, 65535), (65535, 1), (2500, 2500)]
            {
                let mut odd = file.clone();
                odd[frame + 5..frame + 7].copy_from_slice(&height.to_be_bytes());
                odd[frame + 7..frame + 9].copy_from_slice(&width.to_be_bytes());
                assert_handled(&name, &odd);
            }
        }
    }
}
