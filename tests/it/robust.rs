//! Tests `embed --robust` and `capacity --robust` without a server.

use image::imageops::FilterType;

use crate::workspace::Workspace;

/// Returns a workspace whose cover is large enough, with a passphrase in `key`.
fn workspace() -> Workspace {
    let dir = Workspace::new();
    dir.write("cover.png", stegcluster_stego::default_cover());
    dir.write("key", "five random words are better\n");
    dir
}

#[test]
fn a_robust_secret_survives_scaling_and_another_format() {
    let dir = workspace();
    let summary = dir.ok("$EMBED note.txt --robust --passphrase-file key --out a.jpg");
    assert!(summary.contains("with the robust method"), "{summary}");
    let sent = image::open(dir.path("a.jpg")).unwrap();
    sent.resize(450, 450, FilterType::Triangle).save(dir.path("b.png")).unwrap();
    assert_eq!(dir.ok("$EXTRACT b.png --passphrase-file key --out -"), "noon");
}

#[test]
fn rejections_say_what_to_do() {
    let dir = workspace();
    dir.write("large", stegcluster_fixtures::images::noise(1, 5000));
    dir.fails("$EMBED note.txt --robust --passphrase-file key --out a.png", "name the output .jpg");
    dir.fails("$EMBED large --robust --passphrase-file key --out a.jpg", "shorten it");
    dir.write("weak", "password1234");
    dir.fails("$EMBED note.txt --robust --passphrase-file weak --out a.jpg", "too easy to guess");
    assert!(!dir.path("a.jpg").exists());
}

#[test]
fn capacity_tests_a_cover_on_request() {
    let dir = Workspace::new();
    assert!(dir.ok("$CAPACITY").contains("add --robust"));
    assert!(dir.ok("$CAPACITY --robust").contains("bytes, always detectable"));
}
