//! Traces leaks with the references of an archive, in place of given originals.

use image::{GrayAlphaImage, LumaA};
use stegcluster_types::Digest;

use super::*;
use crate::{Original, Reference};

/// Returns `background` with the central circle of `inset` at its top left.
fn with_circle(mut background: GrayImage, inset: &GrayImage) -> GrayImage {
    let radius = inset.width() / 2;
    for (x, y, pixel) in inset.enumerate_pixels() {
        if x.abs_diff(radius).pow(2) + y.abs_diff(radius).pow(2) < radius.pow(2) {
            background[(x + 40, y + 30)] = *pixel;
        }
    }
    background
}

#[test]
fn mirrored_inset_is_found_among_look_alikes_of_itself_and_of_its_background() {
    let (mut ledger, [anna]) = marked();
    ledger.keep_reference(PHOTO);
    let background = scaled(&other_photo(), 1100, 900);
    // These have no copies, so they only compete for the places in the order.
    for step in 1..=14 {
        ledger.keep_reference(&png(crop_imm(&other_photo(), 6 * step, 0, 420, 420).to_image()));
        ledger.keep_reference(&png(crop_imm(&original(), 8 * step, 30, 400, 400).to_image()));
    }
    let leak = jpeg(&with_circle(background, &flip_horizontal(&scaled(&anna, 330, 330))));
    assert_eq!(named(&ledger.trace(&leak, None)), [0; 0]);
    let findings = ledger.trace_with_references(&leak, 2);
    assert_eq!(named(&findings), [ANNA]);
    let place = findings.originals.iter().position(|file| *file == Digest::sha256(PHOTO));
    assert!(place < Some(2), "{place:?}");
}

#[test]
fn unrelated_image_is_compared_with_no_reference_unless_there_are_only_two() {
    let mut ledger = Ledger::new();
    let unrelated = jpeg(&other_photo());
    for (left, compared) in [(0, 1), (20, 2), (40, 0)] {
        ledger.keep_reference(&png(crop_imm(&original(), left, 0, 400, 400).to_image()));
        assert_eq!(ledger.trace_with_references(&unrelated, 2).originals.len(), compared);
    }
}

#[test]
fn blind_name_is_checked_against_the_reference_if_that_fits_into_the_memory() {
    let (mut ledger, [anna]) = marked();
    ledger.keep_reference(PHOTO);
    for (layers_max, is_informed) in [(0, false), (1, true)] {
        let findings = ledger.trace_with_references(&jpeg(&anna), layers_max);
        assert_eq!((named(&findings), findings.images[0].is_informed), (vec![ANNA], is_informed));
        assert_eq!(findings.originals.len(), layers_max);
    }
}

#[test]
fn reference_of_any_shape_keeps_its_layers_and_no_part_of_it_is_read_as_a_whole() {
    let photo = original();
    let transparent =
        GrayAlphaImage::from_fn(SIDE, SIDE, |x, y| LumaA([photo[(x, y)][0], x as u8]));
    let flat = GrayImage::new(256, 64);
    let large = scaled(&photo, 2400, 1600);
    for (file, layer_count) in [(png(transparent), 2), (png(flat), 1), (png(large), 1)] {
        let given = Original::open(&file, Digest::default()).unwrap();
        let bytes = bytes::Bytes::from(Reference::new(&given).to_bytes());
        assert!(Reference::from_bytes(&bytes.slice(..bytes.len() - 1)).is_none());
        let reference = Reference::from_bytes(&bytes).unwrap();
        reference.index_entry();
        let stored = reference.original(Digest::default()).unwrap();
        assert_eq!((stored.layers.len(), stored.frame), (layer_count, given.frame));
        assert!(stored.chroma.is_some());
        for (stored, given) in stored.layers.iter().zip(&given.layers) {
            assert_eq!(
                (stored.to_pixels.0, stored.luma.shape),
                (given.to_pixels.0, given.luma.shape)
            );
            let errors = stored.luma.raster.iter().zip(&given.luma.raster);
            let error: usize = errors.map(|(a, b)| usize::from(a.abs_diff(*b))).sum();
            assert!(error < 3 * given.luma.raster.len());
        }
    }
}
