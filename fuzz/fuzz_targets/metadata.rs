//! See `metadata::metadata`.
#![no_main]

use stegcluster_fuzz::limits::{PARSE_CPU_MAX, within};
use stegcluster_fuzz::metadata::metadata;

libfuzzer_sys::fuzz_target!(|input: &[u8]| within(PARSE_CPU_MAX, || metadata(input)));
