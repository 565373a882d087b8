//! Measures the codec with a photograph of 1920x1080 pixels, 8-bit RGB, as a PNG.
//!
//! Run it with `make bench-codec`. `plain` is the baseline: a few lines with the crate `image` that
//! decode, change bits and encode. `new` embeds into a cover for the first time, `cached` into a
//! known one. `growth` shows how the time depends on the size of the secret and of the cover.
//! `steps` measures the libraries that the codec uses. The results are in docs/BENCHMARKS.md.

use std::hint::black_box;
use std::io::Cursor;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group};
use image::{ImageFormat, RgbImage, imageops};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use stegcluster::api::codec::WantedFormat;
use stegcluster::clock;
use stegcluster::imaging::cache::Covers;
use stegcluster::imaging::decode::CoverFile;
use stegcluster::imaging::metadata::Metadata;
use stegcluster::imaging::synthetic::dataset;
use stegcluster::record::Method;
use stegcluster::stego::{Codec, EmbedParams, Passphrase, capacity};

/// The same allocator as in the product, because it affects the results.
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
static PHOTOGRAPH: LazyLock<RgbImage> = LazyLock::new(|| {
    let jpeg = include_bytes!("../assets/dandelions.jpg");
    image::load_from_memory(jpeg).expect("it is a JPEG").into_rgb8()
});
static COVER: LazyLock<Vec<u8>> = LazyLock::new(|| png_of(&PHOTOGRAPH));

fn png_of(picture: &RgbImage) -> Vec<u8> {
    let mut file = Cursor::new(Vec::new());
    picture.write_to(&mut file, ImageFormat::Png).expect("memory takes every write");
    file.into_inner()
}

/// Returns parameters for sequential LSB without a passphrase.
fn params<'a>(cover: CoverFile<'a>, secret: &'a [u8]) -> EmbedParams<'a> {
    EmbedParams {
        cover,
        secret,
        passphrase: None,
        method: Some(Method::Lsb),
        format: WantedFormat::Auto,
        bits: None,
        seed: b"bench",
        metadata: Metadata::Drop,
        is_common: false,
        name: None,
    }
}

/// Decodes, changes bits and encodes: the baseline for the codec.
fn plain_embed(cover: &[u8], secret: &[u8]) -> Vec<u8> {
    let mut picture = image::load_from_memory(cover).expect("the cover is a PNG").into_rgb8();
    for (at, sample) in picture.iter_mut().take(secret.len() * 8).enumerate() {
        *sample = *sample & !1 | secret[at / 8] >> (7 - at % 8) & 1;
    }
    png_of(&picture)
}

fn plain_extract(file: &[u8], bytes: usize) -> Vec<u8> {
    let picture = image::load_from_memory(file).expect("it is a PNG").into_rgb8();
    let bits = |samples: &[u8]| samples.iter().fold(0, |byte, sample| byte << 1 | sample & 1);
    picture.as_raw().chunks_exact(8).take(bytes).map(bits).collect()
}

