//! Checks that the independent reader in `docs/` extracts what the codec hides. This shows that the
//! documented format matches the code.
//!
//! The test needs Python and four packages, which `make test` installs (`tests/python.sh`). If they
//! are missing, the test prints a note and checks nothing, unless `STEGCLUSTER_READER=required`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use stegcluster::api::codec::WantedFormat;
use stegcluster::imaging::cache::Covers;
use stegcluster::imaging::decode::CoverFile;
use stegcluster::imaging::metadata::Metadata;
use stegcluster::imaging::synthetic::dataset;
use stegcluster::record::Method;
use stegcluster::stego::{Codec, EmbedParams, Passphrase};

const PROBE: &str = "import numpy, png, Crypto.Cipher.ChaCha20_Poly1305, argon2";

#[test]
fn the_independent_reader_finds_what_was_hidden() {
    let Some(python) = python_with_packages() else {
        let skipped = "docs/read_stego.py was NOT checked: Python, or its packages, are missing";
        assert!(env::var("STEGCLUSTER_READER").as_deref() != Ok("required"), "{skipped}");
        // Write to standard error directly, because the harness hides printed output of tests that
        // pass.
        writeln!(std::io::stderr().lock(), "\n{skipped}").unwrap();
        return;
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().unwrap();
    let phrase_file = folder.path().join("passphrase");
    fs::write(&phrase_file, "correct horse \u{fc}\n").unwrap();
    let passphrase = Passphrase::new("correct horse \u{fc}".to_owned()).unwrap();
    let read = |picture: &Path, with_passphrase: bool| {
        let mut reader = Command::new(&python);
        reader.arg(root.join("docs/read_stego.py")).arg(picture);
        if with_passphrase {
            reader.arg(&phrase_file);
        }
        reader.output().unwrap()
    };

    let codec = Codec::new(Covers::new(0));
    let text = b"all work and no play ".repeat(60);
    let noise: Vec<u8> =
        (0..6000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let picture = folder.path().join("stego.png");
    let in_pixels =
        &[(Method::Lsb, 1), (Method::Lsb, 3), (Method::Spread, 1), (Method::Adaptive, 1)][..];
    let [colour, grey, deep] = covers();
    for (cover, secret, methods) in [
        (&jpeg_of(&colour), &text, &[(Method::Jpeg, 1)][..]),
        (&colour, &text, in_pixels),
        (&grey, &noise, in_pixels),
        (&deep, &noise, in_pixels),
    ] {
        for &(method, bits) in methods {
            for passphrase in [None, Some(&passphrase)] {
                let stego = codec.embed(&EmbedParams {
                    cover: CoverFile::new(cover),
                    secret,
                    passphrase,
                    method: Some(method),
                    format: WantedFormat::Auto,
                    bits: Some(bits),
                    seed: b"reader",
                    metadata: Metadata::Drop,
                    is_common: false,
                    name: None,
                });
                fs::write(&picture, stego.unwrap().file).unwrap();
                let found = read(&picture, passphrase.is_some());
                let said = String::from_utf8_lossy(&found.stderr);
                let case = format!("{method} {bits} sealed {}: {said}", passphrase.is_some());
                assert!(found.status.success(), "{case}");
                assert!(found.stdout == *secret, "{case}");
                // Also read sealed pictures without the passphrase, and open ones with it. Each
                // try takes a second, so do this only in some cases.
                if bits == 1 && secret == &text {
                    let refused = read(&picture, passphrase.is_none());
                    assert_eq!(refused.status.code(), Some(1), "{case}");
                }
            }
        }
    }
    fs::write(&picture, &colour).unwrap();
    assert_eq!(read(&picture, true).status.code(), Some(1), "nothing is hidden there");
}

fn jpeg_of(picture: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut file, 90);
    image::load_from_memory(picture).unwrap().to_rgb8().write_with_encoder(encoder).unwrap();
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

/// Returns a Python that has the reader's packages.
fn python_with_packages() -> Option<PathBuf> {
    let own = Path::new(env!("CARGO_TARGET_TMPDIR")).join("reader/bin/python3");
    ["python3".into(), own].into_iter().find(|python: &PathBuf| {
        let probed = Command::new(python).args(["-c", PROBE]).output();
        probed.is_ok_and(|output| output.status.success())
    })
}
