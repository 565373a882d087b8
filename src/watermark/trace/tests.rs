//! Traces forgeries, collusions and everyday leaks of real photos.

mod gate;
mod references;

use image::codecs::jpeg::JpegEncoder;
use image::imageops::{FilterType, crop_imm, flip_horizontal, replace, resize, rotate90};
use image::{DynamicImage, GrayImage, Luma};
use itertools::{Itertools as _, iproduct};
use stegcluster_fixtures::images::{PHOTO, noise};
use stegcluster_types::ForgeryCheck;

use crate::testing::{Ledger, load, png};
use crate::trace::accuse::Outcome;
use crate::trace::finding::{Findings, SearchLimit, Stray};
use crate::vision::homography::{Homography, Point, Quad, rectangle};

const ANNA: u64 = id(1);
const BOB: u64 = id(2);
const OTHER: u64 = id(30);
/// The side of [`PHOTO`], and the pattern's period in it, in pixels.
const SIDE: u32 = 512;
const PERIOD: u32 = 64;

/// Returns ids that look random, as real ones do, in ascending order. Consecutive ids would have
/// similar code words.
const fn id(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    number << 54 | (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 10
}

/// Returns a ledger with 20 recipients of [`PHOTO`], and the copies of the first ones.
fn marked<const N: usize>() -> (Ledger, [GrayImage; N]) {
    let mut ledger = Ledger::new();
    let copies = ledger.mark(PHOTO, std::array::from_fn(|i| id(i as u64 + 1)));
    ledger.record(PHOTO, (N as u64 + 1..=20).map(id));
    (ledger, copies.map(DynamicImage::into_luma8))
}

fn original() -> GrayImage {
    load(PHOTO).into_luma8()
}

fn other_photo() -> GrayImage {
    let photo = load(include_bytes!("../../../assets/dandelions.jpg")).into_luma8();
    scaled(&photo, SIDE, SIDE)
}

fn scaled(image: &GrayImage, width: u32, height: u32) -> GrayImage {
    resize(image, width, height, FilterType::CatmullRom)
}

fn level(image: &GrayImage, x: u32, y: u32) -> f64 {
    image[(x, y)][0].into()
}

fn draw(width: u32, height: u32, level: impl Fn(u32, u32) -> f64) -> GrayImage {
    GrayImage::from_fn(width, height, |x, y| Luma([level(x, y).round() as u8]))
}

/// Interpolates bilinearly. Returns `None` outside the image.
fn sample(image: &GrayImage, [x, y]: Point) -> Option<f64> {
    let (x, y) = (x - 0.5, y - 0.5);
    let is_inside = |v: f64, length: u32| (0.0..f64::from(length - 1)).contains(&v);
    let row = |y| {
        level(image, x as u32, y) * (1.0 - x.fract()) + level(image, x as u32 + 1, y) * x.fract()
    };
    (is_inside(x, image.width()) && is_inside(y, image.height()))
        .then(|| row(y as u32) * (1.0 - y.fract()) + row(y as u32 + 1) * y.fract())
}

/// Shows `copy` with its corners at `outline`, on a dark background.
fn in_perspective(copy: &GrayImage, outline: Quad, width: u32, height: u32) -> GrayImage {
    let to_copy = Homography::between(&outline, &rectangle([SIDE.into(); 2])).unwrap();
    let source = |x, y| to_copy.apply([f64::from(x) + 0.5, f64::from(y) + 0.5]);
    draw(width, height, |x, y| sample(copy, source(x, y)).map_or(20.0, |v| 50.0 + 0.75 * v))
}

/// Returns the periodic part of the watermark in `copy`, as well as any attacker could estimate it.
fn fold(copy: &GrayImage) -> impl Fn(u32, u32) -> f64 + use<> {
    let (original, mut tile) = (original(), vec![0.0; (PERIOD * PERIOD) as usize]);
    let index = |x: u32, y: u32| (y % PERIOD * PERIOD + x % PERIOD) as usize;
    for (x, y) in iproduct!(0..SIDE, 0..SIDE) {
        tile[index(x, y)] += level(copy, x, y) - level(&original, x, y);
    }
    move |x, y| tile[index(x, y)] / f64::from((SIDE / PERIOD).pow(2))
}

fn jpeg(leak: &GrayImage) -> Vec<u8> {
    let mut file = Vec::new();
    leak.write_with_encoder(JpegEncoder::new_with_quality(&mut file, 90)).unwrap();
    file
}

fn trace(ledger: &Ledger, leak: &GrayImage, original: Option<&[u8]>) -> Findings {
    ledger.trace(&jpeg(leak), original)
}

fn named(findings: &Findings) -> Vec<u64> {
    findings.named().map(|(copy, _)| copy.id).sorted().collect()
}

/// Asserts that blind and informed detection name exactly `ids`.
#[track_caller]
fn assert_named(ledger: &Ledger, leak: &GrayImage, ids: &[u64]) -> [Findings; 2] {
    let findings = [None, Some(PHOTO)].map(|original| trace(ledger, leak, original));
    assert_eq!(findings.each_ref().map(named), [ids; 2], "{findings:?}");
    findings
}

#[track_caller]
fn assert_near(found: Quad, expected: Quad, pixels: f64) {
    let mut pairs = found.as_flattened().iter().zip(expected.as_flattened());
    assert!(pairs.all(|(a, b)| (a - b).abs() < pixels), "{found:?}");
}

#[test]
fn watermark_in_another_image_is_a_forgery() {
    let (ledger, [_, bob]) = marked();
    let (original, other) = (original(), other_photo());
    let watermark = |x, y| level(&bob, x, y) - level(&original, x, y);
    let forged = draw(SIDE, SIDE, |x, y| level(&other, x, y) + 2.0 * watermark(x, y));
    for findings in assert_named(&ledger, &forged, &[]) {
        assert_eq!((findings.strays, findings.images), (vec![(BOB, Stray::WrongImage)], vec![]));
    }
}

#[test]
fn watermark_beside_a_part_of_the_original_names_nobody() {
    let (ledger, [_, bob]) = marked();
    let (original, other) = (original(), other_photo());
    let forged = draw(SIDE, SIDE, |x, y| match x {
        ..160 => level(&original, x, y),
        160..240 => level(&other, x, y),
        _ => level(&other, x, y) + 2.0 * (level(&bob, x, y) - level(&original, x, y)),
    });
    assert_named(&ledger, &forged, &[]);
}

#[test]
fn original_exposes_an_image_that_was_tinted_like_the_copy() {
    let (ledger, [_, bob]) = marked();
    let (original, other) = (original(), other_photo());
    let coarse = |image| scaled(&scaled(image, 24, 24), SIDE, SIDE);
    let (tint, own) = (coarse(&bob), coarse(&other));
    let detail = |x, y| level(&other, x, y) - level(&own, x, y);
    let watermark = |x, y| level(&bob, x, y) - level(&original, x, y);
    let forged = draw(SIDE, SIDE, |x, y| level(&tint, x, y) + detail(x, y) + 2.0 * watermark(x, y));
    assert_eq!(named(&trace(&ledger, &forged, Some(PHOTO))), [0; 0]);
}

#[test]
fn copy_that_was_blended_with_another_photo_is_not_called_a_forgery() {
    let (ledger, [anna]) = marked();
    let other = other_photo();
    let blend = draw(SIDE, SIDE, |x, y| 0.4 * level(&anna, x, y) + 0.6 * level(&other, x, y));
    for original in [None, Some(PHOTO)] {
        let findings = trace(&ledger, &blend, original);
        let is_lead = findings.strays == [(ANNA, Stray::Unverified)];
        assert!(is_lead || named(&findings) == [ANNA], "{findings:?}");
    }
}

#[test]
fn subject_on_a_new_background_is_not_called_a_forgery() {
    let (ledger, [anna]) = marked();
    let other = other_photo();
    for [left, top] in [[0, 0], [90, 40]] {
        let leak = draw(SIDE, SIDE, |x, y| {
            let [x_from, y_from] = [x + left, y + top];
            let is_subject = x_from.abs_diff(256).pow(2) + y_from.abs_diff(280).pow(2) < 140 * 140;
            if is_subject { level(&anna, x_from, y_from) } else { level(&other, x, y) }
        });
        for original in [None, Some(PHOTO)] {
            let findings = trace(&ledger, &leak, original);
            let is_lead = findings.strays == [(ANNA, Stray::Unverified)];
            assert!(is_lead || named(&findings) == [ANNA], "{left}: {findings:?}");
        }
    }
}

#[test]
fn moire_does_not_lower_the_similarity() {
    let (ledger, [anna]) = marked();
    let bands = |x: u32, y: u32| (f64::from(x + 150).hypot(f64::from(y) - 100.0) / 4.0).sin();
    let leak = draw(SIDE, SIDE, |x, y| level(&anna, x, y) * (1.0 + 0.04 * bands(x, y)));
    for findings in assert_named(&ledger, &leak, &[ANNA]) {
        assert!(findings.images[0].similarity > 0.9, "{findings:?}");
    }
}

#[test]
fn original_exposes_another_picture_in_the_colours() {
    let (ledger, [anna]) = marked();
    let other = other_photo();
    // These two colours have no luma.
    let coloured = |amount: &dyn Fn(u32, u32) -> f64| {
        png(image::RgbImage::from_fn(SIDE, SIDE, |x, y| {
            let luma = 64.0 + level(&anna, x, y) / 2.0;
            image::Rgb([-0.7, 0.185, 0.886].map(|share| (luma + share * amount(x, y)) as u8))
        }))
    };
    let forged = ledger.trace(&coloured(&|x, y| level(&other, x, y) - 128.0), Some(PHOTO));
    assert_eq!((named(&forged), forged.strays), (vec![], vec![(ANNA, Stray::ForeignColours)]));
    let toned = coloured(&|x, y| level(&anna, x, y) / 2.0 - 64.0);
    assert_eq!(named(&ledger.trace(&toned, Some(PHOTO))), [ANNA]);
}

#[test]
fn flat_page_around_a_colourful_copy_is_no_other_picture() {
    // The page replaces the smooth margin of the original, which has the same colours as the
    // middle.
    const MARGIN: u32 = 128;
    let photo = load(PHOTO).into_rgb8();
    let wide = SIDE + 2 * MARGIN;
    let mut original =
        resize(&resize(&photo, 3, 3, FilterType::Nearest), wide, SIDE, FilterType::Triangle);
    replace(&mut original, &photo, MARGIN.into(), 0);
    for image::Rgb([red, green, blue]) in original.pixels_mut() {
        [*red, *green, *blue] = [*red, 200 - *red / 3, *blue / 4];
    }
    let (mut ledger, original) = (Ledger::new(), png(original));
    let [anna] = ledger.mark(&original, [ANNA]);
    let middle = anna.crop_imm(MARGIN, 0, SIDE, SIDE).into_rgb8();
    for colour in [[255; 3], [40, 60, 230]] {
        let mut page = image::RgbImage::from_pixel(wide, SIDE, image::Rgb(colour));
        replace(&mut page, &middle, MARGIN.into(), 0);
        let findings = ledger.trace(&png(page), Some(&original));
        assert_eq!(named(&findings), [ANNA], "{findings:?}");
    }
}

#[test]
fn name_that_the_subtraction_loses_is_found_blind() {
    // Coarse compression of a flat image has this effect in part. Here the original cancels the
    // watermark.
    let ([copy], photo) = (marked().1, original());
    // A little more than the watermark makes up for the blur of the alignment.
    let excess =
        |x, y| f64::from((x + SIDE * y) % 163 == 1) * (level(&copy, x, y) - level(&photo, x, y));
    let cancelling = png(draw(SIDE, SIDE, |x, y| level(&copy, x, y) + excess(x, y)));
    let mut ledger = Ledger::new();
    ledger.record(&cancelling, [ANNA, BOB]);
    let findings = ledger.trace(&png(copy), Some(&cancelling));
    assert!(named(&findings) == [ANNA] && findings.images[0].is_informed, "{findings:?}");
}

#[test]
fn low_band_traces_a_thumbnail_only_if_the_record_has_it() {
    let mut ledger = Ledger::new();
    let [anna] = ledger.mark(PHOTO, [ANNA]).map(DynamicImage::into_luma8);
    let thumbnail = scaled(&anna, 150, 150);
    assert_eq!(named(&trace(&ledger, &thumbnail, Some(PHOTO))), [ANNA]);
    let mut old_ledger = Ledger::new();
    old_ledger.record_as_one_band(PHOTO, ANNA);
    assert_eq!(named(&trace(&old_ledger, &thumbnail, Some(PHOTO))), [0; 0]);
    assert_named(&old_ledger, &anna, &[ANNA]);
}

#[test]
fn low_frequencies_from_the_victims_thumbnail_name_only_the_forger() {
    let (ledger, [anna, bob]) = marked();
    assert_named(&ledger, &with_thumbnail(&anna, &bob, 110), &[ANNA]);
}

/// Gives `base` the low frequencies of a thumbnail of `victim`, which has `side` pixels.
fn with_thumbnail(base: &GrayImage, victim: &GrayImage, side: u32) -> GrayImage {
    let coarse = |image| scaled(&scaled(image, side, side), SIDE, SIDE);
    let (own, framed) = (coarse(base), coarse(victim));
    draw(SIDE, SIDE, |x, y| level(base, x, y) - level(&own, x, y) + level(&framed, x, y))
}

#[test]
fn thumbnail_under_other_detail_is_only_a_lead() {
    let (ledger, [anna, bob]) = marked();
    let (own, framed) = (fold(&anna), fold(&bob));
    let with_his_pattern = draw(SIDE, SIDE, |x, y| level(&anna, x, y) - own(x, y) + framed(x, y));
    for (base, side, ids) in
        [(&anna, 300, &[ANNA][..]), (&with_his_pattern, 200, &[ANNA]), (&original(), 200, &[])]
    {
        let findings = trace(&ledger, &with_thumbnail(base, &bob, side), Some(PHOTO));
        let bob = findings.images[0].scores.copies.iter().find(|copy| copy.id == BOB).unwrap();
        assert!(named(&findings) == ids && bob.outcome != Outcome::Absent, "{side}: {findings:?}");
    }
}

#[test]
fn evidence_reaches_only_as_far_as_the_leak() {
    let (ledger, [anna]) = marked();
    let check = |leak: &GrayImage, original| {
        let findings = trace(&ledger, leak, original);
        assert_eq!(named(&findings), [ANNA]);
        findings.images[0].scores.forgery_check
    };
    assert_eq!(check(&anna, Some(PHOTO)), ForgeryCheck::LargerPost);
    assert_eq!(check(&anna, None), ForgeryCheck::NotChecked);
    let enlarged = scaled(&scaled(&anna, 150, 150), SIDE, SIDE);
    for leak in [scaled(&anna, 260, 260), resize(&anna, 400, 400, FilterType::Nearest), enlarged] {
        assert_eq!(check(&leak, Some(PHOTO)), ForgeryCheck::Thumbnail);
    }
}

#[test]
fn teaser_in_the_original_is_reported_as_a_part_but_a_real_crop_is_not() {
    let (ledger, [anna]) = marked();
    let shares = |leak: &GrayImage| {
        assert_named(&ledger, leak, &[ANNA]).map(|it| it.images[0].scores.copies[0].marked_share)
    };
    let teaser = crop_imm(&anna, 128, 0, 256, 256).to_image();
    let mut forged = original();
    replace(&mut forged, &teaser, 128, 0);
    for share in shares(&forged) {
        assert!(share.is_some_and(|share| (0.15..0.35).contains(&share)), "{share:?}");
    }
    assert_eq!([shares(&anna), shares(&teaser)], [[None; 2]; 2]);
}

#[test]
fn subtracted_copy_is_noticed() {
    let (ledger, [anna, bob]) = marked();
    let forged = draw(SIDE, SIDE, |x, y| 1.5 * level(&bob, x, y) - 0.5 * level(&anna, x, y));
    let is_noticed =
        |leak| trace(&ledger, leak, Some(PHOTO)).images[0].scores.has_subtracted_copy();
    assert!(is_noticed(&forged) && !is_noticed(&bob));
}

#[test]
fn forged_pattern_names_the_forger_or_nobody() {
    let (ledger, [anna, bob]) = marked();
    let (own, framed, original) = (fold(&anna), fold(&bob), original());
    let from_copy = draw(SIDE, SIDE, |x, y| level(&anna, x, y) - own(x, y) + 1.5 * framed(x, y));
    let from_original = draw(SIDE, SIDE, |x, y| level(&original, x, y) + 1.5 * framed(x, y));
    for (forged, ids) in [(from_copy, &[ANNA][..]), (from_original, &[])] {
        for findings in assert_named(&ledger, &forged, ids) {
            let bob = findings.images[0].scores.copies.iter().find(|copy| copy.id == BOB);
            assert_eq!(bob.unwrap().outcome, Outcome::Unconfirmed);
        }
    }
}

#[test]
fn copy_without_its_pattern_is_traced_in_any_orientation() {
    let (ledger, [anna]) = marked();
    let clean = without_pattern(&anna);
    for leak in [rotate90(&clean), flip_horizontal(&clean)] {
        assert_named(&ledger, &scaled(&leak, 400, 400), &[ANNA]);
    }
}

#[test]
fn all_colluders_are_named() {
    let (ledger, copies) = marked::<8>();
    let average = |count: usize| {
        let sum = |x, y| copies[..count].iter().map(|copy| level(copy, x, y)).sum::<f64>();
        draw(SIDE, SIDE, |x, y| sum(x, y) / count as f64)
    };
    assert_named(&ledger, &average(3), &[1, 2, 3].map(id));
    assert_eq!(named(&trace(&ledger, &average(8), Some(PHOTO))), [1, 2, 3, 4, 5, 6, 7, 8].map(id));
}

#[test]
fn small_part_of_a_collage_is_named() {
    let (ledger, [mut collage, bob]) = marked();
    replace(&mut collage, &*crop_imm(&bob, 342, 0, 170, 256), 342, 0);
    assert_named(&ledger, &collage, &[ANNA, BOB]);
}

#[test]
fn each_image_on_a_page_is_traced() {
    let (mut ledger, [anna]) = marked();
    let [other] = ledger.mark(&png(other_photo()), [OTHER]);
    let text = noise(1, 4096);
    let is_ink = |x: u32, y: u32| y % 24 < 10 && text[(x / 3 + y / 2 * 131) as usize % 4096] < 90;
    let mut page = draw(1600, 1000, |x, y| if y > 620 && is_ink(x, y) { 30.0 } else { 255.0 });
    replace(&mut page, &scaled(&anna, 330, 330), 140, 90);
    replace(&mut page, &scaled(&other.into_luma8(), 480, 480), 900, 70);
    for findings in assert_named(&ledger, &page, &[ANNA, OTHER]) {
        let (_, image) = findings.named().find(|(copy, _)| copy.id == ANNA).unwrap();
        let outline = [[140.0, 90.0], [470.0, 90.0], [470.0, 420.0], [140.0, 420.0]];
        assert_near(image.geometry.outline, outline, 1.5);
    }
}

#[test]
fn copy_pasted_over_another_is_traced_too() {
    let (mut ledger, [anna]) = marked();
    let [other] = ledger.mark(&png(other_photo()), [OTHER]);
    let mut leak = scaled(&anna, 1024, 1024);
    replace(&mut leak, &draw(340, 340, |_, _| 255.0), 630, 50);
    replace(&mut leak, &scaled(&other.into_luma8(), 320, 320), 640, 60);
    assert_named(&ledger, &leak, &[ANNA, OTHER]);
}

#[test]
fn small_inset_of_the_same_photo_is_traced_too() {
    let (ledger, [anna, bob]) = marked();
    let mut leak = scaled(&anna, 1024, 1024);
    replace(&mut leak, &scaled(&bob, 340, 340), 650, 40);
    assert_named(&ledger, &leak, &[ANNA, BOB]);
}

#[test]
fn every_copy_in_a_gallery_is_traced() {
    let (ledger, copies) = marked::<3>();
    let other = other_photo();
    let mut gallery = draw(1000, 1000, |_, _| 255.0);
    for (column, row) in iproduct!(0..3, 0..3) {
        let cell = match (column, row) {
            (0, 0) => &copies[0],
            (2, 1) => &copies[1],
            (1, 2) => &copies[2],
            _ => &other,
        };
        replace(&mut gallery, &scaled(cell, 329, 329), 3 + 332 * column, 3 + 332 * row);
    }
    assert_eq!(named(&trace(&ledger, &gallery, None)), [1, 2, 3].map(id));
}

#[test]
fn copy_with_writing_all_over_it_is_traced_as_a_partial_match() {
    let mut ledger = Ledger::new();
    let file = png(other_photo());
    let [copy] = ledger.mark(&file, [OTHER]).map(DynamicImage::into_luma8);
    let letters = noise(1, 4096);
    let is_ink = |x: u32, y: u32| {
        y % 52 < 30 && x % 10 < 4 && letters[(x / 20 + y / 52 * 64) as usize] < 190
    };
    let leak = draw(SIDE, SIDE, |x, y| if is_ink(x, y) { 255.0 } else { level(&copy, x, y) });
    for original in [None, Some(&file[..])] {
        let findings = trace(&ledger, &leak, original);
        assert!(named(&findings) == [OTHER] && findings.images[0].similarity < 0.8, "{findings:?}");
    }
}

#[test]
fn geometry_of_a_mirrored_and_rotated_crop_is_reported() {
    let (ledger, [anna]) = marked();
    let leak = rotate90(&flip_horizontal(&*crop_imm(&anna, 130, 70, 320, 256)));
    for findings in assert_named(&ledger, &leak, &[ANNA]) {
        let geometry = findings.images[0].geometry;
        assert!(geometry.is_mirrored && (geometry.degrees - 90.0).abs() < 0.2, "{geometry:?}");
        assert!((geometry.part - 0.3125).abs() < 0.01 && (geometry.scale - 1.0).abs() < 0.01);
        let corners = [[450.0, 326.0], [450.0, 70.0], [130.0, 70.0], [130.0, 326.0]];
        assert_near(geometry.corners.unwrap(), corners, 1.0);
    }
}

#[test]
fn any_change_of_the_aspect_ratio_is_traced() {
    let (ledger, [anna]) = marked();
    for width in [300, 910] {
        let [blind, _] = assert_named(&ledger, &scaled(&anna, width, SIDE), &[ANNA]);
        assert!((blind.images[0].geometry.aspect - f64::from(width) / 512.0).abs() < 0.01);
    }
}

#[test]
fn photo_of_a_screen_is_traced() {
    let (ledger, [anna]) = marked();
    let outline = [[210.0, 110.0], [800.0, 170.0], [770.0, 700.0], [170.0, 790.0]];
    let [blind, _] = assert_named(&ledger, &in_perspective(&anna, outline, 1000, 900), &[ANNA]);
    assert_near(blind.images[0].geometry.outline, outline, 3.0);
}

#[test]
fn original_undoes_perspective_and_bending_of_a_crop_without_its_pattern() {
    let (ledger, [anna]) = marked();
    let clean = without_pattern(&anna);
    let bend = |at: u32, other: u32| f64::from(at) + 0.5 + 2.0 * (f64::from(other) / 45.0).sin();
    let bent = draw(SIDE, SIDE, |x, y| sample(&clean, [bend(x, y), bend(y, x)]).unwrap_or(0.0));
    let outline = [[-90.0, -110.0], [660.0, -40.0], [620.0, 590.0], [-120.0, 680.0]];
    let leak = in_perspective(&bent, outline, 560, 540);
    let findings = trace(&ledger, &leak, Some(PHOTO));
    assert!(named(&findings) == [ANNA] && findings.images[0].is_informed, "{findings:?}");
}

#[test]
fn transparent_image_is_traced_on_any_background() {
    let (photo, mut ledger) = (original(), Ledger::new());
    let is_opaque = |x: u32, y: u32| !(x / 100 + y / 128).is_multiple_of(3);
    let pixel = |x, y| image::LumaA([photo[(x, y)][0], 255 * u8::from(is_opaque(x, y))]);
    let file = png(image::GrayAlphaImage::from_fn(SIDE, SIDE, pixel));
    let [copy] = ledger.mark(&file, [ANNA]).map(DynamicImage::into_luma8);
    for (background, original) in iproduct!([0.0, 140.0, 255.0], [None, Some(&file[..])]) {
        let leak =
            draw(SIDE, SIDE, |x, y| if is_opaque(x, y) { level(&copy, x, y) } else { background });
        assert_eq!(named(&trace(&ledger, &leak, original)), [ANNA], "{background}");
    }
}

#[test]
fn scores_of_uninvolved_copies_are_standard_normal() {
    let (mut ledger, [anna]) = marked();
    ledger.record(PHOTO, (21..=400).map(id));
    for findings in assert_named(&ledger, &anna, &[ANNA]) {
        let others = &findings.images[0].scores.copies[1..];
        assert_eq!(others.len(), 399);
        for scores in [
            others.iter().map(|it| it.fingerprint).collect_vec(),
            others.iter().map(|it| it.pattern).collect(),
        ] {
            let moment = |power| scores.iter().map(|v| v.powi(power)).sum::<f32>() / 399.0;
            assert!(moment(1).abs() < 0.25 && (moment(2) - 1.0).abs() < 0.25, "{scores:?}");
        }
    }
}

#[test]
fn original_is_shown_but_names_nobody() {
    let (ledger, []) = marked();
    for findings in assert_named(&ledger, &original(), &[]) {
        assert!(findings.images[0].similarity > 0.99 && findings.strays.is_empty());
    }
}

#[test]
fn copy_without_a_record_is_a_stray() {
    let (_, [anna]) = marked();
    assert_eq!(trace(&Ledger::new(), &anna, None).strays, [(ANNA, Stray::Unrecorded)]);
}

#[test]
fn suspects_of_any_size_are_handled() {
    let (ledger, [anna]) = marked();
    for (width, height) in [(1, 1), (4, 4), (5, 900), (3000, 20), (48, 48), (4000, 49)] {
        for leak in [scaled(&anna, width, height), draw(width, height, |_, _| 255.0)] {
            let findings = trace(&ledger, &leak, Some(PHOTO));
            assert!(named(&findings).iter().all(|&id| id == ANNA), "{width} × {height}");
        }
    }
}

/// Returns a leak of `copy` that only the perceptual hash can locate.
fn without_pattern(copy: &GrayImage) -> GrayImage {
    let own = fold(copy);
    draw(SIDE, SIDE, |x, y| level(copy, x, y) - own(x, y))
}

#[test]
fn later_files_of_the_same_photo_change_nothing() {
    let (mut ledger, [anna]) = marked();
    let whole = without_pattern(&anna);
    // The hash of this one matches too, but only the original's features align it.
    let cropped = crop_imm(&whole, 6, 0, SIDE - 6, SIDE).to_image();
    let results =
        |ledger: &Ledger| [trace(ledger, &whole, None), trace(ledger, &cropped, Some(PHOTO))];
    let before = results(&ledger);
    ledger.record_exports(PHOTO, (100..400).map(id));
    assert_eq!(before.each_ref().map(named), [[ANNA]; 2]);
    assert_eq!(results(&ledger), before);
}

#[test]
fn image_behind_too_many_look_alikes_needs_its_original_and_the_result_says_so() {
    for (earlier_files, ids, limits) in
        [(5, &[ANNA][..], &[][..]), (40, &[], &[SearchLimit::SimilarImages])]
    {
        let mut ledger = Ledger::new();
        ledger.record_exports(PHOTO, (100..).take(earlier_files).map(id));
        let [anna] = ledger.mark(PHOTO, [ANNA]).map(DynamicImage::into_luma8);
        let leak = without_pattern(&anna);
        let findings = trace(&ledger, &leak, None);
        assert_eq!(named(&findings), ids);
        assert_eq!(Vec::from_iter(findings.limits), limits);
        let informed = trace(&ledger, &leak, Some(PHOTO));
        assert!(named(&informed) == [ANNA] && informed.limits.is_empty(), "{:?}", informed.limits);
    }
}

#[test]
fn first_copies_are_still_scored_after_too_many_more() {
    let (mut ledger, [anna]) = marked();
    ledger.record(PHOTO, (100..10_100).map(id));
    let findings = trace(&ledger, &without_pattern(&anna), None);
    assert_eq!(named(&findings), [ANNA]);
    assert_eq!(Vec::from_iter(findings.limits), [SearchLimit::Copies { scored: 10_000 }]);
}
