//! Finds outlines in synthetic leaks.

use super::*;
use crate::vision::homography;

fn draw([width, height]: [usize; 2], level: impl Fn(Point) -> f64) -> Vec<Quad> {
    let pixel = |i: usize| {
        let at = |(dx, dy)| level([(i % width) as f64 + dx, (i / width) as f64 + dy]);
        [(0.125, 0.375), (0.375, 0.875), (0.625, 0.125), (0.875, 0.625)].map(at).iter().sum::<f64>()
            / 4.0
    };
    let samples = (0..width * height).map(|i| pixel(i) as u8).collect_vec();
    let image = ImageView { width, height, samples: &samples };
    Edges::find(image).map_or_else(Vec::new, |edges| edges.outlines(8, -4.0, &|_| true))
}

fn texture([x, y]: Point) -> f64 {
    140.0 + 40.0 * (x / 11.0).sin() * (y / 17.0).cos()
}

fn upright([left, top, right, bottom]: [f64; 4]) -> Quad {
    homography::upright([left, right], [top, bottom])
}

fn is_close(a: &Quad, b: &Quad) -> bool {
    (0..4).all(|i| distance(a[i], b[i]) < 0.5)
}

#[test]
fn image_in_perspective_ranks_above_its_frame() {
    let frame = [[100.0, 80.0], [1150.0, 140.0], [1100.0, 850.0], [60.0, 760.0]];
    let image = [[250.3, 200.6], [990.0, 245.2], [960.7, 720.0], [220.0, 660.4]];
    let found = draw([1200, 900], |p| match (contains(&image, p), contains(&frame, p)) {
        (true, _) => texture(p),
        (_, true) => 30.0,
        _ => 80.0,
    });
    assert!(is_close(&found[0], &image) && is_close(&found[1], &frame), "{found:?}");
}

#[test]
fn border_of_letterbox_is_a_side() {
    let image = upright([100.0, 0.0, 540.0, 360.0]);
    let found = draw([640, 360], |p| if contains(&image, p) { texture(p) } else { 0.0 });
    assert!(is_close(&found[0], &image), "{found:?}");
    assert!(!found.iter().any(|quad| is_close(quad, &rectangle([640.0, 360.0]))));
}

#[test]
fn every_image_of_a_collage_is_found() {
    let images = [[12.0, 12.0, 312.0, 312.0], [324.0, 12.0, 624.0, 312.0]].map(upright);
    let is_inside = |p| images.iter().any(|image| contains(image, p));
    let found = draw([636, 324], |p| if is_inside(p) { texture(p) } else { 255.0 });
    for image in &images {
        assert!(found[..2].iter().any(|quad| is_close(quad, image)), "{found:?}");
    }
}

#[test]
fn white_image_on_white_page_is_found_by_its_speckles() {
    let image = upright([103.0, 82.0, 471.0, 309.0]);
    let is_speck = |[x, y]: Point| (x as usize * 7 + y as usize * 3).is_multiple_of(11);
    let found = draw([600, 400], |p| 255.0 - f64::from(contains(&image, p) && is_speck(p)));
    assert!(is_close(&found[0], &image), "{found:?}");
}

#[test]
fn faint_stripe_is_no_image() {
    assert!(draw([400, 400], |[x, _]| 255.0 - f64::from(x as usize == 202)).is_empty());
}

#[test]
fn degenerate_leaks_give_finite_outlines() {
    for size in [[1, 1], [20_000, 48], [48, 2000], [120, 120], [500, 400]] {
        for cell in [1.0, 3.0, 45.0, 1e9] {
            let found =
                draw(size, |[x, y]| ((x / cell).floor() + (y / cell).floor()) % 2.0 * 255.0);
            assert!(found.as_flattened().as_flattened().iter().all(|v| v.is_finite()));
        }
    }
}
