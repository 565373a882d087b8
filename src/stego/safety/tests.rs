//! Tests the verdicts of `capacity` and `embed` on each kind of cover.

use image::codecs::jpeg::JpegEncoder;
use image::codecs::png::PngEncoder;
use image::imageops::{self, FilterType};
use image::{DynamicImage, ImageEncoder as _, Rgb, RgbImage};
use stegcluster_fixtures::images::{PHOTO, noise};
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::jpeg::Jpeg;
use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
use stegcluster_imaging::metadata::ImageMetadata;

use super::*;
use crate::{Codec, CoverCache, CoverFile, EmbedParams, EmbedWarning, MetadataPolicy};
use crate::{OutputFormat, Passphrase, StegoImage, safe_capacity};

const SIDE: u32 = 384;
const WHITE: Rgb<u8> = Rgb([255; 3]);

fn photo() -> RgbImage {
    image::load_from_memory(PHOTO).unwrap().crop_imm(0, 0, SIDE, SIDE).into_rgb8()
}

fn grey_photo() -> RgbImage {
    DynamicImage::from(photo()).grayscale().into_rgb8()
}

/// Returns the photo with `edit` applied to each sample.
fn edited_photo(edit: impl Fn(u8) -> u8) -> RgbImage {
    let mut image = photo();
    image.iter_mut().for_each(|sample| *sample = edit(*sample));
    image
}

/// Returns the photo at the left of a white image that is `width` pixels wide.
fn photo_on_white(width: u32) -> RgbImage {
    let mut image = RgbImage::from_pixel(width, SIDE, WHITE);
    imageops::replace(&mut image, &photo(), 0, 0);
    image
}

fn png(image: impl Into<DynamicImage>) -> Vec<u8> {
    let mut file = Vec::new();
    image.into().write_with_encoder(PngEncoder::new(&mut file)).unwrap();
    file
}

fn jpeg(image: &RgbImage, quality: u8) -> Vec<u8> {
    let mut file = Vec::new();
    JpegEncoder::new_with_quality(&mut file, quality).encode_image(image).unwrap();
    file
}

fn passphrase() -> Passphrase {
    Passphrase::new("correct horse".to_owned()).unwrap()
}

fn codec() -> Codec {
    Codec::new(CoverCache::new(0))
}

fn params<'a>(
    cover: &'a [u8],
    secret: &'a [u8],
    passphrase: Option<&'a Passphrase>,
) -> EmbedParams<'a> {
    EmbedParams {
        cover: CoverFile::new(cover),
        secret,
        name: None,
        passphrase,
        method: None,
        format: OutputFormat::Auto,
        bits: None,
        seed: b"seed",
        metadata: MetadataPolicy::Drop,
        is_common: false,
    }
}

/// Embeds `bytes` random bytes with a passphrase, and checks that they can be extracted.
fn embed(cover: &[u8], bytes: u64) -> StegoImage {
    let secret = noise(1, bytes as usize);
    let stego = codec().embed(&params(cover, &secret, Some(&passphrase()))).unwrap();
    assert_eq!(codec().extract(&stego.file, Some(&passphrase())).unwrap().bytes, secret);
    stego
}

fn risks(stego: &StegoImage) -> Vec<Risk> {
    let risk = |warning: &EmbedWarning| match warning {
        EmbedWarning::Risk(risk) => Some(*risk),
        _ => None,
    };
    stego.warnings.iter().filter_map(risk).collect()
}

/// Returns what `capacity` says about the default method.
fn default_row(cover: &[u8]) -> MethodCapacity {
    let response = safe_capacity(cover, None, None, true).unwrap();
    for row in &response.methods {
        assert_eq!(row.safe_bytes.unwrap() == 0, row.no_safe_size.is_some(), "{row:?}");
    }
    response.methods.into_iter().find(|row| row.method == response.method).unwrap()
}

