//! Registers synthetic images.

use super::*;
use crate::vision::plane::{ImageView, Plane};

const SIZE: [usize; 2] = [400, 300];

/// Returns blurred noise.
fn texture([width, height]: [usize; 2], mut state: u64) -> Plane {
    let mut plane = Plane::new(width, height);
    for value in &mut plane.values {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        *value = 128.0 + 6.0 * ((state >> 56) as f32 - 127.5);
    }
    plane.blurred(3.0)
}

fn features(plane: &Plane, extract: fn(&ImageView) -> Features) -> Features {
    let samples = plane.values.iter().map(|&value| value as u8).collect_vec();
    extract(&ImageView { width: plane.width, height: plane.height, samples: &samples })
}

/// Draws an original onto another texture, once for each placement, and registers it.
fn register_copies(placements: &[Homography]) -> Vec<Homography> {
    let (original, mut suspect) = (texture(SIZE, 1), texture([700, 500], 2));
    for inverse in placements.iter().map(|placement| placement.inverse().unwrap()) {
        for (y, x) in (0..suspect.height).cartesian_product(0..suspect.width) {
            if let Some(value) = original.sample(inverse.apply([x as f64 + 0.5, y as f64 + 0.5])) {
                suspect.row_mut(y)[x] = value as f32;
            }
        }
    }
    register(&features(&original, Features::of_original), &features(&suspect, Features::of_suspect))
}

fn assert_found(placements: &[Homography]) {
    const ERROR_MAX_PIXELS: f64 = 2.0;
    let results = register_copies(placements);
    assert_eq!(results.len(), placements.len(), "{results:?}");
    for placement in placements {
        let is_close = |result: &Homography| {
            rectangle(SIZE.map(|length| length as f64)).into_iter().all(|corner| {
                offset(result.apply(corner), placement.apply(corner)).norm() < ERROR_MAX_PIXELS
            })
        };
        assert!(results.iter().any(is_close), "{placement:?} is not in {results:?}");
    }
}

#[test]
fn finds_a_rotated_and_smaller_copy() {
    assert_found(&[Homography::affine([[-0.4, -0.5], [0.5, -0.4]], [500.0, 200.0])]);
}

#[test]
fn finds_a_copy_of_half_the_width() {
    assert_found(&[Homography::affine([[0.6, 0.0], [0.0, 1.2]], [100.0, 50.0])]);
}

#[test]
fn finds_a_copy_in_perspective() {
    let corners = [[120.0, 40.0], [520.0, 130.0], [500.0, 380.0], [100.0, 450.0]];
    let original = rectangle(SIZE.map(|length| length as f64));
    assert_found(&[Homography::between(&original, &corners).unwrap()]);
}

#[test]
fn finds_two_plain_copies_and_a_mirrored_one() {
    assert_found(&[
        Homography::affine([[0.8, 0.0], [0.0, 0.8]], [10.0, 5.0]),
        Homography::affine([[0.6, 0.0], [0.0, 0.6]], [400.0, 20.0]),
        Homography::affine([[-0.7, 0.0], [0.0, 0.7]], [500.0, 270.0]),
    ]);
}

#[test]
fn finds_nothing_in_an_unrelated_image() {
    assert!(register_copies(&[]).is_empty());
}

#[test]
fn flat_and_extreme_images_do_not_panic() {
    for size in [[1, 1], [12, 12], [13, 40], [20_000, 48], [3, 5000]] {
        let [flat, textured] = [Plane::new(size[0], size[1]), texture(size, 3)];
        let original = features(&textured, Features::of_original);
        assert!(register(&original, &features(&flat, Features::of_suspect)).is_empty());
        assert!(
            register(&original, &features(&textured, Features::of_suspect)).len() <= RESULTS_MAX
        );
    }
}
