//! Tests an archive as the secret.

use stegcluster_fixtures::has_tools;

use crate::workspace::Workspace;

/// Returns a workspace in which `a.png` holds `letters.tar`.
fn embedded() -> Workspace {
    let dir = Workspace::new();
    dir.write("letters/a.txt", "first");
    dir.ok("mkdir out; tar cf letters.tar letters; $EMBED_PLAIN letters.tar --out a.png");
    dir
}

#[test]
fn an_archive_comes_back_as_one_file_that_is_not_executable() {
    if !has_tools(&["tar", "diff"]) {
        return;
    }
    let dir = embedded();
    let summary = dir.ok("umask 0; cd out; $EXTRACT ../a.png");
    assert!(summary.contains("written to letters.tar; list it with `tar tvf`"), "{summary}");
    assert_eq!(dir.ok("cd out; ls -A; ls -l letters.tar | cut -c-10"), "letters.tar\n-rw-------\n");
    dir.ok("tar xf out/letters.tar -C out; diff -r letters out/letters");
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
fn nothing_is_overwritten_silently_or_through_a_link() {
    if !has_tools(&["tar"]) {
        return;
    }
    let dir = embedded();
    dir.ok("ln -s ../letters/a.txt out/letters.tar");
    dir.fails("$EXTRACT a.png", "exists already");
    dir.fails("$EXTRACT a.png --out out", "is a link");
    dir.fails("$EXTRACT a.png --out out --force", "is a link");
    assert_eq!(dir.ok("cat letters/a.txt; ls -A out"), "firstletters.tar\n");
}

#[test]
fn a_directory_is_refused_with_advice() {
    Workspace::new()
        .fails("mkdir d; $EMBED_PLAIN d --out a.png", "d is a directory\nhint: pack it");
}