fn whole(c: &mut Criterion) {
    let secret = secret(SECRET_BYTES);
    let cover = CoverFile::new(&COVER);
    let given = params(cover, &secret);
    let (none, codec) = (Codec::new(Covers::new(0)), Codec::new(Covers::new(CACHE_BYTES)));
    let stego = codec.embed(&given).expect("50 kB fit in the photograph").file;
    let mut group = c.benchmark_group("1080p, 50 kB");
    group.bench_function("embed plain", |b| b.iter(|| plain_embed(black_box(&COVER), &secret)));
    group.bench_function("embed new", |b| b.iter(|| none.embed(black_box(&given))));
    group.bench_function("embed cached", |b| b.iter(|| codec.embed(black_box(&given))));
    group.throughput(Throughput::Elements(1));
    group.bench_function("embed cached, 2 threads", |b| {
        b.iter_custom(|rounds| {
            let begun = clock::now();
            thread::scope(|scope| {
                for share in [rounds / 2, rounds - rounds / 2] {
                    let (given, codec) = (&given, &codec);
                    scope.spawn(move || {
                        for _ in 0..share {
                            black_box(codec.embed(black_box(given))).expect("it fits");
                        }
                    });
                }
            });
            clock::now() - begun
        });
    });
    group.bench_function("extract plain", |b| {
        b.iter(|| plain_extract(black_box(&stego), SECRET_BYTES));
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
    let codec = Codec::new(Covers::new(CACHE_BYTES));
    let cover = CoverFile::new(&COVER);
    let mut group = c.benchmark_group("1080p, sealed");
    for (method, bytes) in [
        (Method::Lsb, SECRET_BYTES),
        (Method::Spread, SECRET_BYTES),
        (Method::Spread, 25_920),
        (Method::Adaptive, 1_000),
        (Method::Adaptive, 25_920),
        (Method::Adaptive, 100_000),
    ] {
        let secret = secret(bytes);
        let passphrase = Some(&passphrase);
        let given = EmbedParams { passphrase, method: Some(method), ..params(cover, &secret) };
        let stego = codec.embed(&given).expect("it fits").file;
        group.bench_function(format!("embed {method}, {bytes} B, cached"), |b| {
            b.iter(|| codec.embed(black_box(&given)));
        });
        group.bench_function(format!("extract {method}, {bytes} B"), |b| {
            b.iter(|| codec.extract(black_box(&stego), passphrase));
        });
    }
    let secret = secret(25_920);
    let given = EmbedParams { method: Some(Method::Adaptive), ..params(cover, &secret) };
    let none = Codec::new(Covers::new(0));
    group.bench_function("embed adaptive, 25920 B, new, open", |b| {
        b.iter(|| none.embed(black_box(&given)));
    });
    group.finish();
}

fn growth(c: &mut Criterion) {
    let codec = Codec::new(Covers::new(CACHE_BYTES));
    let mut group = c.benchmark_group("growth, secret in bytes, 1080p");
    for bytes in [100, 1_000, 10_000, 50_000, 100_000, 200_000, 400_000, 700_000] {
        let secret = secret(bytes);
        let given = params(CoverFile::new(&COVER), &secret);
        group.bench_function(BenchmarkId::from_parameter(bytes), |b| {
            b.iter(|| codec.embed(black_box(&given)));
        });
    }
    group.finish();

    let secret = secret(SECRET_BYTES);
    let mut group = c.benchmark_group("growth, cover, 50 kB");
    for (width, height) in [(640, 360), (1280, 720), (1920, 1080), (3840, 2160), (7680, 4320)] {
        let filter = imageops::FilterType::CatmullRom;
        let cover = png_of(&imageops::resize(&*PHOTOGRAPH, width, height, filter));
        let given = params(CoverFile::new(&cover), &secret);
        group.bench_function(BenchmarkId::new("cached", format!("{width}x{height}")), |b| {
            b.iter(|| codec.embed(black_box(&given)));
        });
        let none = Codec::new(Covers::new(0));
        group.bench_function(BenchmarkId::new("new", format!("{width}x{height}")), |b| {
            b.iter(|| none.embed(black_box(&given)));
        });
        let stego = codec.embed(&given).expect("50 kB fit").file;
        group.bench_function(BenchmarkId::new("extract", format!("{width}x{height}")), |b| {
            b.iter(|| codec.extract(black_box(&stego), None));
        });
    }
    group.finish();
}

fn steps(c: &mut Criterion) {
    let mut group = c.benchmark_group("steps");
    let raster = PHOTOGRAPH.as_raw();
    group.bench_function("decode 1080p, png", |b| b.iter(|| decode(black_box(&COVER))));
    group.bench_function("encode 1080p, png Fast", |b| b.iter(|| encode_fast(black_box(raster))));
    group.bench_function("make dataset picture 9, 1024x768", |b| b.iter(|| dataset(black_box(9))));
    group.finish();
}

fn decode(file: &[u8]) -> Vec<u8> {
    let mut reader = png::Decoder::new(Cursor::new(file)).read_info().expect("it is a PNG");
    let size = reader.output_buffer_size().expect("it is small");
    let mut raster = vec![0; size];
    reader.next_frame(&mut raster).expect("it is whole");
    raster
}

fn encode_fast(raster: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, 1920, 1080);
    encoder.set_color(png::ColorType::Rgb);
    encoder.set_depth(png::BitDepth::Eight);
    encoder.set_compression(png::Compression::Fast);
    let mut writer = encoder.write_header().expect("memory takes every write");
    writer.write_image_data(raster).expect("the raster is 1920x1080 RGB");
    writer.finish().expect("memory takes every write");
    file
}

/// Compares the size of a stego image with what the crate `png` makes of the same samples.
#[expect(clippy::print_stdout, reason = "this is the bench's answer")]
fn sizes() {
    let secret = secret(SECRET_BYTES);
    let given = params(CoverFile::new(&COVER), &secret);
    let stego = Codec::new(Covers::new(0)).embed(&given).expect("50 kB fit").file;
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
    targets = whole, methods, growth, steps
}

fn main() {
    benches();
    sizes();
    Criterion::default().configure_from_args().final_summary();
}