#[test]
fn photo_gets_a_warning_only_above_its_safe_size() {
    let with_alpha = DynamicImage::from(photo()).into_rgba8();
    let covers = [
        png(photo()),
        png(with_alpha),
        png(grey_photo()),
        png(photo_on_white(2 * SIDE)),
        jpeg(&photo(), 75),
        jpeg(&photo(), 98),
    ];
    for (index, cover) in covers.iter().enumerate() {
        let safe_bytes = default_row(cover).safe_bytes.unwrap();
        assert!((50..1000).contains(&safe_bytes), "cover {index}: {safe_bytes}");
        assert_eq!(risks(&embed(cover, safe_bytes)), [], "cover {index}");
        let packed_bytes = safe_bytes + 1;
        let expected = Risk::AboveSafeSize { packed_bytes, safe_bytes };
        assert_eq!(risks(&embed(cover, packed_bytes)), [expected], "cover {index}");
    }
}

#[test]
fn safe_size_grows_with_the_square_root_of_the_area() {
    let photo = photo();
    let tile = |x, y| *photo.get_pixel(x % SIDE, y % SIDE);
    let [small, large] = [SIDE, 2 * SIDE].map(|side| {
        let safe_bytes = default_row(&png(RgbImage::from_fn(side, side, tile))).safe_bytes.unwrap();
        safe_bytes as f64 + (HEAD_BYTES + TAG_BYTES) as f64
    });
    assert!((1.9..2.1).contains(&(large / small)), "{small} and {large}");
}

#[test]
fn capacity_and_embed_name_the_same_reason_for_no_safe_size() {
    use NoSafeSize::*;
    let dots = noise(2, (SIDE * SIDE) as usize);
    let dot = |x: u32, y: u32| dots[(y * SIDE + x) as usize];
    let dense_text = RgbImage::from_fn(SIDE, SIDE, |x, y| Rgb([dot(x, y).saturating_mul(3); 3]));
    let gradient =
        RgbImage::from_fn(SIDE, SIDE, |x, y| Rgb([((x as f32).hypot(y as f32) * 0.41) as u8; 3]));
    let mut sepia = grey_photo();
    sepia.pixels_mut().for_each(|pixel| pixel[2] = pixel[2].saturating_sub(20));
    let decoded = image::load_from_memory(&jpeg(&photo(), 90)).unwrap();
    let webp = LossyEncoder { format: LossyFormat::WebP, quality: 80 };
    let pixels = ImageFile::open(&png(photo())).unwrap().decode().unwrap();
    let webp = webp.encode(&pixels, &ImageMetadata::default()).unwrap();
    let as_png = |file: &[u8]| {
        stegcluster_imaging::png::encode(&ImageFile::open(file).unwrap().decode().unwrap()).into()
    };
    let mut with_profile = Vec::new();
    let mut encoder = PngEncoder::new(&mut with_profile);
    encoder.set_icc_profile(vec![0; 128]).unwrap();
    grey_photo().write_with_encoder(encoder).unwrap();
    let cases = [
        (jpeg(&photo(), 100), FineQuantisation),
        (jpeg(&photo(), 99), FineQuantisation),
        (jpeg(&photo_on_white(5 * SIDE), 90), Graphic),
        (png(photo_on_white(5 * SIDE)), Graphic),
        (jpeg(&dense_text, 90), Graphic),
        (png(dense_text), Graphic),
        (png(imageops::resize(&photo(), 2 * SIDE, 2 * SIDE, FilterType::Nearest)), Graphic),
        (png(gradient), LittleTexture),
        (png(imageops::crop_imm(&photo(), 200, 20, 30, 30).to_image()), LittleTexture),
        (png(sepia), Palette),
        (png(edited_photo(|level| level & !1)), Palette),
        (png(edited_photo(|level| level.saturating_add(level / 4))), Palette),
        (png(DynamicImage::from(photo()).into_rgb16()), Palette),
        (with_profile, GreyAsColour),
        (png(decoded.crop_imm(3, 2, 300, 300)), DecodedJpeg),
        (as_png(&webp), DecodedLossy),
        (as_png(&jpeg(&photo(), 100)), DecodedLossy),
    ];
    for (index, (cover, cause)) in cases.iter().enumerate() {
        assert_eq!(default_row(cover).no_safe_size, Some(cause.to_string()), "cover {index}");
        assert_eq!(risks(&embed(cover, 0)), [Risk::NoSafeSize(*cause)], "cover {index}");
    }
    assert_eq!(default_row(PHOTO).no_safe_size, Some(PublicCover.to_string()));
}

