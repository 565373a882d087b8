//! See `watermark::suspect_image`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stegcluster_fuzz::watermark::suspect_image(input));
