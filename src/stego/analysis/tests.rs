//! Tests the estimators on photos with known embedding rates.

use stegcluster_fixtures::images::PHOTO;
use stegcluster_imaging::decode::{Image, ImageFile, Shape};
use stegcluster_imaging::png;

use super::quality::quality;
use super::*;

/// Random numbers: SplitMix64 (Steele, Lea, Flood 2014). The tolerances below are tight, and hold
/// only for these exact streams.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ z >> 31
    }

    fn bernoulli(&mut self, probability: f64) -> bool {
        (self.next() >> 11) as f64 / ((1_u64 << 53) as f64) < probability
    }
}

fn photo() -> Image {
    ImageFile::open(PHOTO).unwrap().decode().unwrap()
}

/// Returns the photo with 16 bits per sample. The low 8 bits are random.
fn photo_16_bit() -> Image {
    let mut rng = SplitMix64(16);
    let original = photo();
    let raster = original.raster.iter().flat_map(|&high| [high, rng.next() as u8]).collect();
    Image { shape: Shape { sample_bytes: 2, ..original.shape }, raster }
}

/// Returns the green channel of the photo.
fn grey_photo() -> Image {
    let colour = photo();
    let raster = colour.raster.chunks_exact(3).map(|pixel| pixel[1]).collect();
    Image { shape: Shape { colours: 1, ..colour.shape }, raster }
}

/// Overwrites the lowest `bits` bits of colour samples with random ones. Each sample is chosen with
/// the `probability` for its position.
fn lsb_replace(image: &mut Image, bits: u8, mut probability: impl FnMut(usize) -> f64) {
    let mut rng = SplitMix64(7);
    let shape = image.shape;
    let depth = usize::from(shape.sample_bytes);
    let per_pixel = shape.pixel_bytes() / depth;
    for (at, sample) in image.raster.chunks_exact_mut(depth).enumerate() {
        if at % per_pixel < usize::from(shape.colours) && rng.bernoulli(probability(at)) {
            let low = &mut sample[depth - 1];
            *low = *low >> bits << bits | (rng.next() as u8 & ((1 << bits) - 1));
        }
    }
}

/// Adds or subtracts 1 in 8-bit samples. Each sample is chosen with `probability`.
fn lsb_match(image: &mut Image, probability: f64) {
    let mut rng = SplitMix64(9);
    for sample in &mut image.raster {
        if rng.bernoulli(probability) {
            let up = (rng.next() & 1 == 0 || *sample == 0) && *sample != 255;
            *sample = if up { *sample + 1 } else { *sample - 1 };
        }
    }
}

fn rates(estimates: &RateEstimates) -> [f64; 3] {
    [estimates.sample_pairs.rate, estimates.rs.rate, estimates.ws.rate]
}

fn assert_near(actual: [f64; 3], expected: [f64; 3], tolerance: f64) {
    for (at, name) in ["sample pairs", "RS", "WS"].into_iter().enumerate() {
        let (actual, expected) = (actual[at], expected[at]);
        assert!((actual - expected).abs() <= tolerance, "{name}: {actual} instead of {expected}");
    }
}

#[test]
fn clean_photo_is_not_flagged() {
    for image in [photo(), grey_photo()] {
        let actual = estimates(&image);
        // Sample pairs and RS are slightly biased, because the photo's shadows are clipped.
        assert_near(rates(&actual), [0.0; 3], 0.06);
        assert!(actual.ws.rate.abs() < 2.0 * actual.ws_error, "{actual:?}");
        assert_eq!(actual.ws_from_top, 0.0);
        assert_eq!((actual.verdict, actual.likely_rate), (Verdict::Nothing, None));
        assert_eq!(actual.ws.channels.len(), usize::from(image.shape.colours));
    }
}

