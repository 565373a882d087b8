//! Checks that the independent reader in `docs/` extracts what the codec embeds, so that the
//! documented format matches the code.
//!
//! The test needs Python and four packages, which `make test-slow` installs (`tests/python.sh`). If
//! they are missing, the test is skipped.

use std::fs;
use std::path::{Path, PathBuf};

use stegcluster_fixtures::known_command;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::CoverFile;
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_imaging::synthetic::dataset;
use stegcluster_stego::{Codec, EmbedParams, Passphrase};
use stegcluster_types::{Method, OutputFormat};

const PROBE: &str = "import numpy, png, Crypto.Cipher.ChaCha20_Poly1305, argon2";

#[test]
fn independent_reader_extracts_every_method() {
    let Some(python) = python_with_packages() else {
        return stegcluster_fixtures::skip("docs/read_stego.py needs Python and four packages");
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dir = tempfile::tempdir().unwrap();
    let phrase_file = dir.path().join("passphrase");
    fs::write(&phrase_file, "\u{feff}correct horse u\u{308}\r\n".repeat(100)).unwrap();
    let passphrase = Passphrase::new("correct horse \u{fc}\n".repeat(100)).unwrap();
    let read = |image: &Path, with_passphrase: bool| {
        let mut reader = known_command(&python);
        // Otherwise numpy starts a thread for each core, and they spin.
        reader.env("OPENBLAS_NUM_THREADS", "1");
        reader.arg(root.join("docs/read_stego.py")).arg(image);
        if with_passphrase {
            reader.arg(&phrase_file);
        }
        reader.output().unwrap()
    };

    let codec = Codec::new(CoverCache::new(0));
    let text = b"all work and no play ".repeat(60);
    let noise: Vec<u8> =
        (0..6000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let image = dir.path().join("stego.png");
    let spatial = &[(Method::Lsb, 1), (Method::Lsb, 3), (Method::Adaptive, 1)][..];
    let [colour, grey, deep] = covers();
    for (cover, secret, methods) in [
        (&to_jpeg(&colour), &text, &[(Method::Jpeg, 1)][..]),
        (&colour, &text, spatial),
        (&grey, &noise, spatial),
        (&deep, &noise, spatial),
    ] {
        for &(method, bits) in methods {
            for passphrase in [None, Some(&passphrase)] {
                let stego = codec.embed(&EmbedParams {
                    cover: CoverFile::new(cover),
                    secret,
                    passphrase,
                    method: Some(method),
                    format: OutputFormat::Auto,
                    bits: Some(bits),
                    seed: b"reader",
                    metadata: MetadataPolicy::Drop,
                    is_common: false,
                    name: None,
                });
                fs::write(&image, stego.unwrap().file).unwrap();
                let output = read(&image, passphrase.is_some());
                let stderr = String::from_utf8_lossy(&output.stderr);
                let case = format!("{method} {bits} encrypted {}: {stderr}", passphrase.is_some());
                assert!(output.status.success(), "{case}");
                assert!(output.stdout == *secret, "{case}");
                // A missing or unexpected passphrase must fail. Check only some cases, because each
                // run takes a second.
                if bits == 1 && secret == &text {
                    let rejected = read(&image, passphrase.is_none());
                    assert_eq!(rejected.status.code(), Some(1), "{case}");
                }
            }
        }
    }
    fs::write(&image, &colour).unwrap();
    assert_eq!(read(&image, true).status.code(), Some(1), "the cover has no payload");
}

fn to_jpeg(image: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut file, 90);
    image::load_from_memory(image).unwrap().to_rgb8().write_with_encoder(encoder).unwrap();
    file
}

/// Returns three covers: colour, grey with alpha, and 16 bits.
fn covers() -> [Vec<u8>; 3] {
    let encode = |color, depth, bytes: usize| {
        let mut file = Vec::new();
        let (width, height) = (211, 157);
        let mut encoder = png::Encoder::new(&mut file, width, height);
        encoder.set_color(color);
        encoder.set_depth(depth);
        let mut writer = encoder.write_header().unwrap();
        let count = width * height * bytes as u32;
        let samples: Vec<u8> =
            (0..count).map(|at| (at / 9 + at.wrapping_mul(40_503) % 23) as u8).collect();
        writer.write_image_data(&samples).unwrap();
        writer.finish().unwrap();
        file
    };
    [
        dataset(3).unwrap().to_vec(),
        encode(png::ColorType::GrayscaleAlpha, png::BitDepth::Eight, 2),
        encode(png::ColorType::Rgb, png::BitDepth::Sixteen, 6),
    ]
}

/// Returns a Python interpreter that can import the reader's dependencies.
fn python_with_packages() -> Option<PathBuf> {
    let venv = Path::new(env!("CARGO_TARGET_TMPDIR")).join("reader/bin/python3");
    [venv, "python3".into()].into_iter().find(|python: &PathBuf| {
        let probed = known_command(python).args(["-c", PROBE]).output();
        probed.is_ok_and(|output| output.status.success())
    })
}
