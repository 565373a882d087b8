//! Tests JPEG output from covers in other formats.

use stegcluster_fixtures::images::noise;
use stegcluster_imaging::decode::Shape;
use stegcluster_imaging::jpeg::{DctPlane, Jpeg, UNQUANTISED_SCALE, luma_steps};
use stegcluster_imaging::png;

use super::*;
use crate::{
    Codec, EmbedParams, EmbedWarning, Method, OutputFormat, Passphrase, StegoImage, default_cover,
    safe_capacity,
};

const HEIC: &[u8] = include_bytes!("../../imaging/codecs/testdata/turned.heic");
const AVIF: &[u8] = include_bytes!("../../imaging/codecs/testdata/turned.avif");
const TIFF: &[u8] = include_bytes!("../../imaging/codecs/testdata/turned.tif");
const TRANSPARENT_AVIF: &[u8] = include_bytes!("../../imaging/codecs/testdata/p3_alpha.avif");

fn params<'a>(cover: &'a [u8], secret: &'a [u8]) -> EmbedParams<'a> {
    EmbedParams {
        cover: CoverFile::new(cover),
        secret,
        name: None,
        passphrase: None,
        method: None,
        format: OutputFormat::Jpeg,
        bits: None,
        seed: b"seed",
        metadata: MetadataPolicy::Drop,
        is_common: false,
    }
}

fn codec() -> Codec {
    Codec::new(CoverCache::new(64 << 20))
}

fn passphrase() -> Passphrase {
    Passphrase::new("correct horse".to_owned()).unwrap()
}

/// Embeds, and checks that the secret can be extracted.
fn embed(params: &EmbedParams<'_>) -> StegoImage {
    let stego = codec().embed(params).unwrap();
    assert_eq!(codec().extract(&stego.file, params.passphrase).unwrap().bytes, params.secret);
    stego
}

fn decode(file: &[u8]) -> Image {
    ImageFile::open(file).unwrap().decode_upright().unwrap()
}

fn luma(jpeg: &[u8]) -> DctPlane {
    Jpeg::read(jpeg, u64::MAX).unwrap().luma().clone()
}

fn losses(stego: &StegoImage) -> Vec<Loss> {
    let loss = |warning: &EmbedWarning| match warning {
        EmbedWarning::Loss(loss) => Some(loss.clone()),
        _ => None,
    };
    stego.warnings.iter().filter_map(loss).collect()
}

/// Returns the built-in photo as a lossy WebP.
fn webp() -> Vec<u8> {
    let encoder =
        stegcluster_imaging::lossy::LossyEncoder { format: LossyFormat::WebP, quality: 90 };
    encoder.encode(&decode(default_cover()), &ImageMetadata::default()).unwrap()
}

#[test]
fn changes_round_the_other_way_near_a_boundary() {
    let clean = compress(&decode(default_cover()), quality::DEFAULT).unwrap();
    let passphrase = passphrase();
    let secret = noise(1, 1000);
    let stego =
        embed(&EmbedParams { passphrase: Some(&passphrase), ..params(default_cover(), &secret) });
    let before = luma(&clean.file);
    let after = luma(&stego.file);
    let changed = (0..before.values.len()).filter(|&i| before.values[i] != after.values[i]);
    let error = |i: usize| {
        let step = f64::from(before.steps[i % 64] * UNQUANTISED_SCALE);
        (f64::from(clean.unquantised[i]) / step - f64::from(after.values[i])).abs()
    };
    let errors: Vec<f64> = changed.map(error).collect();
    assert!(errors.len() > 1000 && errors.iter().all(|error| (0.5..=1.0).contains(error)));
    // Changes without side information leave a mean error of 1.
    let mean = errors.iter().sum::<f64>() / errors.len() as f64;
    assert!(mean < 0.6, "{mean}");
    // All segments after JFIF are those of libjpeg, in the same order.
    let segments = &clean.file[20..623];
    assert!(stego.file.windows(segments.len()).any(|bytes| bytes == segments));
}

