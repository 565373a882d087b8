//! Tests with one input for each place where metadata, or a second image, can be stored.

mod entered;

use std::io::Write;

use image::ExtendedColorType;
use image::codecs::jpeg::JpegEncoder;
use image::codecs::webp::WebPEncoder;
use image::metadata::Orientation;
use stegcluster_fixtures::images::reference_decoder;

use super::MetadataPolicy::{Drop, Keep, NoLocation};
use super::OutputKind::{MarkedCopy, StegoImage};
use super::bytes::{be32, contains_any};
use super::fields::Property::{self, Caption, Copyright, Creator, Credit, Date, Keywords, Title};
use super::fields::{ColourSpace, Fields};
use super::jpeg::RawMetadata;
use super::*;
use crate::decode::ImageFile;
use crate::loss::Loss;
use crate::tests::write_chunk;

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

fn filter_jpeg(file: &[u8], policy: MetadataPolicy) -> (Vec<u8>, Vec<Loss>) {
    super::filter_jpeg(file, MarkedCopy, policy)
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
            let count = value.len() / [1, 1, 1, 2, 4, 8].get(usize::from(*kind)).unwrap_or(&1);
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
    let below: [Field<'_>; 5] = [
        (0x9003, 2, b"2024:01:31 12:30:59\0"),
        (0x9011, 2, b"-03:30\0"),
        (0x927c, 7, &preview),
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
         xmlns:p='http://ns.adobe.com/photoshop/1.0/' \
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
    out[36..40].copy_from_slice(b"acsp");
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
    chunks.iter().for_each(|(kind, content)| write_chunk(**kind, content, &mut file));
    file
}

fn contents(chunks: &ImageMetadata) -> Vec<u8> {
    chunks.chunks().into_iter().flat_map(|chunk| chunk.content).collect()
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

fn fields(jpeg: &[u8]) -> Fields {
    RawMetadata::new(jpeg).fields()
}

/// Returns the values of the allow-listed texts, each joined with `|`.
fn texts(fields: &Fields) -> [String; 7] {
    [Creator, Copyright, Credit, Title, Caption, Keywords, Date]
        .map(|it| fields.texts(it).join("|"))
}

/// Returns a property of the copy of a JPEG with these segments.
fn copied(segments: &[u8], property: Property) -> String {
    let (copy, losses) = filter_jpeg(&jpeg(segments), NoLocation);
    assert_eq!(losses, []);
    fields(&copy).texts(property).join("|")
}

const PHOTO_TEXTS: [&str; 7] =
    ["", "Anna; Editor", "Agénce", "R&D", "", "", "2024-01-31T12:30:59-03:30"];

#[test]
fn camera_photo_keeps_its_credit_and_has_no_loss() {
    let (copy, losses) = filter_jpeg(&photo(), NoLocation);
    assert_eq!(losses, []);
    assert_eq!(texts(&fields(&copy)), PHOTO_TEXTS);
    assert!(!contains_any(&copy[20..], &[b"JFIF", b"Serial", b"Model 7", b"A comment", b"MPF"]));
    let mut decoder = reference_decoder(&copy);
    assert_eq!(decoder.orientation().unwrap(), Orientation::Rotate90);
    assert_eq!(decoder.icc_profile().unwrap(), Some(profile(b"small")));
    assert!(copy.ends_with(&plain()[20..]));
    assert_eq!(filter_jpeg(&copy, NoLocation), (copy.clone(), vec![]));
}

#[test]
fn each_block_of_a_copy_has_the_fields_that_it_can_hold() {
    let source = xmp(
        "p:Credit='A &lt; B' p:DateCreated='2024-01-31T12:30:59.25+01:00' p:City='Paris'",
        "<d:creator><r:Seq><r:li>Jörg</r:li><r:li>Ada</r:li></r:Seq></d:creator>\
         <d:rights><r:Alt><r:li xml:lang='de'>Rechte</r:li>\
         <r:li xml:lang='x-default'>© Ada</r:li></r:Alt></d:rights>\
         <d:title>東京</d:title><d:description><r:Alt><r:li>One\nTwo</r:li></r:Alt></d:description>\
         <d:subject><r:Bag><r:li>sea</r:li><r:li>sky</r:li></r:Bag></d:subject>",
    );
    let (copy, _) = filter_jpeg(&jpeg(&source), NoLocation);
    assert!(!has(&copy, "Paris"));
    let blocks = RawMetadata::new(&copy).blocks;
    let read = |read: fn(&[u8], &mut Fields), block: &[u8]| {
        let mut fields = Fields::default();
        read(block, &mut fields);
        assert_eq!(fields.losses, []);
        texts(&fields)
    };
    assert_eq!(
        read(super::xmp::read, &blocks.xmp[0]),
        [
            "Jörg|Ada",
            "© Ada",
            "A < B",
            "東京",
            "One\nTwo",
            "sea|sky",
            "2024-01-31T12:30:59.25+01:00"
        ]
    );
    assert_eq!(
        read(iptc::read, &blocks.iptc[0]),
        ["Jörg|Ada", "© Ada", "A < B", "東京", "One\nTwo", "sea|sky", ""]
    );
    assert_eq!(
        read(super::exif::read, &blocks.exif[0]),
        ["Jörg; Ada", "© Ada", "", "", "One\nTwo", "", "2024-01-31T12:30:59+01:00"]
    );
}

/// Returns XMP in which each text of the terms begins with `term`. `contact` is its creator's.
fn terms(contact: &str) -> Vec<u8> {
    let namespaces = "xmlns:rights='http://ns.adobe.com/xap/1.0/rights/' \
        xmlns:plus='http://ns.useplus.org/ldf/xmp/1.0/' xmlns:cc='http://creativecommons.org/ns#' \
        xmlns:core='http://iptc.org/std/Iptc4xmpCore/1.0/xmlns/' \
        xmlns:ext='http://iptc.org/std/Iptc4xmpExt/2008-02-29/'";
    let attributes = "p:Credit='Ada' p:Instructions='term1' p:Headline='term2' p:Source='term3' \
        rights:WebStatement='term4' rights:Marked='term5' plus:DataMining='term6' \
        plus:CopyrightStatus='term7' ext:DigitalSourceType='term8'";
    let elements = "<rights:UsageTerms><r:Alt><r:li>term9</r:li></r:Alt></rights:UsageTerms>\
        <plus:OtherConstraints><r:Alt><r:li>termA</r:li></r:Alt></plus:OtherConstraints>\
        <core:AltTextAccessibility><r:Alt><r:li>termB</r:li></r:Alt></core:AltTextAccessibility>\
        <d:creator><r:Seq><r:li r:resource='termOfTheCreator'/></r:Seq></d:creator>\
        <cc:license r:resource='termC?a&amp;\"b'/>";
    xmp(&format!("{namespaces} {attributes}"), &format!("{elements}{contact}"))
}

#[test]
fn copy_keeps_its_terms_and_a_stego_image_gets_none_of_them() {
    let fields = "core:CiEmailWork='termD' core:CiUrlWork='termE' core:CiAdrCity='Paris'";
    for contact in [
        format!("<core:CreatorContactInfo {fields}/>"),
        format!("<core:CreatorContactInfo><r:Description {fields}/></core:CreatorContactInfo>"),
        "<core:CreatorContactInfo r:parseType='Resource'><core:CiAdrCity>Paris</core:CiAdrCity>\
         <core:CiEmailWork>termD</core:CiEmailWork><core:CiUrlWork>termE</core:CiUrlWork>\
         </core:CreatorContactInfo>"
            .to_owned(),
    ] {
        let file = jpeg(&terms(&contact));
        let (copy, losses) = filter_jpeg(&file, NoLocation);
        assert_eq!(losses, []);
        let packet = &RawMetadata::new(&copy).blocks.xmp[0];
        for number in 1..=0xe {
            assert!(has(packet, &format!("term{number:X}")), "{number:X} of {contact}");
        }
        assert!(!has(&copy, "Paris"));
        assert_eq!(filter_jpeg(&copy, NoLocation), (copy.clone(), vec![]));

        let metadata = ImageMetadata::from_jpeg(&file, false);
        for stego in [
            super::filter_jpeg(&file, StegoImage, NoLocation).0,
            contents(&metadata.filtered(StegoImage, Keep).0),
            contents(&metadata.for_stego(Keep).0),
        ] {
            assert!(has(&stego, "Ada") && !has(&stego, "term"));
        }
    }
}

#[test]
fn iptc_gives_instructions_but_keywords_only_if_the_xmp_has_none() {
    let datasets = b"\x1c\x02\x19\0\x05?esko\x1c\x02\x28\0\x07Embargo";
    let iptc = segment(0xed, &[b"Photoshop 3.0\0", datasets]);
    assert_eq!(copied(&iptc, Keywords), "?esko");
    let both = [xmp("", "<d:subject><r:Bag><r:li>Česko</r:li></r:Bag></d:subject>"), iptc].concat();
    assert_eq!(copied(&both, Keywords), "Česko");
    assert_eq!(copied(&both, Property::Instructions), "Embargo");
}

#[test]
fn text_that_is_too_long_for_iptc_is_not_truncated() {
    let credit = "Ada Lovelace for the Analytical Picture Agency";
    let (copy, _) = filter_jpeg(&jpeg(&xmp(&format!("p:Credit='{credit}'"), "")), NoLocation);
    assert!(has(&copy, credit) && !has(&copy, "8BIM"));
}

#[test]
fn xmp_overrides_a_camera_which_still_adds_the_time_of_day() {
    let date: [Field<'_>; 1] = [(0x9003, 2, b"2024:01:31 12:30:59\0")];
    let camera = exif(&tiff(&[(0x010e, 2, b"DIGITAL CAMERA\0")], Some((0x8769, &date))));
    let edited = |attribute| [&camera[..], &xmp(attribute, "")].concat();
    assert_eq!(copied(&edited("d:description='Harbour'"), Caption), "Harbour");
    assert_eq!(copied(&edited("p:DateCreated='2024-01-31'"), Date), "2024-01-31T12:30:59");
    assert_eq!(copied(&edited("p:DateCreated='1965-07-04'"), Date), "1965-07-04");
}

#[test]
fn blank_fields_of_a_camera_are_ignored() {
    let date: [Field<'_>; 1] = [(0x9003, 2, b"0000:00:00 00:00:00\0")];
    let blanks: [Field<'_>; 3] =
        [(0x010e, 2, b"      \0"), (0x013b, 2, b"\0junk\0"), (0x8298, 2, b" \0 \0")];
    let file = jpeg(&exif(&tiff(&blanks, Some((0x8769, &date)))));
    assert_eq!(filter_jpeg(&file, NoLocation), (plain(), vec![]));
}

#[test]
fn utf8_of_exif_3_is_read() {
    let artist: [Field<'_>; 1] = [(0x013b, 129, "Jörg\0".as_bytes())];
    assert_eq!(copied(&exif(&tiff(&artist, None)), Creator), "Jörg");
}

#[test]
fn iptc_is_read_as_utf8_or_as_latin1() {
    for text in ["“Jörg”".as_bytes(), b"\x93J\xf6rg\x94"] {
        assert_eq!(copied(&photoshop(0x0404, &dataset(80, text)), Creator), "“Jörg”");
    }
    assert_eq!(bytes::decode_text(b"\x80\x9f"), "€Ÿ");
    assert_eq!(copied(&photoshop(0x0404, &dataset(55, b"20240131")), Date), "2024-01-31");
}

#[test]
fn keywords_come_from_the_first_block_that_has_any() {
    let windows = Vec::from_iter("sky;sun\0".encode_utf16().flat_map(u16::to_le_bytes));
    let segments = [
        exif(&tiff(&[(0x9c9e, 1, &windows)], None)),
        xmp("", "<d:subject><r:Bag><r:li>sea</r:li></r:Bag></d:subject>"),
        photoshop(0x0404, &[dataset(25, b"sea"), dataset(25, b"sky")].concat()),
    ];
    assert_eq!(copied(&segments.concat(), Keywords), "sea");
    assert_eq!(copied(&segments[0], Keywords), "sky|sun");
    assert_eq!(copied(&segments[2], Keywords), "sea|sky");
}

#[test]
fn drop_keeps_only_what_affects_rendering() {
    let rendering = [exif(&tiff(&[(0x0112, 3, &[0, 6])], None)), icc(&profile(b"small"))];
    assert_eq!(filter_jpeg(&photo(), Drop), filter_jpeg(&jpeg(&rendering.concat()), Keep));
    assert_eq!(filter_jpeg(&jpeg(&exif(&tiff(&[(0x0112, 3, &[0, 1])], None))), Drop).0, plain());
}

#[test]
fn stego_image_has_the_colours_of_a_personal_profile_and_nothing_else() {
    let mut personal = stegcluster_fixtures::images::srgb_profile();
    assert_eq!(super::icc::anonymous(&personal), None);
    let name = memchr::memmem::find(&personal, b"sRGB IEC").unwrap();
    personal[name..][..3].copy_from_slice(b"Ida");
    personal.extend(b"Ida's serial number\0");
    let size = personal.len() as u32;
    personal[..4].copy_from_slice(&size.to_be_bytes());

    let file = jpeg(&icc(&personal));
    let in_jpeg = super::filter_jpeg(&file, StegoImage, Drop).0;
    let in_png = ImageMetadata::from_jpeg(&file, false).for_stego(Drop).0.chunks();
    let in_png = in_png.iter().find(|chunk| chunk.kind == *b"iCCP").unwrap();
    let kept = super::chunks::inflate_profile(&in_png.content).unwrap();
    assert_eq!(in_jpeg, jpeg(&icc(&kept)));
    assert!(!contains_any(&kept, &[b"Ida", b"Hewlett"]));
    let colours = |profile| {
        let parsed = moxcms::ColorProfile::new_from_slice(profile).unwrap();
        format!("{:?}", (parsed.colorant_matrix(), parsed.red_trc, parsed.media_white_point))
    };
    assert_eq!(colours(&kept), colours(&personal));

    // No profile, however short or damaged, makes this panic.
    for end in 129..personal.len() {
        super::icc::anonymous(&personal[..end]);
    }
}

#[test]
fn resolution_is_kept_and_follows_the_rotation() {
    let tags: [Field<'_>; 3] = [
        (0x0112, 3, &[0, 6]),
        (0x011a, 5, &[0, 0, 0, 200, 0, 0, 0, 1]),
        (0x011b, 5, &[0, 0, 0, 100, 0, 0, 0, 1]),
    ];
    let file = jpeg(&exif(&tiff(&tags, None)));
    assert_eq!(fields(&filter_jpeg(&file, Drop).0).resolution, Some([200, 100]));
    let (upright, _) = ImageFile::open(&file).unwrap().metadata().filtered(MarkedCopy, Drop);
    let converted = upright.add_to_jpeg(&plain());
    assert_eq!(fields(&converted).resolution, Some([100, 200]));
    assert_eq!(converted.len(), plain().len(), "JFIF has it, so it needs no Exif data");
    assert_eq!(contents(&upright), [0, 0, 0x0f, 0x61, 0, 0, 0x1e, 0xc2, 1]);
}

#[test]
fn adobe_rgb_of_a_camera_is_kept() {
    let block = b"MM\0*\0\0\0\x08\0\x01\x87\x69\0\x04\0\0\0\x01\0\0\0\x1a\0\0\0\0\
        \0\x01\xa0\x05\0\x04\0\0\0\x01\0\0\0\x2c\0\0\0\0\0\x01\0\x01\0\x02\0\0\0\x04R03\0\0\0\0\0";
    let (copy, _) = filter_jpeg(&jpeg(&exif(block)), Drop);
    assert_eq!(fields(&copy).colour_space, ColourSpace::AdobeRgb);
}

#[test]
fn renditions_and_junk_are_removed_silently() {
    let (preview, blob) = (plain(), base64());
    let extended = packet(&format!("other:Data='{blob}'"), "");
    let mut hiding_places = vec![
        segment(0xe0, &[b"JFXX\0\x10", &preview]),
        segment(0xe1, &[b"http://ns.adobe.com/xmp/extension/\0", &[0; 40], extended.as_bytes()]),
        xmp(&format!("other:Data='{blob}'"), &format!("<xmp:Thumbnails>{blob}</xmp:Thumbnails>")),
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
    assert_eq!(filter_jpeg(&file, NoLocation).0, file);
}

#[test]
fn adobe_segment_stays_without_extra_bytes() {
    let adobe = b"Adobe\0\x64\0\0\0\0\x01";
    let (copy, _) = filter_jpeg(&jpeg(&segment(0xee, &[adobe, &plain()])), Drop);
    assert_eq!(copy, jpeg(&segment(0xee, &[adobe])));
}

#[test]
fn corrupt_block_is_reported_and_the_others_count() {
    let truncated = tiff(&[(0x010e, 2, b"A long caption\0")], None);
    let credit = photoshop(0x0404, &dataset(110, b"Agency"));
    let source = xmp("p:Credit='Agency'", "");
    for (corrupt, intact) in [
        (exif(b"no TIFF"), &credit),
        (exif(&truncated[..truncated.len() - 3]), &credit),
        (xmp("", "<d:rights>not closed"), &credit),
        (segment(0xe1, &[b"http://ns.adobe.com/xap/1.0/\0<a>\xff</a>"]), &credit),
        (photoshop(0x0404, &dataset(120, b"A long caption")[..10]), &source),
        (segment(0xed, &[b"Photoshop 3.0\08BIM\x04\x04\0\0\xff\xff\xff\xff"]), &source),
    ] {
        let file = jpeg(&[&corrupt[..], intact].concat());
        assert_eq!(
            filter_jpeg(&file, NoLocation),
            (filter_jpeg(&jpeg(intact), NoLocation).0, vec![Loss::Caption])
        );
        assert_eq!(filter_jpeg(&file, Drop), (plain(), vec![]));
    }
}

#[test]
fn truncated_png_text_is_reported() {
    let source = packet("p:Credit='Agency'", "");
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(source.as_bytes()).unwrap();
    let deflated = encoder.finish().unwrap();
    // The last bytes of a stream are its checksum and its end, which may be missing.
    let deflated = &deflated[..deflated.len() - 8];
    for (flag, text) in [(0, source.trim_end().as_bytes()), (1, deflated)] {
        for length in 1..text.len() {
            let content = [&b"XML:com.adobe.xmp\0"[..], &[flag, 0, 0, 0], &text[..length]].concat();
            let metadata = ImageMetadata::from_png(&png(&[(b"iTXt", &content)]));
            let (kept, losses) = metadata.filtered(MarkedCopy, NoLocation);
            let has_credit = kept.chunks().iter().any(|chunk| has(&chunk.content, "Agency"));
            assert!(has_credit || losses == [Loss::Caption], "flag {flag}, {length} bytes");
        }
    }
}

#[test]
fn corrupt_exif_entry_does_not_cost_the_others() {
    // A truncated maker note, and a GPS pointer without a value.
    for corrupt in [(0x927c, 7, &[1; 100][..]), (0x8825, 4, &[])] {
        let block = tiff(&[(0x013b, 2, b"Anna\0\0"), corrupt], None);
        let block = block.strip_suffix(&[1]).unwrap_or(&block);
        let (copy, losses) = filter_jpeg(&jpeg(&exif(block)), NoLocation);
        assert!(has(&copy, "Anna") && losses == [Loss::Caption]);
    }
}

#[test]
fn longest_texts_fit_in_their_segments() {
    let keywords = (0..5000).flat_map(|index| dataset(25, format!("{index}").as_bytes()));
    for (block, losses) in [
        (exif(&tiff(&[(0x010e, 2, &[b'a'; 59_900])], None)), vec![]),
        (exif(&tiff(&[(0x010e, 2, &[b'&'; 11_900])], None)), vec![]),
        (exif(&tiff(&[(0x010e, 2, &[b'&'; 20_000])], None)), vec![Loss::Caption]),
        (exif(&tiff(&[(0x010e, 2, &[0xe9; 40_000])], None)), vec![Loss::Caption]),
        (photoshop(0x0404, &Vec::from_iter(keywords)), vec![Loss::Caption]),
    ] {
        assert_eq!(filter_jpeg(&jpeg(&block), NoLocation).1, losses);
    }
}

#[test]
fn exif_that_would_exhaust_the_memory_is_not_parsed() {
    // Each pointer leads to an IFD of its own, and all of those overlap.
    let offsets = Vec::from_iter((0..2000_u32).map(|index| (30_000 + 2 * index).to_be_bytes()));
    let pointers = |kind, skipped| {
        let mut tags = Vec::from_iter(offsets.iter().map(|it| (0x8769, kind, &it[skipped..])));
        tags.push((0x013b, 2, b"Ann\0"));
        let mut block = tiff(&tags, None);
        block.resize(60_000, 9);
        block
    };
    let nulls = tiff(&[(0x010e, 2, &[0; 100_000]), (0x013b, 2, b"Ann\0")], None);
    for block in [pointers(4, 0), pointers(3, 2), nulls] {
        let mut fields = Fields::default();
        super::exif::read(&block, &mut fields);
        assert!(!fields.has_free_text() && fields.losses == [Loss::Caption]);
    }
}

#[test]
fn credit_in_unusual_places_is_kept() {
    for place in [
        xmp("t:Artist='Anna'", ""),
        xmp(
            "",
            "</r:Description><r:Description xmlns:c='http://purl.org/dc/elements/1.1/' c:creator='Anna'>",
        ),
        [xmp("", ""), xmp("d:creator='Anna\0'", "")].concat(),
        exif(&tiff(&[(0x02bc, 1, packet("d:creator='Anna'", "").as_bytes())], None)),
        exif(&tiff(&[(0x83bb, 7, &dataset(80, b"Anna"))], None)),
        [photoshop(0x040c, b"odd"), photoshop(0x0404, &dataset(80, b"Anna"))].concat(),
    ] {
        assert_eq!(copied(&place, Creator), "Anna");
        let converted = ImageMetadata::from_jpeg(&jpeg(&place), false);
        assert!(has(&contents(&converted.filtered(MarkedCopy, NoLocation).0), "Anna"));
    }
}

#[test]
fn resolution_of_the_wrong_type_is_removed() {
    let file = jpeg(&exif(&tiff(&[(0x011a, 2, b"not a number\0"), (0x013b, 2, b"Anna\0")], None)));
    let (copy, _) = filter_jpeg(&file, NoLocation);
    assert!(has(&copy, "Anna") && !has(&copy, "not a number"));
}

#[test]
fn gps_position_is_kept_only_on_request() {
    let gps = |latitude: &[u8]| exif(&tiff(&[], Some((0x8825, &[(2, 5, latitude)]))));
    let keyword = photoshop(0x0404, &dataset(25, b"geo:lat=48,1N"));
    for place in [gps(b"48,1N123"), xmp("e:GPSLatitude='48,1N'", ""), keyword] {
        for (policy, losses) in [(NoLocation, vec![Loss::Gps]), (Keep, vec![]), (Drop, vec![])] {
            let (copy, reported) = filter_jpeg(&jpeg(&place), policy);
            assert_eq!((has(&copy, "48,1N"), reported), (policy == Keep, losses));
            assert_eq!(has_position(&copy), policy == Keep);
        }
    }
    let caption = jpeg(&xmp("d:description='at geo:48.1,2.3'", ""));
    assert_eq!(filter_jpeg(&caption, NoLocation), (plain(), vec![Loss::Gps, Loss::Caption]));
    assert_eq!(filter_jpeg(&jpeg(&gps(&[0, 0, 0, 0, 0, 0, 0, 1])), NoLocation), (plain(), vec![]));
}

#[test]
fn places_are_not_kept_by_default() {
    let nested = "<i:LocationShown r:parseType='Resource'><e:GPSLatitude>48,1N</e:GPSLatitude>\
                  <i:City>Paris</i:City></i:LocationShown>";
    let places = [xmp("p:City='Paris'", nested), photoshop(0x0404, &dataset(90, b"Paris"))];
    assert_eq!(filter_jpeg(&jpeg(&places.concat()), NoLocation), (plain(), vec![]));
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
fn profile_ends_at_its_declared_size_and_a_corrupt_one_is_reported() {
    let ordinary = profile(b"small");
    let padded = jpeg(&icc(&[ordinary.clone(), plain()].concat()));
    assert_eq!(filter_jpeg(&padded, NoLocation), (jpeg(&icc(&ordinary)), vec![]));
    for corrupt in [&plain(), &ordinary[..150]] {
        let file = jpeg(&icc(corrupt));
        assert_eq!(filter_jpeg(&file, NoLocation), (plain(), vec![Loss::ColourProfile]));
        let (converted, losses) =
            ImageMetadata::from_jpeg(&file, false).filtered(MarkedCopy, NoLocation);
        assert!(!converted.has_profile() && losses == [Loss::ColourProfile]);
    }
}

#[test]
fn attachments_are_removed_and_reported() {
    let gain_map = jpeg(&xmp("xmlns:hdrgm='http://ns.adobe.com/hdr-gain-map/1.0/'", ""));
    let depth_map = "xmlns:GDepth='http://ns.google.com/photos/1.0/depthmap/' GDepth:Data='AA'";
    for (file, loss) in [
        (mpf(&[], 0, &gain_map), Loss::GainMap),
        (mpf(&[], 0x20002, &plain()), Loss::Views),
        ([&plain(), VIDEO].concat(), Loss::Video),
        (jpeg(&segment(0xeb, &[C2PA, &plain()])), Loss::C2pa),
        (jpeg(&xmp(depth_map, "")), Loss::DepthMap),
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
    let (chunks, losses) =
        ImageMetadata::from_jpeg(&photo(), false).filtered(MarkedCopy, NoLocation);
    assert_eq!(losses, []);
    let mut webp = Vec::new();
    WebPEncoder::new_lossless(&mut webp)
        .encode(&pixels(), 24, 16, ExtendedColorType::Rgb8)
        .unwrap();
    let (jpeg, webp) = (chunks.add_to_jpeg(&plain()), chunks.add_to_webp(&webp));
    for file in [&contents(&chunks), &jpeg, &webp] {
        for text in ["Anna; Editor", "R&amp;D", "<photoshop:Credit>Agénce<", "2024:01:31 12:30"] {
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
fn png_text_is_read_and_written_as_xmp() {
    let raw =
        |kind, block: &[u8]| format!("Raw profile type {kind}\0\n{kind}\n1\n{}\n", hex(block, ""));
    let raw_exif = raw("exif", &[b"Exif\0\0", &camera()[..]].concat());
    let raw_iptc = raw("iptc", &dataset(110, b"Agency"));
    let file = png(&[
        (b"tEXt", b"Author\0J\xf6rg"),
        (b"tEXt", b"Thumb\0private"),
        (b"iTXt", "Title\0\0\0de\0Titel\0Größe".as_bytes()),
        (b"tEXt", raw_exif.as_bytes()),
        (b"tEXt", raw_iptc.as_bytes()),
    ]);
    let source = ImageMetadata::from_png(&file);
    let (kept, losses) = source.filtered(MarkedCopy, NoLocation);
    assert_eq!(losses, []);
    assert!(!contains_any(&contents(&kept), &[b"private", b"JFIF", b"ffd8"]));
    let chunks = kept.chunks();
    let copy = png(&Vec::from_iter(chunks.iter().map(|it| (&it.kind, &it.content[..]))));
    let expected = ["Jörg", "Anna; Editor", "Agency", "Größe", "", "", PHOTO_TEXTS[6]];
    assert_eq!(texts(&chunks::read_fields(&copy)), expected);
    assert_eq!(texts(&fields(&kept.add_to_jpeg(&plain()))), expected);
    assert!(source.filtered(MarkedCopy, Drop).0.chunks().is_empty());
}

#[test]
fn png_chunk_with_a_wrong_checksum_is_reported() {
    for (kind, loss) in [(b"tEXt", Loss::Caption), (b"iCCP", Loss::ColourProfile)] {
        let mut file = png(&[(kind, b"Author\0Ada")]);
        *file.last_mut().unwrap() ^= 1;
        let (kept, losses) = ImageMetadata::from_png(&file).for_stego(Keep);
        assert_eq!((contents(&kept), losses), (vec![], vec![loss]));
    }
}

#[test]
fn zlib_bombs_are_not_inflated() {
    let mut encoder =
        flate2::write::ZlibEncoder::new(b"Title\0\0".to_vec(), flate2::Compression::fast());
    encoder.write_all(&vec![b' '; 17 << 20]).unwrap();
    let bomb = encoder.finish().unwrap();
    let file = png(&[(b"iCCP", &bomb), (b"zTXt", &bomb), (b"zTXt", &bomb)]);
    let (kept, losses) = ImageMetadata::from_png(&file).filtered(MarkedCopy, NoLocation);
    assert_eq!((contents(&kept), losses), (vec![], vec![Loss::Caption, Loss::ColourProfile]));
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
        let mut fields = Fields::default();
        super::xmp::read(packet.as_bytes(), &mut fields);
        (fields.has_free_text(), fields.losses)
    };
    for (declarations, element) in cases {
        assert_eq!(read(costly_packet(declarations, element, 1)), (true, vec![]));
        for bytes in [300_000, 2_000_000] {
            let packet = costly_packet(declarations, element, bytes / element.len());
            assert_eq!(read(packet), (false, vec![Loss::Caption]), "{bytes}: {element:.20}");
        }
    }
    let ancestors = costly_packet("", "<r:li>xmp.did:0123456789abcdef</r:li>", 20_000);
    assert_eq!(read(ancestors), (true, vec![]));
    let deep =
        format!("<d:rights>{}{}</d:rights>", "<r:li>".repeat(40_000), "</r:li>".repeat(40_000));
    assert_eq!(read(costly_packet("", &deep, 1)), (true, vec![]));
    assert_eq!(read(costly_packet("", "<e/>", 200_000)), (false, vec![Loss::Caption]));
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
        [(200_000, vec![]), (2_000_000, vec![Loss::Caption, Loss::ColourProfile])]
    {
        let text = packet("d:title='Harbour'", &" ".repeat(padding));
        let file = png(&[
            (b"iCCP", &deflated(b"_\0\0", &profile(&vec![0; padding]))),
            (b"zTXt", &deflated(b"XML:com.adobe.xmp\0\0", text.as_bytes())),
        ]);
        assert_eq!(ImageMetadata::from_png(&file).filtered(MarkedCopy, NoLocation).1, losses);
        assert!((2 * 200_000..16 << 20).contains(&reading_bytes(&file, None)));
    }
    assert_eq!(reading_bytes(&plain(), None), 0);
}

#[test]
fn floods_of_deflate_blocks_are_not_inflated() {
    // Four empty blocks with fixed codes, and a final stored block with one letter.
    let (empty, last) = (b"\x02\x08\x20\x80\0", b"\x01\x01\0\xfe\xffA");
    for (count, losses) in [(10, vec![]), (300_000, vec![Loss::Caption])] {
        let title = [&b"Title\0\0\x78\x01"[..], &empty.repeat(count), &last[..]].concat();
        let chunks = ImageMetadata::from_png(&png(&[(b"zTXt", &title)]));
        assert_eq!(chunks.filtered(MarkedCopy, NoLocation).1, losses);
    }
}

#[test]
fn display_p3_in_a_cicp_chunk_can_be_converted_once() {
    let chunks = |codes: [u8; 4]| ImageMetadata::from_png(&png(&[(b"cICP", &codes)]));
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
        let chunks = ImageMetadata::from_png(&png(&[(kind, content)]));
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
            has_position(&input);
            if at % 4 == 0 {
                ImageMetadata::from_jpeg(&input, false)
                    .filtered(MarkedCopy, NoLocation)
                    .0
                    .add_to_jpeg(&input);
            }
        }
    }
}

#[test]
fn corrupt_metadata_never_fails_the_image() {
    let extended = [&[b'A'; 32][..], &[0, 0, 0, 4, 0, 0, 0, 0], b"<x/>"].concat();
    let blocks: [(u8, &[u8], Vec<u8>); 5] = [
        (0xe1, b"Exif\0\0", tiff(&[(0x013b, 2, b"Anna\0")], Some((0x8825, &[(2, 5, &[1; 8])])))),
        (0xe1, b"http://ns.adobe.com/xap/1.0/\0", b"<x a='b'/>".to_vec()),
        (0xe1, b"http://ns.adobe.com/xmp/extension/\0", extended),
        (0xe2, b"ICC_PROFILE\0", [&[1, 1], &profile(b"")[..20]].concat()),
        (0xed, b"Photoshop 3.0\0", photoshop(0x0404, &dataset(80, b"Anna"))[18..].to_vec()),
    ];
    let image = plain();
    for (kind, identifier, block) in blocks {
        for at in 0..block.len() {
            let mutated = [&block[..at], &[0xff], &block[at + 1..]].concat();
            for corrupt in [&block[..at], &mutated] {
                let file =
                    [&image[..2], &segment(kind, &[identifier, corrupt]), &image[2..]].concat();
                ImageFile::open(&file).unwrap().decode().unwrap();
                ImageFile::open(&filter_jpeg(&file, Keep).0).unwrap();
            }
        }
    }
}

#[test]
fn stego_jpeg_has_jfif_and_no_exif_but_an_orientation() {
    let stego = |header: &[u8]| {
        let file = plain();
        super::filter_jpeg(&[&file[..2], header, &file[20..]].concat(), StegoImage, Drop).0
    };
    let jfif = |density: &[u8]| segment(0xe0, &[b"JFIF\0\x01\x01", density, &[0, 0]]);
    let expected = |header: &[Vec<u8>]| [&plain()[..2], &header.concat(), &plain()[20..]].concat();
    let square = jfif(&[0, 0, 1, 0, 1]);
    assert_eq!(stego(&[]), expected(std::slice::from_ref(&square)));
    let turned = exif(&tiff(&[(0x0112, 3, &[0, 6])], None));
    assert_eq!(stego(&exif(&camera())), expected(&[square, turned]));
    let dense = [0, 0, 1, 44, 0, 0, 0, 1];
    let printed = exif(&tiff(&[(0x011a, 5, &dense), (0x011b, 5, &dense)], None));
    assert_eq!(stego(&printed), expected(&[jfif(&[1, 1, 44, 1, 44])]));

    let mut adobe_rgb = Fields::default();
    adobe_rgb.colour_space = ColourSpace::AdobeRgb;
    let result = stego(&exif(&exif::write(&adobe_rgb, exif::Target::Png).unwrap()));
    assert!(!has(&result, "Exif"));
    assert!(ImageFile::open(&result).unwrap().metadata().take_rgb_space().is_some());
}
