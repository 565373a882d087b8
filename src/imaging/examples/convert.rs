//! Converts a PNG to a lossy WebP, and decodes that in a child process.
//!
//! Run it with `cargo run -p stegcluster-imaging --example convert`.

use std::error::Error;
use std::process::ExitCode;

use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::format::FileFormat;
use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
use stegcluster_imaging::metadata::{MetadataPolicy, OutputKind};
use stegcluster_imaging::{subprocess, synthetic};

/// The largest acceptable mean change of a sample, out of 255.
const MEAN_ERROR_MAX: f64 = 8.0;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    // The child process is this program again, so this check must come first.
    if let Some(code) = subprocess::run_if_child() {
        return Ok(code);
    }
    subprocess::enable(subprocess::own_executable()?);
    convert()?;
    Ok(ExitCode::SUCCESS)
}

#[expect(clippy::print_stdout, reason = "prints the example's result")]
fn convert() -> Result<(), Box<dyn Error>> {
    let png = synthetic::dataset(0).ok_or("there is no such image")?;
    let mut source = ImageFile::open(&png)?;
    let (metadata, _losses) =
        source.metadata().filtered(OutputKind::MarkedCopy, MetadataPolicy::NoLocation);
    let original = source.decode_upright()?;

    let encoder = LossyEncoder { format: LossyFormat::WebP, quality: 90 };
    let webp = encoder.encode(&original, &metadata)?;

    let result = ImageFile::open(&webp)?;
    assert_eq!(result.format(), FileFormat::WebP);
    let copy = result.decode_upright()?;
    assert_eq!(copy.shape, original.shape);
    let samples = original.raster.iter().zip(&copy.raster);
    let error: f64 = samples.map(|(before, after)| f64::from(before.abs_diff(*after))).sum();
    let mean_error = error / original.raster.len() as f64;
    assert!(mean_error < MEAN_ERROR_MAX, "the mean error is {mean_error}");

    println!("PNG: {} bytes; WebP: {} bytes; mean error: {mean_error:.1}", png.len(), webp.len());
    Ok(())
}

#[test]
fn webp_copy_resembles_its_png() -> Result<(), Box<dyn Error>> {
    convert()
}