#[test]
fn flat_and_saturated_blocks_stay_unchanged() {
    let mut image = decode(default_cover());
    let band_bytes = 64 * image.shape.row_bytes();
    for (band, level) in image.raster.chunks_mut(band_bytes).zip([0, 131, 255]) {
        band.fill(level);
    }
    let passphrase = passphrase();
    let cover = png::encode(&image);
    let secret = noise(1, 500);
    let stego = embed(&EmbedParams { passphrase: Some(&passphrase), ..params(&cover, &secret) });
    let after = luma(&stego.file);
    let flat = &after.values.as_chunks::<64>().0[..3 * 8 * after.blocks_wide];
    assert_eq!(flat.iter().filter(|block| block[1..] != [0; 63]).count(), 0);
}

#[test]
fn decoded_jpeg_gets_its_earlier_quality() {
    let photo = decode(default_cover());
    for (earlier, expected) in [(40, 40), (75, 75), (83, 83), (90, 90), (96, quality::DEFAULT)] {
        let cover = png::encode(&decode(&compress(&photo, earlier).unwrap().file));
        let stego = embed(&params(&cover, b"secret"));
        assert_eq!(luma(&stego.file).steps, luma_steps(expected), "quality {earlier}");
    }
}

#[test]
fn repeated_blocks_do_not_lower_the_quality() {
    let mut image = decode(default_cover());
    let row_bytes = image.shape.row_bytes();
    // Stripes with a period of one block fill most of the image.
    for (i, sample) in image.raster[..400 * row_bytes].iter_mut().enumerate() {
        *sample = if (i % row_bytes / 3) % 8 < 3 { 90 } else { 150 };
    }
    let cover = png::encode(&decode(&compress(&image, 95).unwrap().file));
    assert_eq!(luma(&embed(&params(&cover, b"")).file).steps, luma_steps(quality::DEFAULT));
}

#[test]
fn no_step_is_finer_than_in_an_earlier_jpeg_with_its_own_table() {
    let mut jpeg = compress(&decode(default_cover()), 75).unwrap().file;
    // Replace the first five AC steps. The luma table follows the JFIF segment.
    jpeg[26..31].fill(7);
    jpeg[31..46].iter_mut().for_each(|step| *step -= 1);
    let earlier = luma(&jpeg).steps;
    let stego = embed(&params(&png::encode(&decode(&jpeg)), b"secret"));
    let steps = luma(&stego.file).steps;
    let modes = crate::method::adaptive::MODES.map(usize::from);
    assert!(modes.iter().all(|&mode| steps[mode] >= earlier[mode]), "{steps:?}");
}

#[test]
fn lossy_opaque_covers_default_to_jpeg() {
    let webp = webp();
    for (index, (cover, method)) in [
        (&webp[..], Method::Jpeg),
        (HEIC, Method::Jpeg),
        (AVIF, Method::Jpeg),
        (TRANSPARENT_AVIF, Method::Lsb),
        (TIFF, Method::Lsb),
        (default_cover(), Method::Lsb),
    ]
    .into_iter()
    .enumerate()
    {
        let capacity = safe_capacity(cover, None, None, false).unwrap();
        assert_eq!(capacity.method, method, "cover {index}");
        assert_eq!(capacity.methods[0].method, Method::Jpeg);
        assert!(capacity.methods[0].safe_bytes.is_some());
    }
    let request = EmbedParams { format: OutputFormat::Auto, ..params(&webp, b"secret") };
    assert_eq!(embed(&request).method, Method::Jpeg);
    assert_eq!(embed(&EmbedParams { format: OutputFormat::Png, ..request }).method, Method::Lsb);
}

#[test]
fn result_does_not_depend_on_the_cache() {
    let webp = webp();
    let codec = codec();
    let request = EmbedParams { format: OutputFormat::Auto, ..params(&webp, b"secret") };
    let expected = Codec::new(CoverCache::new(0)).embed(&request).unwrap();
    codec.embed(&EmbedParams { format: OutputFormat::Png, ..request }).unwrap();
    for is_cached in [false, true] {
        assert_eq!(codec.probe_cached(&request.cover).unwrap().dct_cached, is_cached);
        assert_eq!(codec.embed(&request).unwrap(), expected);
    }
}

