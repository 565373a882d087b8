//! Marks and reads pictures made of noise, which need no files.

use rand::RngExt;

use super::*;
use crate::imaging::testing::{noise, rng};

const ID: u64 = 0x00c0_ffee_1234_5678;

/// Returns a grey picture with coarse and fine texture.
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
    let picture = Picture::new(width, height, &samples).unwrap();
    let marker = Marker::new(&key());
    marker.change(&marker.prepare(&picture).unwrap(), ID).apply(&picture)
}

fn read(width: usize, height: usize, samples: &[u8]) -> Option<Found> {
    Reader::new(&key()).read(&Picture::new(width, height, samples).unwrap(), [])
}

fn part(samples: &[u8], width: usize, [x, y, w, h]: [usize; 4]) -> Vec<u8> {
    samples.chunks_exact(width).skip(y).take(h).flat_map(|row| &row[x..x + w]).copied().collect()
}

#[test]
fn marked_picture_gives_its_id() {
    let found = read(800, 600, &marked(800, 600)).unwrap();
    assert_eq!((found.id, found.how), (ID, How::Decoded));
    assert!(found.chance < 1e-8);
    assert!(found.view.area_share() > 0.99);
}

#[test]
fn other_keys_see_no_mark() {
    let samples = marked(800, 600);
    let picture = Picture::new(800, 600, &samples).unwrap();
    assert_eq!(Reader::new(&Key::new([8; 32])).read(&picture, [ID]), None);
}

#[test]
fn mirrored_and_turned_pictures_are_read() {
    let samples = marked(800, 600);
    let mirrored: Vec<u8> =
        samples.chunks_exact(800).flat_map(|r| r.iter().rev()).copied().collect();
    let turned: Vec<u8> = (0..800)
        .flat_map(|x| (0..600).rev().map(move |y| (x, y)))
        .map(|(x, y)| samples[y * 800 + x])
        .collect();
    let found = read(800, 600, &mirrored).unwrap();
    assert!(found.id == ID && found.view.is_mirrored());
    let found = read(600, 800, &turned).unwrap();
    assert!(found.id == ID && !found.view.is_mirrored());
    assert!((found.view.degrees() - 90.0).abs() < 0.1);
}

#[test]
fn crop_is_read_and_located() {
    let samples = marked(1000, 800);
    let thumbnail = Thumbnail::new(&Picture::new(1000, 800, &texture(1000, 800)).unwrap());
    let thumbnail = Thumbnail::from_bytes(&thumbnail.to_bytes()).unwrap();
    assert!(thumbnail.to_bytes().len() < 600);
    let crop = part(&samples, 1000, [330, 210, 600, 450]);
    let picture = Picture::new(600, 450, &crop).unwrap();
    let found = Reader::new(&key()).read(&picture, []).unwrap();
    assert_eq!(found.id, ID);
    assert!((found.view.area_share() - 0.3375).abs() < 0.01);
    let located = thumbnail.locate(&picture, &found.view).unwrap();
    let expected = [[330.0, 210.0], [930.0, 210.0], [930.0, 660.0], [330.0, 660.0]];
    for (corner, expected) in located.corners.iter().flatten().zip(expected.iter().flatten()) {
        assert!((corner - expected).abs() < 4.0, "{located:?}");
    }
}

#[test]
fn colours_change_alike_and_alpha_stays() {
    let grey = texture(640, 480);
    let rgba: Vec<u8> = grey.iter().flat_map(|&v| [v, v / 2 + 60, 200 - v / 2, v]).collect();
    let picture = Picture::new(640, 480, &rgba).unwrap();
    let marker = Marker::new(&key());
    let out = marker.change(&marker.prepare(&picture).unwrap(), ID).apply(&picture);
    assert_ne!(out, rgba);
    for (a, b) in rgba.chunks_exact(4).zip(out.chunks_exact(4)) {
        let change: Vec<i32> =
            a.iter().zip(b).map(|(&a, &b)| i32::from(b) - i32::from(a)).collect();
        assert!(change[0] == change[1] && change[1] == change[2] && change[3] == 0);
    }
    assert_eq!(read(640, 480, &out).unwrap().id, ID);
}

#[test]
fn pictures_without_a_mark_give_none() {
    for (width, height) in [(1, 1), (20, 3000), (3000, 20), (64, 64), (50, 700), (640, 480)] {
        assert_eq!(read(width, height, &texture(width, height)), None, "{width} × {height}");
        assert_eq!(read(width, height, &vec![0; width * height]), None, "{width} × {height}");
    }
}

#[test]
fn search_leaves_out_scales_at_which_no_wave_is_visible() {
    let samples = texture(64, 64);
    let picture = Picture::new(64, 64, &samples).unwrap();
    let flat = fold::flattened(&plane::Plane::from_picture(&picture, 1.0));
    let spectrum = spectrum::Spectrum::new(&flat);
    let log_polar = log_polar::LogPolar::new(&pattern::Pattern::new(&key()));
    for map in log_polar.candidates(&spectrum, [3.0, 40.0], 8) {
        // The lowest waves of the pattern repeat 0.05 times per unit.
        let waves_per_pixel = 0.05 * map[0][0].hypot(map[0][1]);
        assert!(waves_per_pixel < 0.48, "{waves_per_pixel}");
    }
}

#[test]
fn small_and_narrow_pictures_are_refused() {
    let marker = Marker::new(&key());
    for (width, height) in [(250, 250), (300, 63), (64, 26_000)] {
        let samples = vec![0; width * height];
        let picture = Picture::new(width, height, &samples).unwrap();
        let error = marker.prepare(&picture).err();
        assert_eq!(error, Some(MarkError::TooSmall { width, height }));
    }
    let samples = texture(250, 250);
    assert!(Picture::new(250, 250, &samples[1..]).is_err());
    assert!(Picture::new(0, 0, &[]).is_err());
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
fn code_repairs_noise() {
    let code = ecc::Code::new();
    assert_eq!(code.decode(&noisy(&code.encode(ID), 2.0)), Some(ID));
    assert_ne!(code.decode(&noisy(&code.encode(ID), 20.0)), Some(ID));
    assert_ne!(code.decode(&[0.0; ecc::CODE_BITS]), Some(0));
}

#[test]
fn known_id_is_found_where_decoding_fails() {
    let code = ecc::Code::new();
    let llr = noisy(&code.encode(ID), 3.6);
    assert_eq!(code.decode(&llr), None);
    let others = (1..5000u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    assert_eq!(known_ids::find(&code, &[&llr], others.clone()), None);
    let (id, chance, _) = known_ids::find(&code, &[&llr], others.chain([ID])).unwrap();
    assert!(id == ID && chance < 1e-8);
}
