//! Tests embedding and detection on synthetic textures.

use rand::RngExt;

use super::*;
use crate::imaging::testing::{noise, rng};

const ID: u64 = 0x00c0_ffee_1234_5678;

/// Returns a grey image with coarse and fine texture.
fn texture(width: usize, height: usize) -> Vec<u8> {
    let grid = noise(1, 1 << 20);
    let hash = |x: usize, y: usize| f64::from(grid[(y * 1021 + x) % grid.len()]) / 255.0;
    let octave = |x: usize, y: usize, cell: usize| {
        let (i, j) = (x / cell, y / cell);
        let (u, v) = ((x % cell) as f64 / cell as f64, (y % cell) as f64 / cell as f64);
        let row = |j| hash(i + cell, j) * (1.0 - u) + hash(i + 1 + cell, j) * u;
        row(j) * (1.0 - v) + row(j + 1) * v
    };
    let value = |x, y| {
        let cells = [(64, 100.0), (16, 40.0), (4, 20.0)];
        40.0 + cells.iter().map(|&(cell, weight)| weight * octave(x, y, cell)).sum::<f64>()
    };
    (0..width * height).map(|i| value(i % width, i / width) as u8).collect()
}

fn key() -> Key {
    Key::new([7; 32])
}

fn marked(width: usize, height: usize) -> Vec<u8> {
    let samples = texture(width, height);
    let image = ImageView::new(width, height, &samples).unwrap();
    let embedder = Embedder::new(&key());
    embedder.signal(&embedder.prepare(&image).unwrap(), ID).apply(&image)
}

fn detect(width: usize, height: usize, samples: &[u8]) -> Option<Detection> {
    Detector::new(&key()).detect(&ImageView::new(width, height, samples).unwrap(), [])
}

fn crop(samples: &[u8], width: usize, [x, y, w, h]: [usize; 4]) -> Vec<u8> {
    samples.chunks_exact(width).skip(y).take(h).flat_map(|row| &row[x..x + w]).copied().collect()
}

#[test]
fn id_round_trips() {
    let detection = detect(800, 600, &marked(800, 600)).unwrap();
    assert_eq!(detection.id, ID);
    assert!(detection.p_value < 1e-8);
    assert!(detection.geometry.area_ratio() > 0.99);
}

#[test]
fn wrong_key_detects_nothing() {
    let samples = marked(800, 600);
    let image = ImageView::new(800, 600, &samples).unwrap();
    assert_eq!(Detector::new(&Key::new([8; 32])).detect(&image, [ID]), None);
}

#[test]
fn survives_mirroring_and_rotation() {
    let samples = marked(800, 600);
    let mirrored: Vec<u8> =
        samples.chunks_exact(800).flat_map(|r| r.iter().rev()).copied().collect();
    let rotated: Vec<u8> = (0..800)
        .flat_map(|x| (0..600).rev().map(move |y| (x, y)))
        .map(|(x, y)| samples[y * 800 + x])
        .collect();
    let detection = detect(800, 600, &mirrored).unwrap();
    assert!(detection.id == ID && detection.geometry.is_mirrored());
    let detection = detect(600, 800, &rotated).unwrap();
    assert!(detection.id == ID && !detection.geometry.is_mirrored());
    assert!((detection.geometry.degrees() - 90.0).abs() < 0.1);
}

#[test]
fn crop_is_detected_and_located() {
    let samples = marked(1000, 800);
    let thumbnail = Thumbnail::new(&ImageView::new(1000, 800, &texture(1000, 800)).unwrap());
    let thumbnail = Thumbnail::from_bytes(&thumbnail.to_bytes()).unwrap();
    assert!(thumbnail.to_bytes().len() < 600);
    let crop = crop(&samples, 1000, [330, 210, 600, 450]);
    let image = ImageView::new(600, 450, &crop).unwrap();
    let detection = Detector::new(&key()).detect(&image, []).unwrap();
    assert_eq!(detection.id, ID);
    assert!((detection.geometry.area_ratio() - 0.3375).abs() < 0.01);
    let region = thumbnail.locate(&image, &detection.geometry).unwrap();
    let expected = [[330.0, 210.0], [930.0, 210.0], [930.0, 660.0], [330.0, 660.0]];
    for (corner, expected) in region.corners.iter().flatten().zip(expected.iter().flatten()) {
        assert!((corner - expected).abs() < 4.0, "{region:?}");
    }
}

