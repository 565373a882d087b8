//! Tests a directory as the secret.

use stegcluster_fixtures::has_tools;

use crate::workspace::Workspace;

/// Returns a workspace in which `a.png` holds the directory `letters`.
fn embedded() -> Workspace {
    let dir = Workspace::new();
    dir.write("letters/a.txt", "first");
    dir.write("letters/.hidden/run", "second");
    dir.write(&format!("letters/{}", "\u{e9}".repeat(100)), "");
    dir.ok("mkdir letters/empty out; chmod 755 letters/.hidden/run");
    dir.ok("$EMBED letters/ --method spread --idempotency-key one --out a.png");
    dir
}

#[test]
fn a_directory_comes_back_as_one_archive_that_is_not_executable() {
    if !has_tools(&["tar", "diff"]) {
        return;
    }
    let dir = embedded();
    let summary = dir.ok("umask 0; cd out; $EXTRACT ../a.png");
    assert!(summary.contains("written to letters.tar; list it with `tar tvf`"), "{summary}");
    assert_eq!(dir.ok("cd out; ls -A; ls -l letters.tar | cut -c-10"), "letters.tar\n-rw-------\n");
    dir.ok("tar xf out/letters.tar -C out; diff -r letters out/letters; test -x out/letters/.hidden/run");
    let json = dir.ok("$EXTRACT a.png --out new/ --json");
    assert!(json.contains(r#""file":"new/letters.tar""#), "{json}");
}

/// `testdata/make.py` made the image. It holds an executable `bin/ls`.
#[test]
fn a_directory_of_version_0_2_0_is_not_unpacked() {
    if !has_tools(&["tar"]) {
        return;
    }
    let dir = Workspace::new();
    let image = format!("{}/tests/it/testdata/directory.png", env!("CARGO_MANIFEST_DIR"));
    dir.ok(&format!("mkdir home; cd home; $EXTRACT '{image}'"));
    assert_eq!(dir.ok("ls -A home; tar tf home/bin.tar"), "bin.tar\nbin\nbin/ls\n");
}

#[test]
fn the_image_does_not_depend_on_times_modes_or_the_path() {
    let dir = embedded();
    dir.ok("touch -t 200102030000 letters letters/a.txt; chmod 640 letters/a.txt");
    dir.ok("$EMBED letters/empty/.. --method spread --idempotency-key one --out b.png");
    let read = |name| std::fs::read(dir.path(name)).unwrap();
    assert!(read("a.png") == read("b.png"), "the images differ");
}

#[test]
fn nothing_is_overwritten_silently_or_through_a_link() {
    let dir = embedded();
    dir.ok("ln -s ../letters/a.txt out/letters.tar");
    dir.fails("$EXTRACT a.png --out out", "exists already");
    dir.ok("$EXTRACT a.png --out out --force");
    assert_eq!(dir.ok("cat letters/a.txt; ls -A out"), "firstletters.tar\n");
}

#[test]
fn links_and_special_files_are_not_embedded() {
    let dir = Workspace::new();
    for create in ["ln -s ../note.txt d/x", "mkfifo d/x"] {
        dir.ok(&format!("rm -rf d; mkdir d; {create}"));
        dir.fails("$EMBED d --out a.png", "d/x is a link or a special file");
    }
}

#[test]
fn a_small_directory_fits_into_a_small_cover() {
    if !has_tools(&["tar", "diff"]) {
        return;
    }
    let dir = Workspace::new();
    // This cover holds 200 bytes.
    image::RgbImage::new(24, 24).save(dir.path("cover.png")).unwrap();
    dir.write("letters/a.txt", "first");
    dir.write("letters/b.txt", "second");
    dir.ok("mkdir out; $EMBED letters --out a.png; $EXTRACT a.png --out - | tar x -C out");
    dir.ok("diff -r letters out/letters");
}
