//! See `tracer::tracer`.
#![no_main]

use stegcluster_fuzz::limits::{WATERMARK_CPU_MAX, within};
use stegcluster_fuzz::tracer::tracer;

libfuzzer_sys::fuzz_target!(|input: &[u8]| within(WATERMARK_CPU_MAX, || tracer(input)));