#[test]
fn colour_channels_change_equally_and_alpha_is_unchanged() {
    let grey = texture(640, 480);
    let rgba: Vec<u8> = grey.iter().flat_map(|&v| [v, v / 2 + 60, 200 - v / 2, v]).collect();
    let image = ImageView::new(640, 480, &rgba).unwrap();
    let embedder = Embedder::new(&key());
    let out = embedder.signal(&embedder.prepare(&image).unwrap(), ID).apply(&image);
    assert_ne!(out, rgba);
    for (a, b) in rgba.chunks_exact(4).zip(out.chunks_exact(4)) {
        let change: Vec<i32> =
            a.iter().zip(b).map(|(&a, &b)| i32::from(b) - i32::from(a)).collect();
        assert!(change[0] == change[1] && change[1] == change[2] && change[3] == 0);
    }
    assert_eq!(detect(640, 480, &out).unwrap().id, ID);
}

#[test]
fn unmarked_images_give_no_false_positives() {
    for (width, height) in [(1, 1), (20, 3000), (3000, 20), (64, 64), (50, 700), (640, 480)] {
        assert_eq!(detect(width, height, &texture(width, height)), None, "{width} × {height}");
        assert_eq!(detect(width, height, &vec![0; width * height]), None, "{width} × {height}");
    }
}

#[test]
fn search_skips_scales_without_visible_carriers() {
    let samples = texture(64, 64);
    let image = ImageView::new(64, 64, &samples).unwrap();
    let residual = fold::prefilter(&plane::Plane::from_image(&image, 1.0));
    let spectrum = spectrum::Spectrum::new(&residual);
    let log_polar = log_polar::LogPolarCorrelator::new(&pattern::Pattern::new(&key()));
    for warp in log_polar.candidates(&spectrum, [3.0, 40.0], 8) {
        // The lowest carrier frequency is 0.05 cycles per unit.
        let cycles_per_pixel = 0.05 * warp[0][0].hypot(warp[0][1]);
        assert!(cycles_per_pixel < 0.48, "{cycles_per_pixel}");
    }
}

#[test]
fn small_and_narrow_images_are_rejected() {
    let embedder = Embedder::new(&key());
    for (width, height) in [(250, 250), (300, 63), (64, 26_000)] {
        let samples = vec![0; width * height];
        let image = ImageView::new(width, height, &samples).unwrap();
        let error = embedder.prepare(&image).err();
        assert_eq!(error, Some(WatermarkError::TooSmall { width, height }));
    }
    let samples = texture(250, 250);
    assert!(ImageView::new(250, 250, &samples[1..]).is_err());
    assert!(ImageView::new(0, 0, &[]).is_err());
}

/// Returns the LLRs of a code word, with noise of this standard deviation.
fn noisy(word: &ecc::CodeWord, deviation: f32) -> [f32; ecc::CODE_BITS] {
    let mut rng = rng(1);
    std::array::from_fn(|i| {
        let noise: f32 = (0..12).map(|_| rng.random::<f32>() - 0.5).sum();
        (if word[i / 64] >> (i % 64) & 1 == 0 { 1.0 } else { -1.0 }) + deviation * noise
    })
}

#[test]
fn polar_code_corrects_errors() {
    let code = ecc::PolarCode::new();
    assert_eq!(code.decode(&noisy(&code.encode(ID), 2.0)), Some(ID));
    assert_ne!(code.decode(&noisy(&code.encode(ID), 20.0)), Some(ID));
    assert_ne!(code.decode(&[0.0; ecc::CODE_BITS]), Some(0));
}

#[test]
fn known_id_is_found_where_decoding_fails() {
    let code = ecc::PolarCode::new();
    let llr = noisy(&code.encode(ID), 3.6);
    assert_eq!(code.decode(&llr), None);
    let others = (1..5000u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    assert_eq!(known_ids::best_match(&code, &[&llr], others.clone()), None);
    let (id, p_value, _) = known_ids::best_match(&code, &[&llr], others.chain([ID])).unwrap();
    assert!(id == ID && p_value < 1e-8);
}
