//! Tests that records and marked copies reveal no more than SECURITY.md says.

use std::io::Cursor;

use bytes::Bytes;
use image::{DynamicImage, ImageFormat};
use stegcluster_api::record::{MarkOptions, Record};
use stegcluster_cluster::ledger::Command;
use stegcluster_fixtures::images::noise;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::CoverFile;
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_stego::{Codec, EmbedParams, Passphrase};
use stegcluster_types::{CopyFormat, Digest, Method, OutputFormat};

use crate::service::testing::TestService;
use crate::service::{
    EmbedRequest, EmbedResult, MarkRequest, ResponseForm, Result, Service, ServiceError,
};

const SECRET: &[u8] = b"4711";

fn encode(image: impl Into<DynamicImage>, format: ImageFormat) -> Bytes {
    let mut file = Cursor::new(Vec::new());
    image.into().write_to(&mut file, format).unwrap();
    file.into_inner().into()
}

fn cover(format: ImageFormat) -> Bytes {
    encode(image::RgbImage::from_raw(128, 128, noise(1, 128 * 128 * 3)).unwrap(), format)
}

fn request(method: Method) -> EmbedRequest {
    let format = if method == Method::Jpeg { ImageFormat::Jpeg } else { ImageFormat::Png };
    EmbedRequest {
        id: Some("key-1".parse().unwrap()),
        secret: Bytes::from_static(SECRET),
        name: None,
        cover: Some(cover(format)),
        passphrase: None,
        method: Some(method),
        format: OutputFormat::Auto,
        bits: None,
        needs_record: false,
        metadata: MetadataPolicy::Drop,
        robust: false,
        wants_changes: false,
        response_form: ResponseForm::Raw,
        by: None,
        test_run: None,
    }
}

async fn embed(service: &Service, request: EmbedRequest) -> Result<EmbedResult> {
    service.embed(request).await
}

/// Returns the image that anybody can compute.
fn public_image(request: &EmbedRequest) -> Bytes {
    let params = EmbedParams {
        cover: CoverFile::new(request.cover.as_ref().unwrap()),
        secret: &request.secret,
        name: None,
        passphrase: request.passphrase.as_ref(),
        method: request.method,
        format: request.format,
        bits: request.bits,
        seed: b"key-1",
        metadata: request.metadata,
        is_common: false,
    };
    Codec::new(CoverCache::new(0)).embed(&params).unwrap().file
}

#[tokio::test]
async fn right_guess_does_not_reproduce_a_record_with_any_method() {
    let codec = Codec::new(CoverCache::new(0));
    for method in [Method::Lsb, Method::Adaptive, Method::Jpeg] {
        for text in [None, Some("open")] {
            let passphrase = || text.map(|text| Passphrase::new(text.into()).unwrap());
            let request = || EmbedRequest { passphrase: passphrase(), ..request(method) };
            let embedded = embed(&TestService::new().service, request()).await.unwrap();
            let record = embedded.receipt.unwrap().record;
            assert_ne!(record.stego_sha256, Digest::sha256(&public_image(&request())), "{method}");
            assert_eq!((record.secret_bytes, record.stego_bytes), (1024, 0));
            let extracted = codec.extract(&embedded.outcome.stego.file, passphrase().as_ref());
            assert_eq!(extracted.unwrap().bytes, SECRET);
        }
    }
}

#[tokio::test]
async fn image_depends_on_key_token_and_test_run_even_in_a_full_cover() {
    let capacity = stegcluster_stego::capacity(&cover(ImageFormat::Png), None, None, false);
    let full = capacity.unwrap().cover.capacity_bytes as usize;
    for bytes in [4, full - 16, full - 15, full] {
        let secret = Bytes::from(noise(2, bytes));
        let request = || EmbedRequest { secret: secret.clone(), ..request(Method::Lsb) };
        let ours = TestService::new().service;
        let other = TestService::new().service;
        other.rotate_key(None).await.unwrap();
        let mut images = vec![public_image(&request())];
        for (service, request) in [
            (&ours, request()),
            (&ours, EmbedRequest { by: "eve".parse().ok(), ..request() }),
            (&ours, EmbedRequest { test_run: "run".parse().ok(), ..request() }),
            (&other, request()),
        ] {
            let image = embed(service, request).await.unwrap().outcome.stego.file;
            assert!(!images.contains(&image), "{bytes} bytes, image {}", images.len());
            assert!(Codec::new(CoverCache::new(0)).extract(&image, None).unwrap().bytes == secret);
            images.push(image);
        }
    }
}

#[tokio::test]
async fn retry_gives_the_same_image_after_key_rotations() {
    let service = TestService::new().service;
    let numbered = |number: usize| EmbedRequest {
        id: format!("key-{number}").parse().ok(),
        ..request(Method::Lsb)
    };
    let mut images = Vec::new();
    for number in 0..3 {
        images.push(embed(&service, numbered(number)).await.unwrap().outcome.stego.file);
        service.rotate_key(None).await.unwrap();
    }
    for (number, image) in images.iter().enumerate() {
        let again = embed(&service, numbered(number)).await.unwrap();
        assert!(again.receipt.unwrap().replayed && again.outcome.stego.file == image, "{number}");
        let other = EmbedRequest { secret: Bytes::from_static(b"4712"), ..numbered(number) };
        let rejected = embed(&service, other).await;
        assert!(matches!(rejected, Err(ServiceError::IdempotencyConflict { .. })));
    }
}

