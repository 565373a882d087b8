//! See `watermark::host_image`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stegcluster_fuzz::watermark::host_image(input));
