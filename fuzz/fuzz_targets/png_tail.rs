//! See `targets::png_tail`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stegcluster_fuzz::targets::png_tail(input));