#[test]
fn estimates_match_the_embedding_rate() {
    for clean in [photo(), grey_photo()] {
        let offset = rates(&estimates(&clean));
        for rate in [0.05, 0.1, 0.2, 0.3, 0.5, 0.7, 0.9, 1.0] {
            let mut image = clean.clone();
            lsb_replace(&mut image, 1, |_| rate);
            let actual = estimates(&image);
            // The clean photo's bias shrinks as the embedding rate grows.
            let expected = offset.map(|offset| rate + (1.0 - rate) * offset);
            // WS is less accurate at full embedding.
            let full = if rate == 1.0 { 0.01 } else { 0.0 };
            assert_near(rates(&actual), expected, 0.02 + 0.02 * rate + full);
            if rate >= 0.1 {
                assert_eq!(actual.verdict, Verdict::Found, "{rate}: {actual:?}");
                let likely = actual.likely_rate.unwrap();
                assert!((likely - rate).abs() <= 0.03 + 2.0 * full, "{rate}: {likely}");
            }
        }
    }
}

#[test]
fn channels_are_estimated_separately() {
    let mut image = photo();
    lsb_replace(&mut image, 1, |at| if at % 3 == 2 { 0.6 } else { 0.0 });
    let actual = estimates(&image);
    for estimate in [&actual.sample_pairs, &actual.rs, &actual.ws] {
        let [red, green, blue] = estimate.channels[..] else { panic!("{estimate:?}") };
        assert!(red.abs() < 0.05 && green.abs() < 0.05, "{estimate:?}");
        assert!((blue - 0.6).abs() < 0.06, "{estimate:?}");
        assert!((estimate.rate - (red + green + blue) / 3.0).abs() < 1e-12);
    }
}

#[test]
fn sequential_payload_length_is_estimated() {
    for (fraction, bits) in [(0.02, 1), (0.1, 1), (0.4, 1), (0.4, 2), (0.9, 1)] {
        let mut image = photo();
        let end = (fraction * image.raster.len() as f64) as usize;
        lsb_replace(&mut image, bits, |at| if at < end { 1.0 } else { 0.0 });
        let actual = estimates(&image);
        assert!((actual.ws_from_top - fraction).abs() < 0.01, "{fraction}: {actual:?}");
        assert_eq!(actual.verdict, Verdict::Found, "{fraction}: {actual:?}");
        assert_eq!(actual.likely_rate, Some(actual.ws_from_top));
    }
}

#[test]
fn lsb_matching_is_not_detected() {
    // This changes as many samples as LSB replacement at rate 0.2. `spread` and `adaptive` use ±1
    // changes because these estimators cannot detect them.
    let mut image = photo();
    let clean = rates(&estimates(&image));
    lsb_match(&mut image, 0.1);
    let actual = estimates(&image);
    assert_near(rates(&actual), clean, 0.02);
    assert_eq!(actual.verdict, Verdict::Nothing, "{actual:?}");
}

#[test]
fn alpha_is_ignored() {
    let colour = photo();
    let mut rng = SplitMix64(3);
    let raster = colour
        .raster
        .chunks_exact(3)
        .flat_map(|pixel| [pixel[0], pixel[1], pixel[2], rng.next() as u8])
        .collect();
    let with_alpha = Image { shape: Shape { alpha: true, ..colour.shape }, raster };
    assert_eq!(estimates(&with_alpha), estimates(&colour));
}

#[test]
fn sixteen_bit_images_are_reported_as_unreadable() {
    let mut image = photo_16_bit();
    lsb_replace(&mut image, 1, |_| 0.2);
    // The LSB of a 16-bit sample is noise even without a payload.
    let actual = estimates(&image);
    assert!(actual.ws_error > 0.05, "{actual:?}");
    assert_eq!(actual.verdict, Verdict::Unreadable, "{actual:?}");
}

#[test]
fn tiny_and_saturated_images_are_unreadable() {
    for (width, height) in [(1, 1), (1, 9), (9, 1), (2, 2), (3, 3), (4, 4), (5, 7), (64, 64)] {
        for level in [0, 1, 77, 255] {
            for colours in [1, 3] {
                let shape = Shape { width, height, colours, alpha: false, sample_bytes: 1 };
                let raster = vec![level; (width * height * u32::from(colours)) as usize];
                let actual = estimates(&Image { shape, raster });
                assert_eq!(rates(&actual), [0.0; 3], "{shape:?} {level}");
                let expected = if level == 77 && width.min(height) > 2 {
                    Verdict::Nothing
                } else {
                    Verdict::Unreadable
                };
                assert_eq!(actual.verdict, expected, "{shape:?} {level}");
            }
        }
    }
}

