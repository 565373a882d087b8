//! Tests `stegcluster analyze`: its output and its exit code.

use std::path::PathBuf;
use std::process::Output;

use image::RgbImage;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tempfile::TempDir;

use crate::cli::{stderr, stdout, stegcluster};

/// A temporary directory with the built-in photo and modified copies of it.
struct TestImages {
    dir: TempDir,
}

impl TestImages {
    fn new() -> Self {
        let images = Self { dir: tempfile::tempdir().unwrap() };
        let clean =
            image::load_from_memory(stegcluster_stego::default_cover()).unwrap().into_rgb8();
        clean.save(images.path("clean.png")).unwrap();
        // Overwrite the lowest bit of every second sample.
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut spread = clean.clone();
        for sample in spread.iter_mut().step_by(2) {
            *sample = *sample & !1 | rng.random_range(0..2_u8);
        }
        spread.save(images.path("spread.png")).unwrap();
        // Overwrite two bits of each sample in the upper quarter.
        let mut top = clean.clone();
        let end = top.len() / 4;
        for sample in top.iter_mut().take(end) {
            *sample = *sample & !3 | rng.random_range(0..4_u8);
        }
        top.save(images.path("top.png")).unwrap();
        image::imageops::grayscale(&top).save(images.path("grey.png")).unwrap();
        RgbImage::new(8, 8).save(images.path("black.png")).unwrap();
        std::fs::write(images.path("letter.png"), "Dear").unwrap();
        images
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn analyze(&self, args: &[&str]) -> Output {
        let args: Vec<String> = args
            .iter()
            .map(|arg| match arg.starts_with('-') {
                true => (*arg).to_owned(),
                false => self.path(arg).to_str().unwrap().to_owned(),
            })
            .collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        stegcluster(&[&["analyze"], &args[..]].concat(), &[])
    }

    /// Returns stdout without the temporary directory's path, which affects the column width.
    fn table(&self, output: &Output) -> String {
        let dir = format!("{}/", self.dir.path().display());
        let lines = stdout(output);
        let lines = lines.lines().map(|line| match line.strip_prefix(&dir) {
            Some(line) => line.to_owned(),
            None => line.replacen(&" ".repeat(dir.len()), "", 1),
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

#[test]
fn each_image_has_a_line() {
    let images = TestImages::new();
    let output = images.analyze(&["clean.png", "spread.png", "top.png", "grey.png", "black.png"]);
    insta::assert_snapshot!(images.table(&output), @"
    FILE        SIZE     SAMPLES     PAIRS  RS     WS      FROM TOP  VERDICT
    clean.png   512x512  RGB 8-bit   5.7 %  2.7 %  1.0 %   0.0 %     nothing found
    spread.png  512x512  RGB 8-bit   51 %   51 %   51 %    0.0 %     about 51 % of samples carry bits
    top.png     512x512  RGB 8-bit   32 %   30 %   33 %    25 %      about 25 % of samples carry bits, starting at the top
    grey.png    512x512  grey 8-bit  1.3 %  0.2 %  -0.3 %  0.0 %     nothing found
    black.png   8x8      RGB 8-bit   0.0 %  0.0 %  0.0 %   0.0 %     too few usable samples

    Finding nothing does not prove that an image is clean. It may have a secret with a passphrase, or one from another program. A trained detector or a comparison with the cover may still reveal it.
    ");
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(3), ""));
}

#[test]
fn secret_without_a_passphrase_is_found() {
    let images = TestImages::new();
    let [secret, stego] = ["letter.png", "stego.png"].map(|name| images.path(name));
    let [secret, stego] = [&secret, &stego].map(|path| path.to_str().unwrap());
    let embedded = stegcluster(&["embed", secret, "--out", stego], &[]);
    assert!(stderr(&embedded).contains("there is no passphrase"), "{}", stderr(&embedded));
    let output = images.analyze(&["stego.png"]);
    assert_eq!(output.status.code(), Some(3));
    assert!(stdout(&output).ends_with("reads a secret without a passphrase\n"));
}

#[test]
fn exit_code_is_0_if_nothing_is_found() {
    let images = TestImages::new();
    let output = images.analyze(&["clean.png", "black.png"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
}

#[test]
fn unreadable_image_is_named_and_the_others_are_analyzed() {
    let images = TestImages::new();
    let output = images.analyze(&["letter.png", "nowhere.png", "spread.png"]);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(stdout(&output).lines().count(), 2);
    let text = stderr(&output);
    let errors: Vec<&str> = text.lines().collect();
    assert_eq!(errors.len(), 2, "{text}");
    assert!(errors[0].contains("letter.png: this is not a readable image"), "{text}");
    assert!(errors[1].contains("cannot read") && errors[1].contains("nowhere.png"));
}

#[test]
fn json_has_every_estimate_of_every_channel() {
    let images = TestImages::new();
    let output = images.analyze(&["--json", "top.png", "grey.png"]);
    assert_eq!(output.status.code(), Some(3));
    let lines: Vec<Value> = stdout(&output).lines().map(|line| line.parse().unwrap()).collect();
    let [top, grey] = &lines[..] else { panic!("{lines:?}") };
    assert!(top["file"].as_str().unwrap().ends_with("top.png"));
    assert_eq!((&top["width"], &top["channels"]), (&512.into(), &3.into()));
    assert_eq!((&grey["bits_per_sample"], &grey["channels"]), (&8.into(), &1.into()));
    for (image, channels) in [(top, 3), (grey, 1)] {
        let estimates = &image["estimates"];
        for name in ["sample_pairs", "rs", "ws"] {
            assert_eq!(estimates[name]["channels"].as_array().unwrap().len(), channels);
            assert!(estimates[name]["rate"].is_f64());
        }
    }
    assert_eq!(top["estimates"]["verdict"], "found");
    let likely = top["estimates"]["likely_rate"].as_f64().unwrap();
    assert!((likely - 0.25).abs() < 0.01, "{likely}");
}

#[test]
fn missing_argument_is_a_usage_error() {
    let output = stegcluster(&["analyze"], &[]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("<FILE>"), "{}", stderr(&output));
}

#[test]
fn a_jpeg_gets_no_verdict() {
    let images = TestImages::new();
    image::open(images.path("clean.png")).unwrap().save(images.path("clean.jpg")).unwrap();
    let output = images.analyze(&["clean.jpg"]);
    let table = images.table(&output);
    assert!(output.status.success() && table.contains("no verdict"), "{table}");
    assert!(!table.contains("nothing") && !table.contains('%'), "{table}");
    let json: Value =
        serde_json::from_str(&stdout(&images.analyze(&["--json", "clean.jpg"]))).unwrap();
    assert_eq!(json["estimates"]["verdict"], "unknown");
}
