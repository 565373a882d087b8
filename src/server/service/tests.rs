//! Tests of the use cases with a ledger in memory.

mod jobs;
mod privacy;

use std::sync::atomic::Ordering;

use bytes::Bytes;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::Durability;
use stegcluster_api::trace::MatchKind;
use stegcluster_cluster::submit::SubmitError;
use stegcluster_fixtures::images::{PHOTO, noise};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_stego::{EmbedWarning, Passphrase, Risk, StegoError};
use stegcluster_types::{Digest, Method, OutputFormat};
use tokio::sync::Semaphore;

use super::Clearance;
use super::testing::{MemoryLedger, TestService};
use super::{EmbedRequest, ResponseForm, ServiceError};
use crate::scheduler::Requester;

fn request(id: Option<&str>, secret: &'static [u8]) -> EmbedRequest {
    EmbedRequest {
        id: id.map(|id| id.parse().unwrap()),
        secret: Bytes::from_static(secret),
        cover: None,
        passphrase: None,
        method: Some(Method::Lsb),
        format: OutputFormat::Auto,
        bits: Some(1),
        needs_record: false,
        metadata: MetadataPolicy::Drop,
        robust: false,
        wants_changes: false,
        response_form: ResponseForm::Raw,
        by: None,
        test_run: None,
        name: None,
    }
}

fn blind(image: Bytes) -> super::TraceRequest {
    super::TraceRequest {
        image,
        originals: Vec::new(),
        is_blind: true,
        consistency: Consistency::Linearizable,
    }
}

#[tokio::test]
async fn embed_is_recorded_and_can_be_extracted() {
    let fixture = TestService::new();
    let service = &fixture.service;
    let mut with_passphrase = request(None, b"attack at dawn");
    with_passphrase.passphrase = Some(Passphrase::new("open".into()).unwrap());
    let embedded = service.embed(with_passphrase).await.unwrap();
    let record = embedded.receipt.unwrap().record;
    assert_eq!(record.durability, Durability::Quorum);
    let png = embedded.outcome.stego.file.clone();
    assert_eq!(record.stego_sha256, Digest::sha256(&png));
    assert_eq!(fixture.ledger.records(), std::slice::from_ref(&record));

    let passphrase = Passphrase::new("open".into()).unwrap();
    let extracted = service.extract(png.clone(), Some(passphrase)).await.unwrap();
    assert_eq!(extracted.secret, "attack at dawn");
    let wrong = service.extract(png.clone(), None).await;
    assert!(matches!(wrong, Err(ServiceError::Stego(StegoError::NoPayload))));

    let traced = service.trace(blind(png)).await.unwrap();
    assert_eq!((traced.matched, traced.records), (MatchKind::Exact, vec![record.into()]));
}

#[tokio::test]
async fn reused_or_public_cover_gets_a_warning_but_a_retry_does_not() {
    let fixture = TestService::new();
    let service = &fixture.service.for_request(Requester::Own, Clearance::Reader);
    let warnings = async |id, cover: &Bytes| {
        let passphrase = Passphrase::new("five random words are better".into()).ok();
        let cover = Some(cover.clone());
        let request = EmbedRequest { cover, passphrase, method: None, ..request(Some(id), b"x") };
        service.embed(request).await.unwrap().outcome.stego.warnings
    };
    // A trailing byte makes it another file than the default cover.
    let own = Bytes::from([PHOTO, &[0]].concat());
    assert_eq!(warnings("first", &own).await, []);
    assert_eq!(warnings("first", &own).await, []);
    assert_eq!(warnings("second", &own).await, [EmbedWarning::Risk(Risk::ReusedCover)]);

    let public = service.dataset("0").await.unwrap();
    assert!(warnings("third", &public).await.contains(&EmbedWarning::Risk(Risk::PUBLIC_COVER)));
    let uploaded = service.capacity(public, None, None, true).await;
    for response in [uploaded, service.default_capacity(None, None, true).await] {
        let row = &response.unwrap().methods[0];
        assert_eq!(row.no_safe_size, Some(Risk::PUBLIC_COVER.to_string()));
    }
}

