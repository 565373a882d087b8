//! Benchmarks the codec on a 1920x1080 photo, stored as an 8-bit RGB PNG.
//!
//! Run it with `make bench`. `baseline` is a naive LSB embed with the `image` crate. `new`
//! uses an uncached cover, `cached` a cached one. `growth` varies the size of the secret and of the
//! cover. `steps` measures the underlying libraries.

use std::hint::black_box;
use std::io::Cursor;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group};
use image::{ImageFormat, RgbImage, imageops};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::CoverFile;
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_imaging::synthetic::dataset;
use stegcluster_platform::clock;
use stegcluster_stego::{Codec, EmbedParams, Passphrase, capacity};
use stegcluster_types::{Method, OutputFormat};

/// Uses the binary's allocator, because the allocator affects the results.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const SECRET_BYTES: usize = 50_000;
/// Enough for all covers in this benchmark.
const CACHE_BYTES: u64 = 4 << 30;

/// Returns random bytes, which do not compress.
fn secret(bytes: usize) -> Vec<u8> {
    Xoshiro256PlusPlus::seed_from_u64(1).random_iter().take(bytes).collect()
}

/// The pixels of a JPEG in the repository. assets/SOURCES.md names its origin.
static PHOTO: LazyLock<RgbImage> = LazyLock::new(|| {
    let jpeg = include_bytes!("../assets/dandelions.jpg");
    image::load_from_memory(jpeg).expect("it is a JPEG").into_rgb8()
});
static COVER: LazyLock<Vec<u8>> = LazyLock::new(|| encode_png(&PHOTO));

fn encode_png(image: &RgbImage) -> Vec<u8> {
    let mut file = Cursor::new(Vec::new());
    image.write_to(&mut file, ImageFormat::Png).expect("writing to a Vec cannot fail");
    file.into_inner()
}

/// Returns parameters for sequential LSB without a passphrase.
fn params<'a>(cover: CoverFile<'a>, secret: &'a [u8]) -> EmbedParams<'a> {
    EmbedParams {
        cover,
        secret,
        passphrase: None,
        method: Some(Method::Lsb),
        format: OutputFormat::Auto,
        bits: None,
        seed: b"bench",
        metadata: MetadataPolicy::Drop,
        is_common: false,
        name: None,
    }
}

/// Decodes, changes bits and encodes: the baseline for the codec.
fn baseline_embed(cover: &[u8], secret: &[u8]) -> Vec<u8> {
    let mut image = image::load_from_memory(cover).expect("the cover is a PNG").into_rgb8();
    for (i, sample) in image.iter_mut().take(secret.len() * 8).enumerate() {
        *sample = *sample & !1 | secret[i / 8] >> (7 - i % 8) & 1;
    }
    encode_png(&image)
}

fn baseline_extract(file: &[u8], bytes: usize) -> Vec<u8> {
    let image = image::load_from_memory(file).expect("it is a PNG").into_rgb8();
    let bits = |samples: &[u8]| samples.iter().fold(0, |byte, sample| byte << 1 | sample & 1);
    image.as_raw().chunks_exact(8).take(bytes).map(bits).collect()
}

fn end_to_end(c: &mut Criterion) {
    let secret = secret(SECRET_BYTES);
    let cover = CoverFile::new(&COVER);
    let request = params(cover, &secret);
    let uncached = Codec::new(CoverCache::new(0));
    let codec = Codec::new(CoverCache::new(CACHE_BYTES));
    let stego = codec.embed(&request).expect("50 kB fit in the photo").file;
    let mut group = c.benchmark_group("1080p, 50 kB");
    group.bench_function("embed baseline", |b| {
        b.iter(|| baseline_embed(black_box(&COVER), &secret))
    });
    group.bench_function("embed new", |b| b.iter(|| uncached.embed(black_box(&request))));
    group.bench_function("embed cached", |b| b.iter(|| codec.embed(black_box(&request))));
    group.throughput(Throughput::Elements(1));
    group.bench_function("embed cached, 2 threads", |b| {
        b.iter_custom(|rounds| {
            let started = clock::now();
            thread::scope(|scope| {
                for share in [rounds / 2, rounds - rounds / 2] {
                    let request = &request;
                    let codec = &codec;
                    scope.spawn(move || {
                        for _ in 0..share {
                            black_box(codec.embed(black_box(request))).expect("it fits");
                        }
                    });
                }
            });
            clock::now() - started
        });
    });
    group.bench_function("extract baseline", |b| {
        b.iter(|| baseline_extract(black_box(&stego), SECRET_BYTES));
    });
    group.bench_function("extract", |b| b.iter(|| codec.extract(black_box(&stego), None)));
    group.bench_function("capacity", |b| {
        b.iter(|| capacity(black_box(&COVER), None, None, false));
    });
    group.finish();
}

