//! Traces a fixed, seeded set of leaks and forgeries. Enough leaks must get the right name, and
//! nothing may get a wrong one. Many leaks are near the limit, so that a weaker trace shows. The
//! copies must also be invisible.

use fast_ssim2::{PixelDescriptor, PixelSlice, compute_ssimulacra2};
use image::{ImageBuffer, Rgb, RgbImage};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use stegcluster_fixtures::images::{rng, write_png_chunk};

use super::*;

const LEAKS: usize = 40;
/// Each is two below the count that the seed gives, because processors round differently.
const NAMED_BLIND_MIN: usize = 10;
const NAMED_WITH_REFERENCES_MIN: usize = 37;
const FORGERIES_OF_EACH_KIND: usize = 3;
const SSIMULACRA_MIN: f64 = 86.0;

/// Returns `copy` as a JPEG after a crop, a downscale and changes of orientation and tone.
fn leak_of(copy: &GrayImage, random: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let share = random.random_range(0.45..=1.0);
    let [width, height] =
        [copy.width(), copy.height()].map(|side| (f64::from(side) * share) as u32);
    let left = random.random_range(0..=copy.width() - width);
    let top = random.random_range(0..=copy.height() - height);
    let crop = crop_imm(copy, left, top, width, height).to_image();
    let leak_width = random.random_range(150..=width.min(480));
    let small = scaled(&crop, leak_width, leak_width * height / width);
    let turned = match random.random_range(0..4) {
        0 => flip_horizontal(&small),
        1 => rotate90(&small),
        _ => small,
    };
    let gain = random.random_range(0.8..1.2);
    let toned = draw(turned.width(), turned.height(), |x, y| gain * level(&turned, x, y));
    let mut file = Vec::new();
    let encoder = JpegEncoder::new_with_quality(&mut file, random.random_range(40..=90));
    toned.write_with_encoder(encoder).unwrap();
    file
}

#[test]
fn enough_leaks_get_the_right_name_and_none_a_wrong_one() {
    let (mut ledger, [portrait_copy]) = marked();
    let landscape = load(include_bytes!("../../../../assets/dandelions.jpg")).into_luma8();
    let landscape = png(scaled(&landscape, 960, 540));
    let [landscape_copy] = ledger.mark(&landscape, [OTHER]).map(DynamicImage::into_luma8);
    ledger.record(&landscape, (31..50).map(id));
    ledger.keep_reference(PHOTO);
    ledger.keep_reference(&landscape);
    let sources = [(&portrait_copy, ANNA), (&landscape_copy, OTHER)];

    let mut random = rng(1);
    let mut named_blind = 0;
    let mut named_with_references = 0;
    for (number, (copy, recipient)) in sources.into_iter().cycle().take(LEAKS).enumerate() {
        let leak = leak_of(copy, &mut random);
        for (findings, count) in [
            (ledger.trace(&leak, None), &mut named_blind),
            (ledger.trace_with_references(&leak, 2), &mut named_with_references),
        ] {
            let names = named(&findings);
            assert!(names.is_empty() || names == [recipient], "leak {number} names {names:?}");
            *count += names.len();
        }
    }
    assert!(
        named_blind >= NAMED_BLIND_MIN && named_with_references >= NAMED_WITH_REFERENCES_MIN,
        "of {LEAKS} leaks, {named_blind} were named blind, and {named_with_references} with references"
    );
}