#[tokio::test]
async fn robust_embed_is_recorded_as_jpeg_and_a_retry_returns_the_same_image() {
    let fixture = TestService::new();
    let service = &fixture.service.for_request(Requester::Own, Clearance::Reader);
    let passphrase = || Passphrase::new("five random words are better".into()).ok();
    let embed = async |secret| {
        let request = request(Some("one"), secret);
        let request =
            EmbedRequest { robust: true, method: None, passphrase: passphrase(), ..request };
        service.embed(request).await
    };
    let first = embed(b"attack at dawn").await.unwrap();
    assert_eq!(first.receipt.as_ref().unwrap().record.method, Method::Jpeg);
    assert_eq!(
        embed(b"attack at dawn").await.unwrap().outcome.stego.file,
        first.outcome.stego.file
    );
    assert!(matches!(
        embed(b"attack at dusk").await,
        Err(ServiceError::IdempotencyConflict { .. })
    ));
    let reply = async |passphrase| {
        let cover = Some(first.outcome.stego.file.clone());
        service.embed(EmbedRequest { cover, method: None, passphrase, ..request(None, b"x") }).await
    };
    assert!(matches!(
        reply(passphrase()).await,
        Err(ServiceError::Stego(StegoError::CoverHasRobustSecret))
    ));
    // Another passphrase does not open the secret, but the ledger knows the file.
    let other = Passphrase::new("ladder violet oyster mango".into()).ok();
    let warnings = reply(other).await.unwrap().outcome.stego.warnings;
    assert!(warnings.contains(&EmbedWarning::Risk(Risk::OverwrittenSecret)), "{warnings:?}");
    let extracted = service.extract(first.outcome.stego.file, passphrase()).await;
    assert_eq!(extracted.unwrap().secret, "attack at dawn");
}

#[tokio::test]
async fn the_same_id_gives_one_record_and_the_same_image() {
    let fixture = TestService::new();
    let service = &fixture.service;
    let embed = async |secret| service.embed(request(Some("key-1"), secret)).await;
    let first = embed(b"secret").await.unwrap();
    let again = embed(b"secret").await.unwrap();
    let [first_receipt, again_receipt] = [&first, &again].map(|it| it.receipt.as_ref().unwrap());
    assert_eq!((first_receipt.replayed, again_receipt.replayed), (false, true));
    assert_eq!(
        (&first.outcome.stego.file, &first_receipt.record),
        (&again.outcome.stego.file, &again_receipt.record)
    );
    // The second embed found the cover and its compressed rows in the cache.
    let lookups = &service.deps().metrics.cover_lookups_total;
    let counted = ["miss", "hit"].map(|outcome| lookups.with_label_values(&[outcome]).get());
    assert_eq!(counted, [2, 2]);
    assert!(service.deps().metrics.covers_bytes.get() > 0);
    let other = embed(b"another secret").await;
    assert!(matches!(other, Err(ServiceError::IdempotencyConflict { .. })));
    let commit = service.commit(Some("key-1".parse().unwrap()), None, None).await;
    assert!(matches!(commit, Err(ServiceError::IdempotencyConflict { .. })));
    assert_eq!(fixture.ledger.records().len(), 1);
}

#[tokio::test]
async fn secret_that_inflates_far_is_extracted_with_more_memory() {
    let service = &TestService::new().service;
    let secret = Bytes::from(vec![7; 5 << 20]);
    let embed =
        EmbedRequest { secret: secret.clone(), cover: Some(PHOTO.into()), ..request(None, b"") };
    let image = service.embed(embed).await.unwrap().outcome.stego.file;
    assert!(service.extract(image, None).await.unwrap().secret == secret);
}

#[tokio::test]
async fn empty_image_matches_no_record() {
    let fixture = TestService::new();
    let service = &fixture.service;
    service.commit(None, None, None).await.unwrap();
    let traced = service.trace(blind(Bytes::new())).await;
    assert!(matches!(traced, Err(ServiceError::Image(ImageError::NotAnImage { .. }))));
}

#[tokio::test]
async fn disconnected_client_leaves_a_complete_record() {
    let mut ledger = MemoryLedger::default();
    ledger.permits = Some(Semaphore::new(0));
    let fixture = TestService::with_ledger(ledger);
    let service = &fixture.service;
    let mut commit = Box::pin(service.commit(Some("key-1".parse().unwrap()), None, None));
    assert!(futures_util::poll!(&mut commit).is_pending());
    drop(commit);
    fixture.ledger.permits.as_ref().unwrap().add_permits(1);
    // Waits for every task of the service.
    fixture.rt.stop().await;
    assert_eq!(fixture.ledger.records().len(), 1);
}