/// Measures all methods with a passphrase. 25,920 bytes are 0.1 bit per pixel.
fn methods(c: &mut Criterion) {
    let passphrase = Passphrase::new("correct horse".to_owned()).expect("13 bytes are allowed");
    let codec = Codec::new(CoverCache::new(CACHE_BYTES));
    let cover = CoverFile::new(&COVER);
    let mut group = c.benchmark_group("1080p, encrypted");
    for (method, bytes) in [
        (Method::Lsb, SECRET_BYTES),
        (Method::Adaptive, 1_000),
        (Method::Adaptive, 25_920),
        (Method::Adaptive, 100_000),
    ] {
        let secret = secret(bytes);
        let passphrase = Some(&passphrase);
        let request = EmbedParams { passphrase, method: Some(method), ..params(cover, &secret) };
        let stego = codec.embed(&request).expect("it fits").file;
        group.bench_function(format!("embed {method}, {bytes} B, cached"), |b| {
            b.iter(|| codec.embed(black_box(&request)));
        });
        group.bench_function(format!("extract {method}, {bytes} B"), |b| {
            b.iter(|| codec.extract(black_box(&stego), passphrase));
        });
    }
    let secret = secret(25_920);
    let request = EmbedParams { method: Some(Method::Adaptive), ..params(cover, &secret) };
    let uncached = Codec::new(CoverCache::new(0));
    group.bench_function("embed adaptive, 25920 B, new, no passphrase", |b| {
        b.iter(|| uncached.embed(black_box(&request)));
    });
    group.finish();
}

fn scaling(c: &mut Criterion) {
    let codec = Codec::new(CoverCache::new(CACHE_BYTES));
    let mut group = c.benchmark_group("growth, secret in bytes, 1080p");
    for bytes in [100, 1_000, 10_000, 50_000, 100_000, 200_000, 400_000, 700_000] {
        let secret = secret(bytes);
        let request = params(CoverFile::new(&COVER), &secret);
        group.bench_function(BenchmarkId::from_parameter(bytes), |b| {
            b.iter(|| codec.embed(black_box(&request)));
        });
    }
    group.finish();

    let secret = secret(SECRET_BYTES);
    let mut group = c.benchmark_group("growth, cover, 50 kB");
    for (width, height) in [(640, 360), (1280, 720), (1920, 1080), (3840, 2160), (7680, 4320)] {
        let filter = imageops::FilterType::CatmullRom;
        let cover = encode_png(&imageops::resize(&*PHOTO, width, height, filter));
        let request = params(CoverFile::new(&cover), &secret);
        group.bench_function(BenchmarkId::new("cached", format!("{width}x{height}")), |b| {
            b.iter(|| codec.embed(black_box(&request)));
        });
        let uncached = Codec::new(CoverCache::new(0));
        group.bench_function(BenchmarkId::new("new", format!("{width}x{height}")), |b| {
            b.iter(|| uncached.embed(black_box(&request)));
        });
        let stego = codec.embed(&request).expect("50 kB fit").file;
        group.bench_function(BenchmarkId::new("extract", format!("{width}x{height}")), |b| {
            b.iter(|| codec.extract(black_box(&stego), None));
        });
    }
    group.finish();
}

fn steps(c: &mut Criterion) {
    let mut group = c.benchmark_group("steps");
    let raster = PHOTO.as_raw();
    group.bench_function("decode 1080p, png", |b| b.iter(|| decode(black_box(&COVER))));
    group.bench_function("encode 1080p, png Fast", |b| b.iter(|| encode_fast(black_box(raster))));
    group.bench_function("make dataset image 9, 1024x768", |b| b.iter(|| dataset(black_box(9))));
    group.finish();
}

fn decode(file: &[u8]) -> Vec<u8> {
    let mut reader = png::Decoder::new(Cursor::new(file)).read_info().expect("it is a PNG");
    let size = reader.output_buffer_size().expect("it is small");
    let mut raster = vec![0; size];
    reader.next_frame(&mut raster).expect("the PNG is complete");
    raster
}

fn encode_fast(raster: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, 1920, 1080);
    encoder.set_color(png::ColorType::Rgb);
    encoder.set_depth(png::BitDepth::Eight);
    encoder.set_compression(png::Compression::Fast);
    let mut writer = encoder.write_header().expect("writing to a Vec cannot fail");
    writer.write_image_data(raster).expect("the raster is 1920x1080 RGB");
    writer.finish().expect("writing to a Vec cannot fail");
    file
}

/// Compares the size of a stego image with the `png` crate's output for the same samples.
#[expect(clippy::print_stdout, reason = "prints the benchmark's result")]
fn sizes() {
    let secret = secret(SECRET_BYTES);
    let request = params(CoverFile::new(&COVER), &secret);
    let stego = Codec::new(CoverCache::new(0)).embed(&request).expect("50 kB fit").file;
    let fast = encode_fast(&decode(&stego)).len();
    let ratio = stego.len() as f64 / fast as f64;
    println!("size: {} bytes; png Fast of the same samples: {fast}; ratio {ratio:.3}", stego.len());
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .sample_size(20);
    targets = end_to_end, methods, scaling, steps
}

fn main() {
    benches();
    sizes();
    Criterion::default().configure_from_args().final_summary();
}
