//! Tests a directory as the secret. The unit tests of `cli/image/directory.rs` have unsafe archives.

use crate::workspace::Workspace;

/// Returns a workspace in which `a.png` holds the directory `letters`.
fn embedded() -> Workspace {
    let dir = Workspace::new();
    dir.write("letters/a.txt", "first");
    dir.write("letters/.hidden/run", "second");
    dir.write(&format!("letters/{}", "\u{e9}".repeat(100)), "");
    dir.ok("mkdir letters/empty out; chmod 755 letters/.hidden/run");
    dir.ok("$EMBED letters/ --method spread --id one --out a.png");
    dir
}

#[test]
fn a_directory_comes_back_private_to_its_owner() {
    let dir = embedded();
    let summary = dir.ok("umask 0; cd out; $EXTRACT ../a.png");
    assert_eq!(summary, "a directory with 3 files written to letters\n");
    dir.ok("diff -r letters out/letters");
    let modes = dir.ok("cd out/letters; stat -c %a . .hidden empty .hidden/run a.txt");
    assert_eq!(modes, "700\n700\n700\n700\n600\n");
    dir.ok("$EXTRACT a.png --out renamed/; diff -r letters renamed");
}

#[test]
fn the_image_does_not_depend_on_times_modes_or_the_path() {
    let dir = embedded();
    dir.ok("touch -d 2001-02-03 letters letters/a.txt; chmod 640 letters/a.txt");
    dir.ok("$EMBED letters/empty/.. --method spread --id one --out b.png; cmp a.png b.png");
}

#[test]
fn an_archive_stays_a_file() {
    let dir = embedded();
    dir.ok("$EXTRACT a.png --out - | tar x -C out; diff -r letters out/letters");
    // Even an archive that we made is only a file once the user embeds it.
    dir.ok("$EXTRACT a.png --out letters.tar; $EMBED letters.tar --out b.png");
    dir.ok("$EXTRACT b.png --out out; cmp letters.tar out/letters.tar");
}

#[test]
fn nothing_is_overwritten_silently_or_through_a_link() {
    let dir = embedded();
    dir.write("letters/a.txt", "changed");
    dir.fails("$EXTRACT a.png --force", "the directory letters exists already");
    dir.ok("ln -s ../letters out/letters");
    dir.fails("$EXTRACT a.png --out out", "exists already");
    dir.ok("$EXTRACT a.png --out out --force");
    assert_eq!(dir.ok("cat letters/a.txt out/letters/a.txt; ls -A out"), "changedfirstletters\n");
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
    let dir = Workspace::new();
    // This cover holds 200 bytes.
    image::RgbImage::new(24, 24).save(dir.path("cover.png")).unwrap();
    dir.write("letters/a.txt", "first");
    dir.write("letters/b.txt", "second");
    dir.ok("mkdir out; $EMBED letters --out a.png; $EXTRACT a.png --out out");
    dir.ok("diff -r letters out/letters");
}
