//! Traces a fixed, seeded set of leaks and forgeries. Enough leaks must get the right name, and
//! nothing may get a wrong one. Many leaks are near the limit, so that a weaker trace shows.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use stegcluster_fixtures::images::rng;

use super::*;

const LEAKS: usize = 40;
/// Each is two below the count that the seed gives, because processors round differently.
const NAMED_BLIND_MIN: usize = 10;
const NAMED_WITH_REFERENCES_MIN: usize = 37;
const FORGERIES_OF_EACH_KIND: usize = 3;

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
