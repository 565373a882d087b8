//! Tests what `embed` tells the sender.

use image::ImageEncoder as _;
use image::codecs::jpeg::JpegEncoder;

use crate::cli::stderr;
use crate::workspace::Workspace;

/// Exif data whose GPS directory has only a latitude: 52 degrees.
const EXIF: &[u8] = b"MM\0*\0\0\0\x08\0\x01\x88\x25\0\x04\0\0\0\x01\0\0\0\x1a\0\0\0\0\
    \0\x01\0\x02\0\x05\0\0\0\x01\0\0\0\x2c\0\0\0\0\0\0\0\x34\0\0\0\x01";
const LATITUDE: &[u8] = b"\0\0\0\x34\0\0\0\x01";

fn located_photo(quality: u8) -> Vec<u8> {
    let photo = image::load_from_memory(stegcluster_stego::default_cover()).unwrap().into_rgb8();
    let mut file = Vec::new();
    let mut encoder = JpegEncoder::new_with_quality(&mut file, quality);
    encoder.set_exif_metadata(EXIF.to_vec()).unwrap();
    encoder.encode_image(&photo).unwrap();
    file
}

/// Returns a photo whose XMP and IPTC name the street and the town, and have this `caption`.
fn photo_with_places(caption: &str) -> Vec<u8> {
    let xmp = br#"<rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#"><rdf:Description
        xmlns:p="http://ns.adobe.com/photoshop/1.0/" xmlns:c="http://iptc.org/std/Iptc4xmpCore/1.0/xmlns/"
        xmlns:e="http://iptc.org/std/Iptc4xmpExt/2008-02-29/" p:City="Exampleton" c:Location="Example Lane">
        <e:LocationShown e:Sublocation="Example Lane"/></rdf:Description></rdf:RDF>"#;
    let dataset =
        |number, text: &str| [&[0x1c, 2, number, 0, text.len() as u8], text.as_bytes()].concat();
    let iptc =
        [dataset(90, "Exampleton"), dataset(92, "Example Lane"), dataset(120, caption)].concat();
    let segment = |kind: u8, parts: &[&[u8]]| {
        let content = parts.concat();
        [&[0xff, kind], &(content.len() as u16 + 2).to_be_bytes(), &content[..]].concat()
    };
    let size = (iptc.len() as u32).to_be_bytes();
    let mut photo = located_photo(90);
    photo.splice(2..2, segment(0xe1, &[b"http://ns.adobe.com/xap/1.0/\0", xmp]));
    photo.splice(2..2, segment(0xed, &[b"Photoshop 3.0\08BIM\x04\x04\0\0", &size, &iptc]));
    photo
}

#[test]
fn no_location_removes_places_and_announces_free_text() {
    let dir = Workspace::new();
    dir.write("key", "five random words are better");
    for (flags, out, caption) in [
        ("--metadata no-location", "a.jpg", ""),
        ("--metadata no-location", "a.jpg", "At home"),
        ("--metadata no-location", "a.png", ""),
        ("--metadata no-location", "a.png", "At home"),
        ("--robust --metadata no-location", "a.jpg", "At home"),
        ("--metadata all", "a.png", ""),
    ] {
        dir.write("cover.png", photo_with_places(caption));
        let output =
            dir.run(&format!("$EMBED note.txt --passphrase-file key {flags} --force --out {out}"));
        let said = stderr(&output);
        assert!(output.status.success(), "{said}");
        let file = std::fs::read(dir.path(out)).unwrap();
        let file = String::from_utf8_lossy(&file);
        assert!(!file.contains("Example"), "{flags} {out}");
        assert!(file.contains(caption));
        assert_eq!(said.contains("keeps free text"), !caption.is_empty(), "{flags} {out}: {said}");
    }
}

#[test]
fn by_default_no_method_keeps_anything_private_of_the_cover() {
    let dir = Workspace::new();
    dir.write("key", "five random words are better");
    let mut photo = photo_with_places("Example caption");
    photo.splice(2..2, *b"\xff\xfe\0\x11Example comment\xff\xe5\0\x10Example serial");
    photo.extend(b"\0\0\0\x18ftypmp42 Example video");
    dir.write("cover.png", photo);
    for (flags, out, private_parts) in [
        ("", "a.jpg", 0),
        ("--robust", "a.jpg", 0),
        ("--method lsb", "a.png", 0),
        ("--method adaptive", "a.png", 0),
        ("--metadata all", "a.jpg", 9),
    ] {
        dir.ok(&format!("$EMBED note.txt --passphrase-file key {flags} --force --out {out}"));
        let file = std::fs::read(dir.path(out)).unwrap();
        let found = String::from_utf8_lossy(&file).matches("Example").count();
        assert_eq!(found, private_parts, "{flags} {out}");
    }
}

