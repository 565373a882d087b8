//! See `images::jpeg_luma`.
#![no_main]

use stegcluster_fuzz::images::jpeg_luma;
use stegcluster_fuzz::limits::{PARSE_CPU_MAX, within};

libfuzzer_sys::fuzz_target!(|input: &[u8]| within(PARSE_CPU_MAX, || jpeg_luma(input)));