#[test]
fn jpeg_from_another_format_has_its_own_verdict() {
    let decoded = png(image::load_from_memory(&jpeg(&photo(), 90)).unwrap());
    for (cover, cause) in
        [(decoded, None), (png(photo_on_white(5 * SIDE)), Some(NoSafeSize::Graphic))]
    {
        let row = &safe_capacity(&cover, Some(Method::Jpeg), None, true).unwrap().methods[0];
        assert_eq!(row.no_safe_size, cause.map(|cause| cause.to_string()));
        let secret = noise(1, row.safe_bytes.unwrap() as usize);
        let passphrase = passphrase();
        let request = EmbedParams {
            format: OutputFormat::Jpeg,
            ..params(&cover, &secret, Some(&passphrase))
        };
        assert_eq!(
            risks(&codec().embed(&request).unwrap()),
            Vec::from_iter(cause.map(Risk::NoSafeSize))
        );
    }
    let heic = include_bytes!("../../imaging/codecs/testdata/turned.heic");
    let row = &safe_capacity(heic, None, None, true).unwrap().methods[1];
    assert_eq!(row.no_safe_size, Some(NoSafeSize::DecodedLossy.to_string()));
}

#[test]
fn jpeg_that_was_coarser_before_has_no_safe_size() {
    let saved_twice = |first, second| {
        jpeg(&image::load_from_memory(&jpeg(&photo(), first)).unwrap().into_rgb8(), second)
    };
    for (first, second) in [(75, 92), (80, 95), (60, 90), (70, 80)] {
        let expected = Risk::NoSafeSize(NoSafeSize::DoubleCompression);
        assert_eq!(risks(&embed(&saved_twice(first, second), 0)), [expected], "{first}, {second}");
    }
    for (first, second) in [(85, 85), (95, 75)] {
        assert_eq!(default_row(&saved_twice(first, second)).no_safe_size, None);
    }
}

#[test]
fn table_with_many_unit_steps_has_no_safe_size() {
    let mut luma = Jpeg::read(&jpeg(&photo(), 90), u64::MAX).unwrap().luma().clone();
    assert!(jpeg::safe_size(&luma).is_ok());
    luma.steps = std::array::from_fn(|index| if index / 8 + index % 8 < 8 { 1 } else { 8 });
    assert_eq!(jpeg::safe_size(&luma), Err(NoSafeSize::FineQuantisation));
}

#[test]
fn grey_photo_stays_grey_while_the_secret_fits() {
    let cover = png(grey_photo());
    let colours =
        |stego: &StegoImage| ImageFile::open(&stego.file).unwrap().upright_shape().colours;
    let stego = embed(&cover, 100);
    assert_eq!(colours(&stego), 1);
    let files = [&cover[..], &stego.file].map(|file| ImageFile::open(file).unwrap());
    let [before, after] = files;
    let changed_samples = crate::changes(before, after).unwrap().unwrap().samples;
    assert!((100..800).contains(&changed_samples), "{changed_samples}");

    let full = embed(&cover, default_row(&cover).capacity_bytes);
    assert_eq!(colours(&full), 3);
    assert_eq!(risks(&full), [Risk::NoSafeSize(NoSafeSize::GreyAsColour)]);
}

#[test]
fn blank_areas_stay_blank() {
    // A blurred photo is expensive to change, which tempts the encoder to use the blank area.
    let mut image = photo_on_white(3 * SIDE);
    imageops::replace(&mut image, &imageops::blur(&photo(), 1.0), 0, 0);
    imageops::replace(&mut image, &*imageops::crop_imm(&photo(), 200, 20, 64, 64), 0, 0);
    let specks = |stego: StegoImage| {
        let image = image::load_from_memory(&stego.file).unwrap().into_rgb8();
        image.enumerate_pixels().filter(|&(x, _, &pixel)| x >= SIDE + 16 && pixel != WHITE).count()
    };
    for cover in [png(image.clone()), jpeg(&image, 75)] {
        // In a public cover, the encoder does not spare blank areas.
        let passphrase = passphrase();
        let public = EmbedParams { is_common: true, ..params(&cover, b"", Some(&passphrase)) };
        assert!(specks(codec().embed(&public).unwrap()) > 0);
        assert_eq!(specks(embed(&cover, 0)), 0);
    }
}

