//! See `watermark::suspect_image`.
#![no_main]

use stegcluster_fuzz::limits::{DECODE_CPU_MAX, within};
use stegcluster_fuzz::watermark::suspect_image;

libfuzzer_sys::fuzz_target!(|input: &[u8]| within(DECODE_CPU_MAX, || suspect_image(input)));
