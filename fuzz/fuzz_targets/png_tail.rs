//! See `images::png_tail`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stegcluster_fuzz::images::png_tail(input));
