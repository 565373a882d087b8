//! See `images::jpeg_luma`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stegcluster_fuzz::images::jpeg_luma(input));