#[tokio::test]
async fn retry_gives_the_same_image_while_the_secret_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    let new_file = dir.path().join("secret.new");
    let [behind, ahead] = [TestService::new(), TestService::new()];
    std::fs::write(&new_file, "n".repeat(64)).unwrap();
    for node in [&behind, &ahead] {
        node.service.deps().secret.reload(&file).unwrap();
    }
    std::fs::rename(&new_file, &file).unwrap();
    assert!(ahead.service.deps().secret.reload(&file).unwrap());
    let first = embed(&ahead.service, request(Method::Lsb)).await.unwrap();
    behind
        .service
        .propose(vec![Command::Put { record: first.receipt.unwrap().record }])
        .await
        .unwrap();
    let again = embed(&behind.service, request(Method::Lsb)).await.unwrap();
    assert!(
        again.receipt.unwrap().replayed && again.outcome.stego.file == first.outcome.stego.file
    );
}

#[tokio::test]
async fn retry_of_a_record_with_a_public_seed_is_a_conflict() {
    let fixture = TestService::new();
    let request = request(Method::Lsb);
    let image = public_image(&request);
    let old = Record {
        method: Method::Lsb,
        stego_bytes: image.len() as u64,
        cover_sha256: Digest::sha256(request.cover.as_ref().unwrap()),
        stego_sha256: Digest::sha256(&image),
        ..Record::blank("key-1".parse().unwrap(), "n2".parse().unwrap(), 1)
    };
    fixture.ledger.insert(old.clone()).await;
    let rejected = embed(&fixture.service, request).await;
    assert!(matches!(rejected, Err(ServiceError::IdempotencyConflict { .. })));
    assert_eq!(fixture.ledger.records(), [old]);
}

#[tokio::test]
async fn extracted_name_has_no_invisible_characters() {
    let service = TestService::new().service;
    let request = EmbedRequest { name: Some("a\u{202e}fdp.exe".into()), ..request(Method::Lsb) };
    let image = embed(&service, request).await.unwrap().outcome.stego.file;
    assert_eq!(service.extract(image, None).await.unwrap().name.unwrap(), "afdp.exe");
}

fn photo() -> DynamicImage {
    image::load_from_memory(stegcluster_stego::default_cover()).unwrap()
}

async fn mark(image: Bytes, options: MarkOptions) -> (Bytes, Vec<String>) {
    let service = TestService::new().service;
    let request = MarkRequest {
        id: None,
        image,
        recipient: "anna".parse().unwrap(),
        title: None,
        options,
        response_form: ResponseForm::Raw,
        by: None,
        wants_existing: false,
        listed: None,
    };
    let marked = service.mark(request).await.unwrap();
    (marked.file, marked.warnings.into_iter().map(|warning| warning.message).collect())
}

#[tokio::test]
async fn copy_has_no_image_under_transparent_pixels() {
    let photo = photo();
    let png = MarkOptions::default();
    let webp = MarkOptions { format: CopyFormat::WebP, ..png };
    for (alpha, is_deep, options) in
        [(0, false, png), (15 * 257, false, png), (257, false, webp), (200, true, png)]
    {
        let mut cut_out = photo.to_rgba16();
        cut_out
            .enumerate_pixels_mut()
            .filter(|(x, ..)| *x >= 384)
            .for_each(|(.., it)| it[3] = alpha);
        let cut_out = DynamicImage::from(cut_out);
        let cut_out = if is_deep { cut_out } else { cut_out.to_rgba8().into() };
        let (copy, _) = mark(encode(cut_out, ImageFormat::Png), options).await;
        let hidden = image::load_from_memory(&copy).unwrap().crop_imm(416, 0, 96, 512).to_rgba16();
        let greens = || hidden.pixels().map(|pixel| pixel[1]);
        let spread = greens().max().unwrap() - greens().min().unwrap();
        let spread_max = if options == webp { 8 * 257 } else { 0 };
        assert!(spread <= spread_max, "alpha {alpha}, {options:?}: {spread}");
    }
}

#[tokio::test]
async fn copy_loses_keywords_with_a_position_and_keeps_the_others() {
    let segment = |kind: u8, content: &[u8]| {
        [&[0xff, kind], &(content.len() as u16 + 2).to_be_bytes()[..], content].concat()
    };
    let xmp = b"http://ns.adobe.com/xap/1.0/\0\
        <rdf:RDF xmlns:rdf='http://www.w3.org/1999/02/22-rdf-syntax-ns#'>\
        <rdf:Description xmlns:dc='http://purl.org/dc/elements/1.1/'><dc:subject><rdf:Bag>\
        <rdf:li>geo:lat=52.5163</rdf:li><rdf:li>geo:latin</rdf:li></rdf:Bag></dc:subject>\
        </rdf:Description></rdf:RDF>";
    let iptc = b"Photoshop 3.0\x008BIM\x04\x04\0\0\0\0\0\x1e\
        \x1c\x02\x19\0\x0fGEO:LON=13.3777\x1c\x02\x19\0\x05tower";
    let jpeg = encode(photo(), ImageFormat::Jpeg);
    let comment = segment(0xfe, b"at geo:52.5163,13.3777");
    // A copy takes its keywords from only one block, so each needs an image of its own.
    for (block, position, keyword) in
        [(segment(0xe1, xmp), "52.5163", "geo:latin"), (segment(0xed, iptc), "13.3777", "tower")]
    {
        let image = Bytes::from([&jpeg[..2], &block, &comment, &jpeg[2..]].concat());
        for keep_metadata in [None, Some(true)] {
            let options = MarkOptions { keep_metadata, ..MarkOptions::default() };
            let (copy, warnings) = mark(image.clone(), options).await;
            let copy = String::from_utf8_lossy(&copy);
            let is_kept = keep_metadata == Some(true);
            assert_eq!(copy.contains(position), is_kept);
            assert!(copy.contains(keyword));
            assert_eq!(warnings.iter().any(|text| text.contains("GPS position")), !is_kept);
        }
    }
}
