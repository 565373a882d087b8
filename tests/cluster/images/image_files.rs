//! Tests `mark`, `trace` and `embed` on directories, on unusual image files, and on large ones.

use std::fs;
use std::io::Cursor;

use image::{ImageFormat, RgbImage};
use stegcluster_api::codec::MarkResponse;
use stegcluster_api::limits::BODY_BYTES_MAX;
use stegcluster_stego::default_cover;
use stegcluster_types::Robustness;

use crate::support::steps::{expect, expect_output};
use crate::support::{Cluster, command};

const LOSSY_FILES: [(&str, &[u8]); 3] = [
    ("heic", include_bytes!("../testdata/photo.heic")),
    ("avif", include_bytes!("../testdata/photo.avif")),
    ("jxl", include_bytes!("../testdata/photo.jxl")),
];

fn encode(image: &RgbImage, format: ImageFormat) -> Vec<u8> {
    let mut file = Cursor::new(Vec::new());
    image.write_to(&mut file, format).unwrap();
    file.into_inner()
}

fn photo(format: ImageFormat) -> Vec<u8> {
    encode(&image::load_from_memory(default_cover()).unwrap().into_rgb8(), format)
}

/// A single node, and a directory for its inputs and outputs.
struct Workspace {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Workspace {
    fn new(settings: &[&str]) -> Self {
        Self { cluster: Cluster::formed(1, settings), dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Writes a file, creates its directory, and returns its path.
    fn write(&self, name: &str, content: &[u8]) -> String {
        fs::create_dir_all(self.dir.path().join(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
        self.path(name)
    }
}

#[test]
fn lossy_formats_stay_lossy_and_small_whatever_their_extension() {
    let space = Workspace::new(&[]);
    // The first copy of a single node has a warning.
    crate::support::steps::mark(&space.cluster.nodes[0].client, "first");
    for (name, original) in LOSSY_FILES {
        let path = space.write(&format!("{name}/download.png"), original);
        let output = expect(&space.cluster, 0, &["mark", &path, "--for", name, "--json"]);
        let line: serde_json::Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
        assert_ne!(line["media_type"], "image/png", "{output}");
        assert_eq!(line["warnings"], serde_json::json!([]), "{output}");
        let copy = fs::read(line["file"].as_str().unwrap()).unwrap();
        assert!(copy.len() <= 2 * original.len(), "{name}: {} bytes", copy.len());
        let saved = encode(&image::load_from_memory(&copy).unwrap().into_rgb8(), ImageFormat::Bmp);
        let leak = space.write("leak", &saved);
        expect_output(&space.cluster, &["trace", &leak], 0, &format!("the copy made for {name}"));
    }
}

#[test]
fn batches_go_on_after_bad_files_and_report_every_file() {
    let space = Workspace::new(&[]);
    space.write("in/a.pdf", b"%PDF-1.7\n");
    space.write("in/b.jpg", b"");
    space.write("in/c.jpg_large", &photo(ImageFormat::Jpeg));
    space.write("in/notes.txt", b"not an image");
    space.write("in/sub/d.png", default_cover());
    let names = space.write("out/names.txt", "\u{feff}anna\r\nbob\r\nbob\r\n".as_bytes());
    let (input, out) = (space.path("in"), space.path("out"));
    let mark = ["mark", &input, "--recursive", "--for-file", &names, "--out", &out];
    let summary = "2 marked (4 copies, 0 weak), 2 failed, 1 skipped";
    let output = expect_output(&space.cluster, &mark, 1, summary);
    for part in [
        "pdftoppm",
        "b.jpg: this is not a readable image",
        "notes.txt: skipped",
        "the name bob is repeated",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert_eq!(output.matches("4 copies in no backup").count(), 1, "{output}");
    assert!(fs::exists(space.path("out/anna/sub/d.png")).unwrap(), "{output}");

    let summary = "4 traced, 0 not traced, 2 skipped";
    expect_output(&space.cluster, &["trace", "--recursive", &out], 0, summary);
    space.write("out/cut.avif", &LOSSY_FILES[1].1[..2000]);
    expect_output(
        &space.cluster,
        &["trace", &out],
        1,
        "0 traced, 0 not traced, 1 failed, 4 skipped",
    );

    let copies = space.path("out/bob/sub");
    expect_output(
        &space.cluster,
        &["mark", &copies, "--for", "eve"],
        1,
        "it is a watermarked copy",
    );
    assert_eq!(space.cluster.nodes[0].client.record_ids().unwrap().len(), 4);
}

#[test]
fn existing_files_block_only_their_recipient_and_originals_are_never_overwritten() {
    let space = Workspace::new(&[]);
    space.write("trip.png", default_cover());
    let other = photo(ImageFormat::Bmp);
    let other_path = space.write("trip.anna.png", &other);
    let forced = ["mark", &space.path(""), "--for", "anna", "-f"];
    let output = expect_output(&space.cluster, &forced, 1, "1 marked");
    assert!(output.contains("which is no copy in this ledger"), "{output}");
    assert!(fs::read(other_path).unwrap() == other);

    let again = ["mark", &space.path("trip.png"), "--for", "anna", "--for", "bob"];
    expect_output(&space.cluster, &again, 1, "trip.anna.png exists already");
    assert!(fs::exists(space.path("trip.bob.png")).unwrap());

    // The shell's pattern `trip*.png` now matches the copy too.
    let repeated = ["mark", &space.path("trip.png"), &space.path("trip.bob.png"), "--for", "bob"];
    expect_output(&space.cluster, &repeated, 0, "1 marked (0 copies, 0 weak), 1 skipped");
}

#[test]
fn secret_in_a_marked_copy_does_not_hide_the_recipient() {
    let space = Workspace::new(&[]);
    let original = space.write("photo.jpg", &photo(ImageFormat::Jpeg));
    expect_output(&space.cluster, &["mark", &original, "--for", "anna"], 0, "strong watermark");
    let (secret, copy) = (space.write("secret", b"noon"), space.path("photo.anna.jpg"));
    let (misnamed, stego) = (space.path("stego.webp"), space.path("stego.jpg"));
    let embed = |out| {
        let args = ["embed", &secret, "--no-passphrase", "--cover", &copy, "--out", out]
            .map(str::to_owned);
        command(&args).output().unwrap()
    };
    let refused = embed(&misnamed);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is a .png or a .jpg"));
    assert!(embed(&stego).status.success());
    expect_output(&space.cluster, &["trace", &stego], 0, "the copy made for anna");

    // A node records its embed.
    let fields = [("file", &b"noon"[..]), ("cover", &fs::read(&copy).unwrap())];
    let client = &space.cluster.nodes[0].client;
    let reply = client.form("/api/v1/embed", &[("accept", "image/jpeg")], &fields).unwrap();
    let stego = space.write("recorded.jpg", &reply.body);
    let output = expect_output(&space.cluster, &["trace", &stego], 0, "the copy made for anna");
    assert!(output.contains("this exact file was made by n1 with jpeg"), "{output}");
}

#[test]
fn originals_are_checked_against_the_ledger_and_need_not_fit_into_one_request() {
    let space = Workspace::new(&[]);
    let run = |args: &[&str], code, part| expect_output(&space.cluster, args, code, part);
    // Bytes after the end of a JPEG change its digest, but not its pixels. They also make a
    // request full with two originals.
    let jpeg = photo(ImageFormat::Jpeg);
    for number in 7..=9 {
        let padding = vec![0; BODY_BYTES_MAX as usize / 3 + number];
        space.write(&format!("in/{number}.jpg"), &[&jpeg[..], &padding].concat());
    }
    let [dir, out, original, copy] =
        ["in", "out", "in/9.jpg", "out/anna/9.jpg"].map(|it| space.path(it));
    fs::create_dir(&out).unwrap();
    run(&["mark", &dir, "--for=anna", "--out", &out], 0, "");
    let leak = space.write("leak.jpg", &[fs::read(&copy).unwrap(), b"changed".to_vec()].concat());
    let unknown = space.write("in/unknown.png", default_cover());

    run(&["trace", &leak, "--original", &original], 0, "the copy made for anna");
    let output = run(&["trace", &leak, "--original", &dir], 0, "the copy made for anna");
    assert!(output.contains("skipped 1 file") && !output.contains("not compared"), "{output}");
    run(&["trace", &leak, "--original", &unknown], 1, "no copy was marked from this file");
    run(&["trace", &leak, "--original", &copy], 1, "is a marked copy");
    run(&["trace", &leak, "--original", &out], 1, "no copy was marked from any file");

    let report = space.path("report.html");
    let args = ["trace", &leak, "--original", &original, "--report", &report];
    run(&args, 0, "report.html");
    let page = fs::read_to_string(&report).unwrap();
    assert!(page.contains("anna") && page.matches("data:image/jpeg").count() == 2);
    run(&args, 1, "--force overwrites it");
    run(&["trace", &leak, &copy, "--report", &report], 2, "exactly one image");
    run(&["trace", &report, "--report", &report, "--force"], 1, "is an input");
}

#[cfg(target_os = "linux")]
#[test]
fn camera_files_and_bombs_stay_within_512_mib() {
    let space = Workspace::new(&["memory_mib=512"]);
    let client = space.cluster.nodes[0].client.with_timeout(std::time::Duration::from_secs(120));
    let mark = |file: &[u8]| {
        let headers = [("accept", "application/json")];
        client.form("/api/v1/mark", &headers, &[("file", file), ("for", b"anna")]).unwrap()
    };
    let tile = image::load_from_memory(default_cover()).unwrap().into_rgb8();
    let large = RgbImage::from_fn(4000, 3000, |x, y| *tile.get_pixel(x / 3 % 512, y / 3 % 512));
    let large = encode(&large, ImageFormat::Jpeg);
    for _ in 0..2 {
        assert_eq!(mark(&large).ok::<MarkResponse>().robustness, Robustness::Strong);
    }
    let metrics = String::from_utf8(client.get("/metrics").unwrap().body).unwrap();
    assert!(metrics.contains("cover_lookups_total{outcome=\"hit\"} 1"), "{metrics}");

    let small = photo(ImageFormat::Jpeg);
    let (start, end) = small.split_at(small.len() - 2);
    for tables in [6_000_000, 6_000_001] {
        let padded = [start, &b"\xff\xc4\0\x02".repeat(tables), end].concat();
        assert!(mark(&padded).body.len() < 4 * small.len());
    }

    let mut thin = Vec::new();
    let mut encoder = png::Encoder::new(&mut thin, 64 << 20, 1);
    encoder.set_depth(png::BitDepth::One);
    encoder.write_header().unwrap().write_image_data(&vec![0; 8 << 20]).unwrap();
    assert_eq!(client.post("/api/v1/trace", &[], &thin).unwrap().status, 413);

    let peak = space.cluster.nodes[0].peak_mib();
    assert!(peak <= 512, "{peak} MiB");
}
