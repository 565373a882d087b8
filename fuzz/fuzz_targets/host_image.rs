//! See `watermark::host_image`.
#![no_main]

use stegcluster_fuzz::limits::{WATERMARK_CPU_MAX, within};
use stegcluster_fuzz::watermark::host_image;

libfuzzer_sys::fuzz_target!(|input: &[u8]| within(WATERMARK_CPU_MAX, || host_image(input)));