#[tokio::test]
async fn without_a_quorum_only_stale_reads_succeed() {
    let fixture = TestService::new();
    let service = &fixture.service;
    let id = "key-1".parse().unwrap();
    let committed = service.commit(Some(id), None, None).await.unwrap().record;
    fixture.ledger.without_quorum.store(true, Ordering::SeqCst);
    let rejected = service.record(committed.id.clone(), Consistency::Linearizable).await;
    assert!(matches!(rejected, Err(ServiceError::Submit(SubmitError::NoQuorum { .. }))));
    let stale = service.record(committed.id.clone(), Consistency::Stale).await.unwrap();
    assert_eq!(stale, committed);
    let rejected = service.embed(request(None, b"x")).await;
    assert!(matches!(rejected, Err(ServiceError::Submit(SubmitError::NoQuorum { .. }))));
}

#[tokio::test]
async fn pages_end_exactly_at_the_last_record() {
    let fixture = TestService::new();
    let service = &fixture.service;
    for number in 0..4 {
        let id = format!("r{number}").parse().unwrap();
        service.commit(Some(id), None, None).await.unwrap();
    }
    let mut after = None;
    let mut sizes = Vec::new();
    loop {
        let request = super::ListRequest { after, limit: 2, ..Default::default() };
        let page = service.records(request).await.unwrap();
        assert_eq!(page.total, 4);
        sizes.push(page.records.len());
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(sizes, [2, 2]);
}

#[tokio::test]
async fn dataset_caches_images_and_validates_the_index() {
    let fixture = TestService::new();
    let first = fixture.service.dataset("7").await.unwrap();
    let again = fixture.service.dataset("7").await.unwrap();
    assert_eq!(first.as_ptr(), again.as_ptr(), "made once");
    for bad in ["50", "-1", "x", "300"] {
        let rejected = fixture.service.dataset(bad).await;
        assert!(matches!(rejected, Err(ServiceError::NoSuchImage { .. })), "{bad}");
    }
}

#[tokio::test]
async fn large_secret_enlarges_only_the_default_cover() {
    let fixture = TestService::new();
    let service = &fixture.service;
    let available = service.default_capacity(None, None, false).await.unwrap().cover.capacity_bytes;
    // Random bytes, because compression cannot make them smaller.
    let secret = noise(1, available as usize * 3 + 1);
    let mut large = request(None, b"");
    (large.secret, large.bits, large.method) = (secret.clone().into(), None, None);
    large.cover = Some(service.deps().default_cover.clone());
    let rejected = service.embed(large).await;
    let Err(ServiceError::Stego(StegoError::CoverTooSmall {
        needed_bytes, available_bytes, ..
    })) = rejected
    else {
        panic!("{rejected:?}");
    };
    assert_eq!((needed_bytes, available_bytes), (available * 3 + 1, available));
    assert!(fixture.ledger.records().is_empty());

    let mut large = request(None, b"");
    (large.secret, large.bits, large.method) = (secret.clone().into(), None, None);
    let embedded = service.embed(large).await.unwrap();
    let image = embedded.outcome.stego.file;
    let changes = service.compare(None, image.clone()).await.unwrap().0;
    assert!(changes.is_some(), "the enlarged cover is found again");
    let extracted = service.extract(image, None).await.unwrap();
    assert!(extracted.secret == secret);
}

#[tokio::test]
async fn digest_cache_compares_every_byte_and_is_bounded() {
    let fixture = TestService::new();
    for length in (5000..5030).chain([2 << 20]) {
        for changed in [0, 0, 2500, length - 1] {
            let mut file = vec![0; length];
            file[changed] = 1;
            assert_eq!(Digest::sha256(&file), fixture.service.digest(&file.clone().into()).await);
        }
        let digests = &fixture.service.inner.digests;
        assert_eq!(digests.contains_key(&length), length < 1 << 20);
        assert!(digests.len() <= super::DIGESTS_MAX);
    }
}