#[test]
fn a_gps_position_is_either_removed_or_named() {
    let dir = Workspace::new();
    dir.write("key", "five random words are better");
    // A robust embed compresses the second cover again.
    for (quality, flags, out, is_kept) in [
        (90, "", "a.jpg", false),
        (90, "--metadata all", "a.jpg", true),
        (90, "", "a.png", false),
        (90, "--metadata all", "a.png", true),
        (90, "--metadata none", "a.jpg", false),
        (90, "--metadata no-location", "a.jpg", false),
        (90, "--metadata no-location", "a.png", false),
        (90, "--robust", "a.jpg", false),
        (60, "--robust", "a.jpg", false),
        (90, "--robust --metadata all", "a.jpg", true),
    ] {
        dir.write("cover.png", located_photo(quality));
        let output =
            dir.run(&format!("$EMBED note.txt --passphrase-file key {flags} --force --out {out}"));
        let said = stderr(&output);
        assert!(output.status.success(), "{said}");
        let file = std::fs::read(dir.path(out)).unwrap();
        assert_eq!(file.windows(LATITUDE.len()).any(|it| it == LATITUDE), is_kept, "{flags} {out}");
        assert_eq!(said.contains("--metadata no-location removes it"), is_kept, "{flags}: {said}");
        assert_eq!(said.contains("ZIP file"), !flags.contains("--robust"), "{flags}: {said}");
    }
}

#[test]
fn embed_asks_no_node_and_gives_a_new_image_each_time() {
    let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    node.set_nonblocking(true).unwrap();
    let dir = Workspace::new();
    dir.write("key", "five random words are better");
    let embed = format!(
        "STEGCLUSTER_SERVERS={} $EMBED note.txt --passphrase-file key",
        node.local_addr().unwrap()
    );
    dir.ok(&format!("{embed} --out a.png; {embed} --out b.png; ! cmp a.png b.png"));
    assert_eq!(dir.ok("$EXTRACT a.png --passphrase-file key --out -"), "noon");
    assert_eq!(node.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn only_a_result_says_how_to_send_it() {
    let dir = Workspace::new();
    let said = stderr(&dir.run("$EMBED_PLAIN note.txt --out b.png"));
    assert!(said.contains("Send the image in a ZIP file") && said.contains("`stegcluster reader`"));
    assert!(!stderr(&dir.run("$EMBED_PLAIN missing --out a.png")).contains("ZIP file"));
}

#[test]
fn each_file_of_a_batch_gets_one_line_of_json_even_if_it_fails() {
    let dir = Workspace::new();
    let embedded = dir.ok("$EMBED_PLAIN note.txt --out stego/note.txt.png --json");
    assert!(embedded.starts_with(r#"{"file":"stego/note.txt.png","input":"note.txt","#));
    for (script, done, failed, code) in [
        (
            "$EXTRACT stego/note.txt.png cover.png --out new/",
            "new/note.txt",
            "cover.png",
            "no_payload",
        ),
        ("$CAPACITY cover.png note.txt", "cover.png", "note.txt", "not_an_image"),
    ] {
        let output = dir.run(&format!("{script} --json"));
        let text = String::from_utf8_lossy(&output.stdout);
        let lines: Vec<serde_json::Value> =
            text.lines().map(|line| line.parse().unwrap()).collect();
        let fields: Vec<_> =
            lines.iter().map(|line| (line["file"].as_str(), line["code"].as_str())).collect();
        assert_eq!(fields, [(Some(done), None), (Some(failed), Some(code))], "{script}");
        assert_eq!(output.status.code(), Some(1), "{script}");
    }
}

#[test]
fn passphrase_from_a_chat_opens_every_kind_of_secret() {
    let dir = Workspace::new();
    dir.write("cover.png", located_photo(90));
    dir.write("key", "grandma's ladder violet oyster");
    dir.write("pasted", "Grandma\u{2019}s ladder violet oyster ");
    dir.write("wrong", "Grandma's ladder violet oysteR");
    for (flags, out) in [("", "a.png"), ("", "a.jpg"), ("--robust", "b.jpg")] {
        dir.run(&format!("$EMBED note.txt --passphrase-file key {flags} --out {out}"));
        let extract =
            |key| dir.run(&format!("stegcluster extract {out} --passphrase-file {key} --out -"));
        let pasted = extract("pasted");
        assert!(stderr(&pasted).contains("curly quotes were undone"), "{out}");
        assert_eq!(pasted.stdout, std::fs::read(dir.path("note.txt")).unwrap(), "{out}");
        assert!(!extract("wrong").status.success(), "{out}");
    }
}

/// `make release` tests a build that has the reader.
#[test]
fn development_build_says_how_to_get_the_reader() {
    let dir = Workspace::new();
    let output = dir.run("stegcluster reader --out page.html");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("`make reader`") && !dir.path("page.html").exists());
}