/// Anna has her own copy, the original and what Bob has published, and wants to blame him.
#[test]
fn no_forgery_names_its_victim_or_a_bystander() {
    let (mut ledger, [anna, bob]) = marked();
    ledger.keep_reference(PHOTO);
    let (original, other) = (original(), other_photo());
    let (her_pattern, his_pattern) = (fold(&anna), fold(&bob));
    let his_watermark = |x, y| level(&bob, x, y) - level(&original, x, y);
    let mut random = rng(2);
    for round in 0..FORGERIES_OF_EACH_KIND {
        let gain = random.random_range(0.8..2.5);
        let thumbnail_side = random.random_range(120..=300);
        let forgeries = [
            draw(SIDE, SIDE, |x, y| level(&other, x, y) + gain * his_watermark(x, y)),
            draw(SIDE, SIDE, |x, y| level(&original, x, y) + gain * his_pattern(x, y)),
            draw(SIDE, SIDE, |x, y| {
                level(&anna, x, y) - her_pattern(x, y) + gain * his_pattern(x, y)
            }),
            with_thumbnail(&anna, &bob, thumbnail_side),
        ];
        for (kind, forgery) in forgeries.iter().enumerate() {
            let leak = jpeg(forgery);
            let both = [ledger.trace(&leak, Some(PHOTO)), ledger.trace_with_references(&leak, 1)];
            let names = both.iter().flat_map(named).collect_vec();
            assert!(
                names.iter().all(|name| *name == ANNA),
                "round {round}, kind {kind}: {names:?}"
            );
        }
    }
}

fn ssimulacra(original: &RgbImage, copy: &RgbImage) -> f64 {
    let [original, copy] = [original, copy].map(|image| {
        let (width, height) = image.dimensions();
        PixelSlice::new(image, width, height, 3 * width as usize, PixelDescriptor::RGB8_SRGB)
    });
    compute_ssimulacra2(&original.unwrap(), &copy.unwrap()).unwrap()
}

/// Returns a 16-bit PNG of `image` in linear light, which the chunk `kind` declares.
fn linear_png(image: &RgbImage, kind: [u8; 4], content: &[u8]) -> Vec<u8> {
    const HEADER_END: usize = 33;
    let light = |level: u8| match f32::from(level) / 255.0 {
        signal @ ..0.04045 => signal / 12.92,
        signal => ((signal + 0.055) / 1.055).powf(2.4),
    };
    let samples = image.iter().map(|&level| (65535.0 * light(level)).round() as u16).collect();
    let linear = ImageBuffer::<Rgb<u16>, Vec<_>>::from_raw(image.width(), image.height(), samples);
    let file = png(linear.unwrap());
    let mut start = file[..HEADER_END].to_vec();
    write_png_chunk(kind, &mut start, |out| out.extend(content));
    [&start, &file[HEADER_END..]].concat()
}

#[test]
fn copies_are_invisible_and_a_small_leak_of_each_is_traced() {
    let photo = load(PHOTO).into_rgb8();
    let screenshot =
        load(include_bytes!("../../../../assets/screenshot.jpg")).crop_imm(0, 0, 900, 600);
    let screenshot = screenshot.into_rgb8();
    let mut product = RgbImage::from_pixel(700, 700, Rgb([255; 3]));
    replace(&mut product, &photo, 94, 94);
    for (name, shown, file) in [
        ("photo", &photo, png(photo.clone())),
        ("screenshot", &screenshot, png(screenshot.clone())),
        ("product", &product, png(product.clone())),
        ("linear by gamma", &photo, linear_png(&photo, *b"gAMA", &100_000_u32.to_be_bytes())),
        ("linear by CICP", &photo, linear_png(&photo, *b"cICP", &[1, 8, 0, 1])),
    ] {
        let mut ledger = Ledger::new();
        let [copy] = ledger.mark(&file, [ANNA]);
        let score = ssimulacra(shown, &copy.to_rgb8());
        assert!(score >= SSIMULACRA_MIN, "{name}: {score}");
        if name == "product" {
            assert!(copy.crop_imm(0, 0, 700, 92).to_rgb8().iter().all(|&level| level == 255));
        }
        ledger.keep_reference(&file);
        let leak = jpeg(&scaled(&copy.to_luma8(), 400, 400 * copy.height() / copy.width()));
        assert_eq!(named(&ledger.trace_with_references(&leak, 1)), [ANNA], "{name}");
    }
}
