//! Tests with one input for each place where metadata, or a second image, can be stored.

use std::io::Write;

use image::ExtendedColorType;
use image::codecs::jpeg::JpegEncoder;
use image::codecs::webp::WebPEncoder;
use image::metadata::Orientation;
use stegcluster_fixtures::images::reference_decoder;

use super::MetadataPolicy::{Auto, Drop, Keep};
use super::policy::{Filter, be32, contains_any};
use super::*;
use crate::loss::Loss;

const C2PA: &[u8] = b"JP\0\x01\0\0\0\x01\0\0\0\x40jumb\0\0\0\x1ejumdc2pa\0\x11\0\x10";
const VIDEO: &[u8] = b"\0\0\0\x14ftypmp42\0\0\0\0mp42";

fn pixels() -> Vec<u8> {
    (0..24 * 16 * 3_u32).map(|index| (index * index / 7) as u8).collect()
}

/// Returns a JPEG with no metadata but its JFIF segment, which ends at byte 20.
fn plain() -> Vec<u8> {
    let mut file = Vec::new();
    JpegEncoder::new(&mut file).encode(&pixels(), 24, 16, ExtendedColorType::Rgb8).unwrap();
    file
}

fn segment(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [&[0xff, kind], &(content.len() as u16 + 2).to_be_bytes()[..], &content].concat()
}

fn jpeg(segments: &[u8]) -> Vec<u8> {
    let file = plain();
    [&file[..20], segments, &file[20..]].concat()
}

fn has(file: &[u8], text: &str) -> bool {
    contains_any(file, &[text.as_bytes()])
}

/// Returns text that looks like base64, without the signature of an image.
fn base64() -> String {
    "QmFzZTY0IGlzIG5vdCB0ZXh0LCBhbmQgY2FuIGhvbGQgYW4gaW1hZ2Uu+/09\n".repeat(40)
}

fn hex(bytes: &[u8], separator: &str) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}{separator}")).collect()
}

/// A tag, a field type and a value.
type Field<'a> = (u16, u16, &'a [u8]);