#[test]
fn each_request_gets_only_its_most_serious_risk() {
    let cover = png(photo());
    let passphrase = passphrase();
    for (passphrase, method, is_common, expected) in [
        (None, None, true, Risk::NoPassphrase),
        (None, Some(Method::Adaptive), false, Risk::NoPassphrase),
        (Some(&passphrase), Some(Method::Lsb), true, Risk::PUBLIC_COVER),
        (Some(&passphrase), Some(Method::Lsb), false, Risk::NoSafeSize(NoSafeSize::Method)),
    ] {
        let request = EmbedParams { method, is_common, ..params(&cover, b"secret", passphrase) };
        let mut stego = codec().embed(&request).unwrap();
        assert_eq!(risks(&stego), [expected]);
        stego.add_cover_risk(Risk::ReusedCover);
        assert_eq!(risks(&stego).contains(&Risk::ReusedCover), passphrase.is_some() && !is_common);
    }
}

/// Returns a stego image of each method.
fn stego_images(passphrase: Option<&Passphrase>) -> [StegoImage; 3] {
    [Method::Lsb, Method::Adaptive, Method::Jpeg].map(|method| {
        let cover = if method == Method::Jpeg { jpeg(&photo(), 85) } else { png(photo()) };
        // One secret is compressed, the others are not.
        let secret = vec![7; if method == Method::Adaptive { 100 } else { 1 }];
        let request = EmbedParams { method: Some(method), ..params(&cover, &secret, passphrase) };
        codec().embed(&request).unwrap()
    })
}

#[test]
fn overwriting_a_secret_gets_a_warning() {
    let passphrase = passphrase();
    for (old, new) in
        [(None, None), (None, Some(&passphrase)), (Some(&passphrase), Some(&passphrase))]
    {
        for first in stego_images(old) {
            assert!(!risks(&first).contains(&Risk::OverwrittenSecret));
            let second = codec().embed(&params(&first.file, b"new", new)).unwrap();
            assert!(risks(&second).contains(&Risk::OverwrittenSecret), "{}", first.method);
        }
    }
}

#[test]
fn colours_under_transparency_do_not_reach_the_stego_image() {
    let erased = |under: RgbImage, alpha: u8| {
        let mut image = DynamicImage::from(photo()).into_rgba8();
        for (x, y, &Rgb([red, green, blue])) in under.enumerate_pixels() {
            image.put_pixel(x, y, image::Rgba([red, green, blue, alpha]));
        }
        png(image)
    };
    let face = imageops::crop_imm(&photo(), 100, 100, 200, 200).to_image();
    let passphrase = passphrase();
    for (method, alpha) in [(Method::Lsb, 0), (Method::Adaptive, 0), (Method::Jpeg, 10)] {
        // The two parts have the same mean colour.
        let [first, second] = [face.clone(), imageops::rotate180(&face)].map(|under| {
            let cover = erased(under, alpha);
            let request = params(&cover, b"secret", Some(&passphrase));
            codec().embed(&EmbedParams { method: Some(method), ..request }).unwrap().file
        });
        assert!(first == second, "{method}");
    }
}

#[test]
fn guessable_passphrase_gets_a_warning_with_every_method() {
    let cover = png(photo());
    for method in [Method::Lsb, Method::Adaptive, Method::Jpeg] {
        for (text, is_weak) in [("1234", true), ("ladder violet oyster mango quartz", false)] {
            let passphrase = Passphrase::new(text.to_owned()).unwrap();
            let request = params(&cover, b"secret", Some(&passphrase));
            let stego = codec().embed(&EmbedParams { method: Some(method), ..request }).unwrap();
            let has_warning = stego.warnings.contains(&EmbedWarning::GuessablePassphrase);
            assert_eq!(has_warning, is_weak, "{method}, {text}");
        }
    }
}