#[test]
fn large_secret_gives_a_png_only_by_default_and_without_passphrase() {
    let webp = webp();
    let passphrase = passphrase();
    let capacity = safe_capacity(&webp, None, None, true).unwrap().cover.capacity_bytes as usize;
    let secret = noise(1, capacity + 1);
    embed(&params(&webp, &secret[..capacity]));
    let by_default = EmbedParams { format: OutputFormat::Auto, ..params(&webp, &secret) };
    let stego = embed(&by_default);
    assert_eq!(stego.method, Method::Lsb);
    assert!(matches!(stego.warnings[0], EmbedWarning::JpegTooSmall { .. }));
    let encrypted = EmbedParams { passphrase: Some(&passphrase), ..by_default };
    for request in [params(&webp, &secret), encrypted] {
        assert!(matches!(codec().embed(&request), Err(StegoError::CoverTooSmall { .. })));
    }
}

#[test]
fn lost_transparency_and_depth_are_reported() {
    let photo = decode(default_cover());
    let with_alpha = |alpha: u8| {
        let pixels = photo.raster.as_chunks().0.iter();
        let raster = pixels.flat_map(|&[red, green, blue]| [red, green, blue, alpha]).collect();
        Image { shape: Shape { alpha: true, ..photo.shape }, raster }
    };
    let raster = photo.raster.iter().flat_map(|&sample| [sample; 2]).collect();
    let deep = Image { shape: Shape { sample_bytes: 2, ..photo.shape }, raster };
    let opaque = embed(&params(default_cover(), b"secret")).file;
    for (image, loss, is_same) in [
        (with_alpha(255), None, true),
        (with_alpha(100), Some(Loss::Transparency), false),
        (deep, Some(Loss::BitDepth), true),
    ] {
        let cover = png::encode(&image);
        let stego = embed(&params(&cover, b"secret"));
        assert_eq!(losses(&stego), Vec::from_iter(loss));
        assert_eq!(luma(&stego.file) == luma(&opaque), is_same);
        let [before, after] = [&cover, &stego.file].map(|file| ImageFile::open(file).unwrap());
        let psnr_db = crate::changes(before, after).unwrap().unwrap().psnr_db.unwrap();
        assert!(psnr_db > 30.0, "{psnr_db}");
    }
}

#[test]
fn orientation_is_applied_and_the_author_stays_only_on_request() {
    let mut file = Vec::new();
    let mut info = ::png::Info::with_size(160, 96);
    // An EXIF block whose only entry is the orientation 6.
    let exif = b"MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\0\0\0\0";
    info.exif_metadata = Some(exif.to_vec().into());
    let mut encoder = ::png::Encoder::with_info(&mut file, info).unwrap();
    encoder.add_text_chunk("Author".to_owned(), "Ada Lovelace".to_owned()).unwrap();
    encoder.set_source_gamma(::png::ScaledFloat::new(1.0));
    encoder.write_header().unwrap().write_image_data(&noise(1, 160 * 96)).unwrap();
    for (metadata, is_kept) in [(MetadataPolicy::Drop, false), (MetadataPolicy::Keep, true)] {
        let stego = embed(&EmbedParams { metadata, ..params(&file, b"secret") });
        let result = ImageFile::open(&stego.file).unwrap();
        assert_eq!([result.shape(), result.upright_shape()], [Shape::grey(96, 160); 2]);
        assert_eq!(stego.file.windows(12).any(|text| text == b"Ada Lovelace"), is_kept);
        assert_eq!(losses(&stego), [Loss::ColourSpace]);
    }
}

#[test]
fn colour_profile_is_kept() {
    let cover = Precover::open(ImageFile::open(TRANSPARENT_AVIF).unwrap()).unwrap();
    let plain = compress(&decode(default_cover()), 85).unwrap().file;
    let (file, _) = cover.conversion.add_metadata(&plain, MetadataPolicy::Drop);
    assert!(ImageFile::open(&file).unwrap().metadata().has_profile());
}

#[test]
fn cover_with_too_long_a_side_has_no_jpeg() {
    let cover = png::encode(&Image { shape: Shape::grey(65_501, 8), raster: vec![0; 65_501 * 8] });
    let error = StegoError::TooLongForJpeg { max_pixels: 65_500 };
    assert_eq!(codec().embed(&params(&cover, b"")).err(), Some(error.clone()));
    assert_eq!(safe_capacity(&cover, Some(Method::Jpeg), None, true).err(), Some(error));
    let methods = safe_capacity(&cover, None, None, true).unwrap().methods;
    assert!(methods.iter().all(|row| row.method != Method::Jpeg));
}
