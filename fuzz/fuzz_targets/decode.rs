//! See `images::decode`.
#![no_main]

use stegcluster_fuzz::images::decode;
use stegcluster_fuzz::limits::{DECODE_CPU_MAX, within};

libfuzzer_sys::fuzz_target!(|input: &[u8]| within(DECODE_CPU_MAX, || decode(input)));
