//! Tests what a marked copy keeps beyond the allow-list.

use super::*;

/// Returns the metadata of the copies of a JPEG, as a JPEG and as a PNG.
fn copies(file: &[u8], output: OutputKind, policy: MetadataPolicy) -> [Vec<u8>; 2] {
    let metadata = ImageFile::open(file).unwrap().metadata().filtered(output, policy).0;
    [super::super::filter_jpeg(file, output, policy).0, contents(&metadata)]
}

#[test]
fn all_keeps_what_was_entered_and_no_preview() {
    let elements = format!(
        "<i:LocationShown><r:Bag><r:li r:parseType='Resource'><i:City>Oslo &amp; Co</i:City></r:li>\
         </r:Bag></i:LocationShown><other:Preview>{}</other:Preview>",
        base64()
    );
    let datasets = [dataset(90, b"Troms\xf8"), dataset(103, b"JOB-7"), dataset(202, &plain())];
    let segments = [
        exif(&camera()),
        xmp("p:Country='Norway' other:Note='Mine' t:Orientation='6'", &elements),
        photoshop(0x0404, &datasets.concat()),
    ];
    let file = jpeg(&segments.concat());
    let entered = ["Model 7", "Lens 50", "Norway", "Mine", "Oslo &amp; Co", "Tromsø", "JOB-7"];
    for copy in copies(&file, MarkedCopy, Keep) {
        assert!(entered.iter().all(|text| has(&copy, text)), "{}", copy.escape_ascii());
        assert!(!contains_any(&copy[2..], &[b"\xff\xd8\xff", b"QmFzZTY0", b"Orientation"]));
    }
    for (output, policy) in [(MarkedCopy, NoLocation), (MarkedCopy, Drop), (StegoImage, Keep)] {
        let copies = copies(&file, output, policy).concat();
        assert!(entered.iter().all(|text| !has(&copies, text)), "{output:?}, {policy:?}");
    }
    let metadata = ImageMetadata::from_jpeg(&file, false).filtered(MarkedCopy, Keep).0;
    let chunks = metadata.chunks();
    let chunks = Vec::from_iter(chunks.iter().map(|it| (&it.kind, &it.content[..])));
    let datasets = super::super::chunks::read_fields(&png(&chunks)).entered.iptc;
    assert!(datasets.iter().any(|(number, text)| (*number, &text[..]) == (103, "JOB-7")));
    let (copy, losses) = filter_jpeg(&file, Keep);
    assert_eq!((losses, fields(&copy).losses), (vec![], vec![]));
    assert_eq!(reference_decoder(&copy).orientation().unwrap(), Orientation::Rotate90);
}

#[test]
fn blank_property_hides_no_value_of_iptc() {
    let blank =
        xmp("p:Credit=' '", "<d:title><r:Alt><r:li xml:lang='x-default'/></r:Alt></d:title>");
    let iptc = photoshop(0x0404, &[dataset(5, b"Tulips"), dataset(110, b"Agency")].concat());
    let [_, png] = copies(&jpeg(&[blank, iptc].concat()), MarkedCopy, Keep);
    assert!(has(&png, "Tulips") && has(&png, "Agency"));
}

#[test]
fn all_reports_what_does_not_fit() {
    let text = "word ".repeat(7000);
    let nested = format!("{}text{}", "<other:a>".repeat(40), "</other:a>".repeat(40));
    let long = format!("<d:description>{text}</d:description>");
    let second = xmp("", &format!("<other:Note>{text}</other:Note>"));
    for segments in [xmp("p:City='Oslo'", &nested), [xmp("p:City='Oslo'", &long), second].concat()]
    {
        let (copy, losses) = filter_jpeg(&jpeg(&segments), Keep);
        assert!(has(&copy, "Oslo") && losses == [Loss::Caption], "{losses:?}");
        assert_eq!(filter_jpeg(&jpeg(&segments), NoLocation).1, []);
    }
}

#[test]
fn label_of_a_c2pa_manifest_goes_into_the_xmp_of_a_copy() {
    let address = |term: &str| format!("http://cv.iptc.org/newscodes/digitalsourcetype/{term}");
    let (generated, composite) =
        ("trainedAlgorithmicMedia", "compositeWithTrainedAlgorithmicMedia");
    for (terms, label) in [
        (&[generated][..], Some(generated)),
        (&[composite, generated], Some(composite)),
        (&["digitalCapture", generated], Some(composite)),
        (&["digitalCapture"], None),
    ] {
        let manifest: String = terms.iter().map(|term| address(term) + "\x7f").collect();
        let (start, end) = manifest.as_bytes().split_at(40);
        let file =
            jpeg(&[segment(0xeb, &[C2PA, start]), segment(0xeb, &[&C2PA[..16], end])].concat());
        for copy in copies(&file, MarkedCopy, NoLocation) {
            assert_eq!(has(&copy, "DigitalSourceType"), label.is_some());
            assert!(label.is_none_or(|term| has(&copy, &address(term))), "{terms:?}");
        }
        assert!(!has(&copies(&file, StegoImage, NoLocation).concat(), "digitalsourcetype"));
    }
}