#[test]
fn noise_gives_finite_estimates() {
    let mut rng = SplitMix64(1);
    for (width, height) in [(3, 3), (4, 17), (33, 5), (64, 64)] {
        for sample_bytes in [1, 2] {
            let shape = Shape { width, height, colours: 3, alpha: true, sample_bytes };
            let bytes = width as usize * height as usize * shape.pixel_bytes();
            let raster = (0..bytes).map(|_| rng.next() as u8).collect();
            let actual = estimates(&Image { shape, raster });
            assert!(rates(&actual).iter().all(|rate| rate.is_finite()), "{actual:?}");
            assert!((0.0..=1.0).contains(&actual.ws_from_top), "{actual:?}");
        }
    }
}

#[test]
fn report_counts_changed_samples() {
    let cover = photo();
    let mut stego = cover.clone();
    let same = quality(&cover, &cover, 0);
    assert_eq!((same.changed_samples, same.psnr_db), (0, None));
    for (at, by) in [(0, 1), (5, 2), (300, 1)] {
        stego.raster[at] ^= by;
    }
    let actual = quality(&cover, &stego, 26_214);
    assert_eq!(actual.changed_samples, 3);
    let samples: f64 = 512.0 * 512.0 * 3.0;
    assert_eq!(actual.changed_fraction, 3.0 / samples);
    assert_eq!(actual.bits_per_pixel, 26_214.0 / (512.0 * 512.0));
    let expected = 10.0 * (255.0 * 255.0 * samples / (1.0 + 4.0 + 1.0)).log10();
    assert!((actual.psnr_db.unwrap() - expected).abs() < 1e-9, "{actual:?}");
    assert_eq!(actual.before, estimates(&cover));
    // Every report warns that comparing two images reveals the changes.
    assert!(actual.advice[0].contains("comparing the two"));
    assert_eq!(actual.advice.len(), 1);
}

#[test]
fn report_warns_about_a_detectable_payload() {
    let cover = photo();
    let mut stego = cover.clone();
    lsb_replace(&mut stego, 1, |_| 0.3);
    let actual = quality(&cover, &stego, 1);
    assert!((actual.changed_fraction - 0.15).abs() < 0.002, "{actual:?}");
    assert_eq!((actual.before.verdict, actual.after.verdict), (Verdict::Nothing, Verdict::Found));
    assert!(actual.advice[1].contains("statistically detectable"), "{:?}", actual.advice);
}

#[test]
fn sixteen_bit_samples_are_compared_as_whole_numbers() {
    let mut cover = photo_16_bit();
    let mut stego = cover.clone();
    // The samples differ by only 1, although both bytes change.
    cover.raster[..2].copy_from_slice(&0x12ff_u16.to_be_bytes());
    stego.raster[..2].copy_from_slice(&0x1300_u16.to_be_bytes());
    let actual = quality(&cover, &stego, 0);
    assert_eq!(actual.changed_samples, 1);
    let expected = 10.0 * (65535.0_f64 * 65535.0 * 512.0 * 512.0 * 3.0).log10();
    assert!((actual.psnr_db.unwrap() - expected).abs() < 1e-9, "{actual:?}");
}

#[test]
fn decompressed_jpeg_is_reported() {
    let mut jpeg = Vec::new();
    let encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut jpeg, 85);
    image::load_from_memory(PHOTO).unwrap().write_with_encoder(encoder).unwrap();
    let decoded = png::encode(&ImageFile::open(&jpeg).unwrap().decode().unwrap());
    for (cover, was_jpeg) in [(&decoded[..], true), (PHOTO, false), (&jpeg, false)] {
        let report = compare(cover, cover, 48).unwrap();
        let warns = report.advice.iter().any(|advice| advice.contains("decoded from a JPEG"));
        assert_eq!(warns, was_jpeg);
        assert_eq!(analyze(cover).unwrap().was_jpeg, was_jpeg);
    }
}