/// Returns a big-endian TIFF structure. `below` is the pointer tag and the fields of a second IFD.
fn tiff(fields: &[Field<'_>], below: Option<(u16, &[Field<'_>])>) -> Vec<u8> {
    fn append(fields: &[Field<'_>], out: &mut Vec<u8>) {
        let values_at = out.len() + 6 + 12 * fields.len();
        let mut values: Vec<u8> = Vec::new();
        out.extend((fields.len() as u16).to_be_bytes());
        for (tag, kind, value) in fields {
            let count = value.len() / [1, 1, 1, 2, 4, 8, 1, 1][usize::from(*kind)];
            out.extend([tag.to_be_bytes(), kind.to_be_bytes()].concat());
            out.extend((count as u32).to_be_bytes());
            if value.len() <= 4 {
                out.extend(&[*value, &[0; 4]].concat()[..4]);
            } else {
                out.extend(((values_at + values.len()) as u32).to_be_bytes());
                values.extend(*value);
            }
        }
        out.extend([0; 4]);
        out.extend(values);
    }
    let (mut out, mut fields) = (b"MM\0*\0\0\0\0".to_vec(), fields.to_vec());
    if let Some((tag, below)) = below {
        append(below, &mut out);
        fields.push((tag, 4, &[0, 0, 0, 8]));
    }
    let first = out.len() as u32;
    out[4..8].copy_from_slice(&first.to_be_bytes());
    append(&fields, &mut out);
    out
}

fn exif(tiff: &[u8]) -> Vec<u8> {
    segment(0xe1, &[b"Exif\0\0", tiff])
}

fn camera() -> Vec<u8> {
    let preview = plain();
    let primary: [Field<'_>; 3] =
        [(0x0110, 2, b"Model 7\0"), (0x0112, 3, &[0, 6]), (0x8298, 2, b"Anna\0Editor\0")];
    let comment = [b"ASCII\0\0\0", base64().as_bytes()].concat();
    let below: [Field<'_>; 4] = [
        (0x927c, 7, &preview),
        (0x9286, 7, &comment),
        (0xa431, 2, b"Serial 1\0"),
        (0xa434, 2, b"Lens 50\0"),
    ];
    [tiff(&primary, Some((0x8769, &below))), preview].concat()
}

fn packet(attributes: &str, elements: &str) -> String {
    format!(
        "<x:xmpmeta xmlns:x='adobe:ns:meta/'>\
         <r:RDF xmlns:r='http://www.w3.org/1999/02/22-rdf-syntax-ns#'><r:Description \
         xmlns:d='http://purl.org/dc/elements/1.1/' xmlns:xmp='http://ns.adobe.com/xap/1.0/' \
         xmlns:e='http://ns.adobe.com/exif/1.0/' xmlns:t='http://ns.adobe.com/tiff/1.0/' \
         xmlns:i='http://iptc.org/std/Iptc4xmpExt/2008-02-29/' xmlns:other='urn:other' \
         {attributes}>{elements}</r:Description></r:RDF></x:xmpmeta>"
    )
}

fn xmp(attributes: &str, elements: &str) -> Vec<u8> {
    segment(0xe1, &[b"http://ns.adobe.com/xap/1.0/\0", packet(attributes, elements).as_bytes()])
}

fn dataset(number: u8, value: &[u8]) -> Vec<u8> {
    [&[0x1c, 2, number], &(value.len() as u16).to_be_bytes()[..], value].concat()
}

fn photoshop(id: u16, value: &[u8]) -> Vec<u8> {
    let (size, padding) = ((value.len() as u32).to_be_bytes(), &[0][..value.len() % 2]);
    segment(0xed, &[b"Photoshop 3.0\08BIM", &id.to_be_bytes(), &[0, 0], &size, value, padding])
}

/// Returns an RGB profile with a curve and a private tag.
fn profile(private: &[u8]) -> Vec<u8> {
    let mut out = vec![0; 128];
    out[16..20].copy_from_slice(b"RGB ");
    out.extend(b"\0\0\0\x02rTRC\0\0\0\x9c\0\0\0\x10priv\0\0\0\xac");
    out.extend((private.len() as u32).to_be_bytes());
    out.extend(b"curv\0\0\0\0\0\0\0\x02\xff\xd8\xff\xff");
    out.extend(private);
    let size = out.len() as u32;
    out[..4].copy_from_slice(&size.to_be_bytes());
    out
}

fn icc(profile: &[u8]) -> Vec<u8> {
    segment(0xe2, &[b"ICC_PROFILE\0\x01\x01", profile])
}

/// Returns a multi-picture file whose MPF segment follows `segments`.
fn mpf(segments: &[u8], class: u32, second: &[u8]) -> Vec<u8> {
    let build = |size: usize| {
        let offset = size.saturating_sub(28 + segments.len()) as u32;
        let entries = [0x30000, size as u32, 0, 0, class, second.len() as u32, offset, 0];
        let index = tiff(&[(0xb002, 7, entries.map(u32::to_be_bytes).as_flattened())], None);
        jpeg(&[segments, &segment(0xe2, &[b"MPF\0", &index])].concat())
    };
    [&build(build(0).len()), second].concat()
}

fn png(chunks: &[(&[u8; 4], &[u8])]) -> Vec<u8> {
    let mut file = SIGNATURE.to_vec();
    chunks.iter().for_each(|(kind, content)| write(**kind, &mut file, |out| out.extend(*content)));
    file
}

fn contents(chunks: &AncillaryChunks) -> Vec<u8> {
    chunks.chunks().flat_map(|chunk| chunk.content.to_vec()).collect()
}

/// Returns a JPEG with each kind of metadata.
fn photo() -> Vec<u8> {
    let segments = [
        exif(&camera()),
        xmp("t:Orientation='6'", "<d:title><r:Alt><r:li>R&amp;D</r:li></r:Alt></d:title>"),
        icc(&profile(b"small")),
        photoshop(0x0404, &[dataset(110, b"Ag\xe9nce"), dataset(202, &plain())].concat()),
        segment(0xfe, &[b"A comment"]),
    ];
    mpf(&segments.concat(), 0x10001, &plain())
}

#[test]
fn camera_photo_keeps_its_credit_and_has_no_loss() {
    let (copy, losses) = filter_jpeg(&photo(), Auto);
    assert_eq!(losses, []);
    for text in ["Model 7", "Lens 50", "Anna\0Editor", "R&amp;D", "nce", "A comment"] {
        assert!(has(&copy, text), "{text}");
    }
    assert!(!contains_any(&copy[20..], &[b"JFIF", b"Serial", b"QmFz", b"MPF"]));
    let mut decoder = reference_decoder(&copy);
    assert_eq!(decoder.orientation().unwrap(), Orientation::Rotate90);
    assert_eq!(decoder.icc_profile().unwrap(), Some(profile(b"small")));
    assert!(copy.ends_with(&plain()[20..]));
    assert_eq!(filter_jpeg(&copy, Auto), (copy.clone(), vec![]));
}

#[test]
fn drop_keeps_only_what_affects_rendering() {
    let rendering = [exif(&tiff(&[(0x0112, 3, &[0, 6])], None)), icc(&profile(b"small"))];
    assert_eq!(filter_jpeg(&photo(), Drop), (jpeg(&rendering.concat()), vec![]));
    assert_eq!(filter_jpeg(&jpeg(&exif(&tiff(&[(0x0112, 3, &[0, 1])], None))), Drop).0, plain());
}

#[test]
fn renditions_and_junk_are_removed_silently() {
    let (preview, blob) = (plain(), base64());
    let extended = packet(&format!("other:Data='{blob}'"), "");
    let mut hiding_places = vec![
        segment(0xe0, &[b"JFXX\0\x10", &preview]),
        segment(0xe1, &[b"http://ns.adobe.com/xmp/extension/\0", &[0; 40], extended.as_bytes()]),
        xmp("other:Version='1'", &format!("<xmp:Thumbnails>{blob}</xmp:Thumbnails>")),
        exif(&tiff(&[(0x0110, 7, &preview), (0x011a, 5, &[1; 800])], None)),
        photoshop(0x040c, &preview),
        segment(0xfe, &[blob.as_bytes()]),
        segment(0xfe, &[hex(&preview, " ").as_bytes()]),
        segment(0xfe, &[&pixels()]),
        segment(0xc4, &[]).repeat(1000),
        segment(0xc4, &[&[0; 17 * 100]]),
        segment(0xdb, &[&[0], &[7; 64]]).repeat(100),
        b"junk".to_vec(),
        preview.clone(),
    ];
    hiding_places.extend((0xe0..=0xfe).map(|kind| segment(kind, &[&preview])));
    for (index, place) in hiding_places.iter().enumerate() {
        assert_eq!(filter_jpeg(&jpeg(place), Keep), (plain(), vec![]), "{index}");
    }
    let thumbnail = segment(0xe0, &[&preview[6..18], b"\x01\x01rgb"]);
    let without_end = &preview[..preview.len() - 2];
    for file in [
        [&preview[..2], &thumbnail, &preview[20..]].concat(),
        [without_end, &segment(0xe5, &[&preview]), b"junk\xff\xd9"].concat(),
        [without_end, &preview].concat(),
        without_end.to_vec(),
        preview.repeat(2),
    ] {
        assert_eq!(filter_jpeg(&file, Keep), (plain(), vec![]));
    }
}

#[test]
fn damaged_scan_is_copied_unchanged() {
    let mut file = plain();
    let at = file.len() - 40;
    file[at..at + 2].copy_from_slice(b"\xff\x9f");
    assert_eq!(filter_jpeg(&file, Auto).0, file);
}

#[test]
fn adobe_segment_stays_without_extra_bytes() {
    let adobe = b"Adobe\0\x64\0\0\0\0\x01";
    let (copy, _) = filter_jpeg(&jpeg(&segment(0xee, &[adobe, &plain()])), Drop);
    assert_eq!(copy, jpeg(&segment(0xee, &[adobe])));
}

#[test]
fn unusable_caption_is_reported() {
    let deep = format!("<d:title>{}{}</d:title>", "<r:li>".repeat(4000), "</r:li>".repeat(4000));
    let attributes: String = (0..2000).map(|index| format!("a{index}='' ")).collect();
    for place in [
        exif(&tiff(&[(0x010e, 2, base64().as_bytes())], None)),
        xmp("", &format!("<d:description>{}</d:description>", base64())),
        xmp("", "<d:rights>not closed"),
        xmp("", &deep),
        xmp(&attributes, "<d:title>Title</d:title>"),
        photoshop(0x0404, &dataset(120, "word ".repeat(5000).as_bytes())),
    ] {
        assert_eq!(filter_jpeg(&jpeg(&place), Auto), (plain(), vec![Loss::Caption]));
        assert_eq!(filter_jpeg(&jpeg(&place), Drop).1, []);
    }
}

#[test]
fn credit_in_unusual_places_is_kept() {
    let utf16: Vec<_> =
        packet("d:source='Anna'", "").encode_utf16().map(u16::to_be_bytes).collect();
    let extended = packet("d:source='Anna'", "");
    let split = tiff(&[(0x013b, 2, b"Anna\0")], None);
    for place in [
        segment(0xe1, &[b"http://ns.adobe.com/xap/1.0/\0", utf16.as_flattened()]),
        segment(0xe1, &[b"http://ns.adobe.com/xmp/extension/\0", &[0; 40], extended.as_bytes()]),
        [exif(&split[..28]), exif(&split[28..])].concat(),
        exif(&tiff(&[(0x83bb, 7, &dataset(80, b"Anna"))], None)),
    ] {
        let file = jpeg(&place);
        assert!(has(&filter_jpeg(&file, Auto).0, "Anna"));
        assert!(has(&contents(&AncillaryChunks::from_jpeg(&file, false).filtered(Auto).0), "Anna"));
    }
}

#[test]
fn resolution_of_the_wrong_type_is_removed() {
    let file = jpeg(&exif(&tiff(&[(0x011a, 2, b"not a number\0"), (0x013b, 2, b"Anna\0")], None)));
    let (copy, _) = filter_jpeg(&file, Auto);
    assert!(has(&copy, "Anna") && !has(&copy, "not a number"));
}

#[test]
fn real_text_is_accepted() {
    for text in [
        "A long caption, with 3 commas and a date: 2024-01-31. ".repeat(100),
        "東京の夜景。".repeat(300),
        "https://example.org/licences/by-sa/4.0/0123456789abcdef0123456789abcdef?a=1&b=2".into(),
        "-".repeat(1000),
    ] {
        assert!(Filter::new(Auto).accepts(text.as_bytes()), "{text}");
    }
}

#[test]
fn gps_position_is_kept_only_on_request() {
    let gps = |latitude: &[u8]| exif(&tiff(&[], Some((0x8825, &[(2, 5, latitude)]))));
    let nested = "<i:LocationShown r:parseType='Resource'><e:GPSLatitude>48,1N</e:GPSLatitude>\
                  <i:City>Paris</i:City></i:LocationShown>";
    for place in [gps(b"48,1N123"), xmp("e:GPSLatitude='48,1N'", ""), xmp("", nested)] {
        for (policy, losses) in [(Auto, vec![Loss::Gps]), (Keep, vec![]), (Drop, vec![])] {
            let (copy, reported) = filter_jpeg(&jpeg(&place), policy);
            assert_eq!((has(&copy, "48,1N"), reported), (policy == Keep, losses));
        }
    }
    for policy in [Auto, Keep] {
        assert_eq!(has(&filter_jpeg(&jpeg(&xmp("", nested)), policy).0, "Paris"), policy == Keep);
    }
    assert_eq!(filter_jpeg(&jpeg(&gps(&[0, 0, 0, 0, 0, 0, 0, 1])), Auto), (plain(), vec![]));
}

#[test]
fn a_position_is_found_in_the_xmp_and_behind_the_image() {
    let located = jpeg(&xmp(r#"exif:GPSLatitude="52,31N""#, ""));
    let video = [VIDEO, b"\0\0\0\x1e\xa9xyz\0\x12\x15\xc7+52.5200+013.4050/"].concat();
    assert!(has_position(&located));
    assert!(has_position(&[plain(), located].concat()));
    assert!(has_position(&[plain(), video].concat()));
    assert!(!has_position(&[plain(), plain(), VIDEO.to_vec()].concat()));
}

#[test]
fn profile_loses_hidden_images() {
    let filtered = |profile: &[u8]| icc::filter_profile(profile, &mut Filter::new(Auto));
    let ordinary = profile(b"small");
    assert_eq!(filtered(&[ordinary.clone(), plain()].concat()), Some(ordinary.clone()));
    for private in [plain(), pixels().repeat(20)] {
        let rebuilt = filtered(&profile(&private)).unwrap();
        assert_eq!((be32(&rebuilt, 0), &rebuilt[144..]), (Some(160), &ordinary[156..172]));
    }
    assert_eq!(filter_jpeg(&jpeg(&icc(&plain())), Auto), (plain(), vec![Loss::ColourProfile]));
}

#[test]
fn attachments_are_removed_and_reported() {
    let gain_map = jpeg(&xmp("xmlns:hdrgm='http://ns.adobe.com/hdr-gain-map/1.0/'", ""));
    for (file, loss) in [
        (mpf(&[], 0, &gain_map), Loss::GainMap),
        (mpf(&[], 0x20002, &plain()), Loss::Frames),
        ([&plain(), VIDEO].concat(), Loss::Video),
        (jpeg(&segment(0xeb, &[C2PA, &plain()])), Loss::C2pa),
        (jpeg(&xmp("xmlns:GDepth='urn:depth' GDepth:Data='AA'", "")), Loss::DepthMap),
    ] {
        assert_eq!(filter_jpeg(&file, Keep), (plain(), vec![loss]));
    }
    assert_eq!(container_losses(&png(&[(b"caBX", &C2PA[8..])])), [Loss::C2pa]);
    assert_eq!(container_losses(&[VIDEO, b"\0\0\0\x08mpvd"].concat()), [Loss::Video]);
}

#[test]
fn embedding_leaves_a_correct_index_and_no_manifest() {
    let (short, long) = (segment(0xfe, &[b"a"]), segment(0xfe, &[b"abcde"]));
    let manifest = [segment(0xeb, &[C2PA]), segment(0xeb, &[b"JP\0\x01\0\0\0\x02more"])].concat();
    // Four more bytes before the end of the primary image.
    let grow = |file: &[u8]| {
        let end = file.len() - plain().len() - 2;
        [&file[..end], &[0; 4], &file[end..]].concat()
    };
    for (segments, losses) in
        [(short.clone(), vec![]), ([manifest, short].concat(), vec![Loss::C2pa])]
    {
        let cover = mpf(&segments, 0, &plain());
        let (stego, reported) = repair_after_embed(&cover, grow(&cover));
        let base = memchr::memmem::find(&stego, b"MPF\0").unwrap() + 4;
        let [size, offset] = [30, 50].map(|at| be32(&stego, base + at).unwrap());
        assert_eq!((&stego[size..], base + offset), (&plain()[..], size));
        assert_eq!((stego.len(), reported), (mpf(&long, 0, &plain()).len(), losses));
    }
    let linked = jpeg(&xmp("dcterms:provenance='self#jumbf'", ""));
    let unlinked = jpeg(&xmp(&" ".repeat(31), ""));
    assert_eq!(repair_after_embed(&linked, linked.clone()), (unlinked, vec![Loss::C2pa]));
    let other = [&jpeg(&exif(&camera())), VIDEO].concat();
    assert_eq!(repair_after_embed(&other, other.clone()), (other, vec![]));
}

#[test]
fn converted_jpeg_keeps_its_credit_in_every_format() {
    let (chunks, losses) = AncillaryChunks::from_jpeg(&photo(), false).filtered(Auto);
    assert_eq!(losses, []);
    let mut webp = Vec::new();
    WebPEncoder::new_lossless(&mut webp)
        .encode(&pixels(), 24, 16, ExtendedColorType::Rgb8)
        .unwrap();
    let (jpeg, webp) = (chunks.add_to_jpeg(&plain()), chunks.add_to_webp(&webp));
    for file in [&contents(&chunks), &jpeg, &webp] {
        for text in ["Lens 50", "R&amp;D", "<photoshop:Credit>Agénce<", "A comment"] {
            assert!(has(file, text), "{text}");
        }
        assert!(!contains_any(&file[20..], &[b"JFIF", b"Orientation", b"Raw profile"]));
    }
    for file in [&jpeg, &webp] {
        let mut decoder = reference_decoder(file);
        assert_eq!(decoder.dimensions(), (24, 16));
        assert_eq!(decoder.orientation().unwrap(), Orientation::NoTransforms);
        assert_eq!(decoder.icc_profile().unwrap(), Some(profile(b"small")));
        decoder.read_image_boxed(&mut pixels()).unwrap();
    }
}

#[test]
fn png_text_is_filtered() {
    let raw = format!("Raw profile type exif\0\nexif\n1\n{}\n", hex(&camera(), ""));
    let blob = format!("Comment\0{}", base64());
    let texts: [&[u8]; 4] =
        [b"Author\0J\xf6rg", b"Thumb\0private", raw.as_bytes(), blob.as_bytes()];
    let source = AncillaryChunks::from_png(&png(&texts.map(|text| (b"tEXt", text))), false);
    let (chunks, losses) = source.filtered(Auto);
    let kept = contents(&chunks);
    assert!(losses.is_empty() && has(&kept, "Jörg") && has(&kept, "Lens 50"));
    assert!(!contains_any(&kept, &[b"private", b"QmFz", b"JFIF", b"ffd8"]));
    assert!(has(&chunks.add_to_jpeg(&plain()), "<dc:creator><rdf:Seq><rdf:li>Jörg<"));
    assert_eq!(source.filtered(Drop).0, AncillaryChunks::default());
}

#[test]
fn zlib_bombs_are_not_inflated() {
    let mut encoder =
        flate2::write::ZlibEncoder::new(b"Title\0\0".to_vec(), flate2::Compression::fast());
    encoder.write_all(&vec![b' '; 17 << 20]).unwrap();
    let bomb = encoder.finish().unwrap();
    let file = png(&[(b"iCCP", &bomb), (b"zTXt", &bomb), (b"zTXt", &bomb)]);
    let expected = (AncillaryChunks::default(), vec![Loss::ColourProfile, Loss::Caption]);
    assert_eq!(AncillaryChunks::from_png(&file, false).filtered(Auto), expected);
}

/// Returns a packet with a title, and with many elements that are each expensive.
fn costly_packet(declarations: &str, element: &str, count: usize) -> String {
    packet(&format!("d:title='Harbour' {declarations}"), &element.repeat(count))
}

#[test]
fn xmp_with_quadratic_cost_is_not_parsed() {
    let each = |count, part: &dyn Fn(usize) -> String| (0..count).map(part).collect::<String>();
    let long = "u".repeat(4000);
    let long_uris = each(20, &|i| format!("xmlns:n{i}='{long}{i:02}' "));
    let shared_name = format!("<e {}/>", each(20, &|i| format!("n{i}:a='' ")));
    let long_prefixes = each(20, &|i| format!("xmlns:{long}{i:02}='u' "));
    let many_prefixes = each(900, &|i| format!("xmlns:n{i:03}='u' "));
    let many_attributes = format!("<e {}/>", each(990, &|i| format!("a{i:03}='' ")));
    let cases: [(&str, &str); 4] = [
        (&long_uris, &shared_name),
        (&long_prefixes, "<e/>"),
        (&many_prefixes, "<n899:e/>"),
        ("", &many_attributes),
    ];
    let read = |packet: String| {
        let mut filter = Filter::new(Auto);
        let mut xmp = xmp::Xmp::default();
        xmp.read(packet.as_bytes(), &mut filter);
        (xmp.to_bytes(&mut filter).is_some(), filter.losses)
    };
    for (declarations, element) in cases {
        assert_eq!(read(costly_packet(declarations, element, 1)), (true, vec![]));
        for bytes in [150_000, 2_000_000] {
            let packet = costly_packet(declarations, element, bytes / element.len());
            assert_eq!(read(packet), (false, vec![Loss::Caption]), "{bytes}: {element:.20}");
        }
    }
    let ancestors = costly_packet("", "<r:li>xmp.did:0123456789abcdef</r:li>", 20_000);
    assert_eq!(read(ancestors), (true, vec![]));
}

#[test]
fn packets_of_a_file_share_one_budget() {
    let attributes: String = (0..990).map(|index| format!("a{index:03}='' ")).collect();
    let small = costly_packet("", &format!("<e {attributes}/>"), 5);
    let large = costly_packet("", "<e>padding</e>", 20_000);
    for (packet, parsed) in [(small, 1), (large, budget::LARGE_PACKETS_MAX)] {
        let mut filter = Filter::new(Auto);
        let mut xmp = xmp::Xmp::default();
        (0..parsed).for_each(|_| xmp.read(packet.as_bytes(), &mut filter));
        assert_eq!(filter.losses, []);
        xmp.read(packet.as_bytes(), &mut filter);
        assert_eq!(filter.losses, [Loss::Caption]);
    }
}

#[test]
fn inflated_chunks_stay_within_the_estimate() {
    let deflated = |start: &[u8], content: &[u8]| {
        let mut encoder =
            flate2::write::ZlibEncoder::new(start.to_vec(), flate2::Compression::best());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    };
    for (padding, losses) in
        [(200_000, vec![]), (2_000_000, vec![Loss::ColourProfile, Loss::Caption])]
    {
        let text = packet("d:title='Harbour'", &" ".repeat(padding));
        let file = png(&[
            (b"iCCP", &deflated(b"_\0\0", &profile(&vec![0; padding]))),
            (b"zTXt", &deflated(b"XML:com.adobe.xmp\0\0", text.as_bytes())),
        ]);
        assert_eq!(AncillaryChunks::from_png(&file, false).filtered(Auto).1, losses);
        assert!((2 * 200_000..16 << 20).contains(&filtering_bytes(&file, None)));
    }
    assert_eq!(filtering_bytes(&plain(), None), 0);
}

#[test]
fn floods_of_deflate_blocks_are_not_inflated() {
    // Four empty blocks with fixed codes, and a final stored block with one letter.
    let (empty, last) = (b"\x02\x08\x20\x80\0", b"\x01\x01\0\xfe\xffA");
    for (count, losses) in [(10, vec![]), (300_000, vec![Loss::Caption])] {
        let title = [&b"Title\0\0\x78\x01"[..], &empty.repeat(count), &last[..]].concat();
        let chunks = AncillaryChunks::from_png(&png(&[(b"zTXt", &title)]), false);
        assert_eq!(chunks.filtered(Auto).1, losses);
    }
}

#[test]
fn display_p3_in_a_cicp_chunk_can_be_converted_once() {
    let chunks = |codes: [u8; 4]| AncillaryChunks::from_png(&png(&[(b"cICP", &codes)]), false);
    let mut wide = chunks([12, 13, 0, 1]);
    assert!(wide.take_rgb_space().is_some());
    assert!(wide.take_rgb_space().is_none() && !wide.needs_png_for_colour());
    for srgb_or_hdr in [[1, 13, 0, 1], [9, 16, 0, 1]] {
        assert!(chunks(srgb_or_hdr).take_rgb_space().is_none());
    }
}

#[test]
fn colours_without_a_profile_need_a_png() {
    let cases: [(&[u8; 4], &[u8], bool); 4] = [
        (b"gAMA", &45455_u32.to_be_bytes(), false),
        (b"gAMA", &100_000_u32.to_be_bytes(), true),
        (b"cICP", &[1, 13, 0, 1], false),
        (b"cICP", &[9, 16, 0, 1], true),
    ];
    for (kind, content, expected) in cases {
        let chunks = AncillaryChunks::from_png(&png(&[(kind, content)]), false);
        assert_eq!(chunks.needs_png_for_colour(), expected, "{content:?}");
    }
}

#[test]
fn truncated_and_mutated_files_cause_no_panic() {
    let segments = [
        exif(&tiff(&[(0x9c9b, 1, b"A\0n\0n\0")], Some((0x8769, &[(0x9286, 7, b"UNICODE\0\0A")])))),
        xmp("d:source='a' xmlns:dcterms='u' dcterms:provenance='b'", ""),
        icc(&profile(b"GIF89a")),
        photoshop(0x0404, &dataset(55, b"20240131")),
        segment(0xeb, &[C2PA]),
    ];
    let file = mpf(&segments.concat(), 0x20002, VIDEO);
    for at in 0..file.len() - 500 {
        let mutated = |byte: u8| [&file[..at], &[byte], &file[at + 1..]].concat();
        for input in [file[..at].to_vec(), mutated(0), mutated(0xff)] {
            assert!(filter_jpeg(&input, Keep).0.ends_with(b"\xff\xd9"));
            repair_after_embed(&file, input.clone());
            if at % 4 == 0 {
                AncillaryChunks::from_jpeg(&input, false).filtered(Auto).0.add_to_jpeg(&input);
            }
        }
    }
}
