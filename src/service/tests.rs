//! Tests of the use cases with a ledger in memory.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::testing::{Bench, MemoryLedger};
use super::{EmbedRequest, Kind, Permit, Service, ServiceError};
use crate::api::codec::{Consistency, Match, WantedFormat};
use crate::consensus::submit::SubmitError;
use crate::imaging::ImageError;
use crate::imaging::metadata::Metadata;
use crate::imaging::testing::noise;
use crate::record::{Digest, Durability, Method};
use crate::stego::{Passphrase, StegoError};

async fn admitted(service: &Service) -> Permit {
    service.admit(Kind::Codec, 0).await.unwrap()
}

fn request(id: Option<&str>, secret: &'static [u8]) -> EmbedRequest {
    EmbedRequest {
        id: id.map(|id| id.parse().unwrap()),
        secret: Bytes::from_static(secret),
        cover: None,
        passphrase: None,
        method: Some(Method::Lsb),
        format: WantedFormat::Auto,
        bits: Some(1),
        least: Durability::Local,
        metadata: Metadata::Drop,
        report: false,
        as_json: false,
        by: None,
        name: None,
    }
}

#[tokio::test]
async fn an_embed_is_in_the_ledger_and_comes_back_out_of_the_picture() {
    let bench = Bench::new();
    let service = &bench.service;
    let mut with_passphrase = request(None, b"attack at dawn");
    with_passphrase.passphrase = Some(Passphrase::new("open".into()).unwrap());
    let embedded = service.embed(with_passphrase, admitted(service).await).await.unwrap();
    assert_eq!(embedded.record.durability, Durability::Quorum);
    let png = embedded.file.clone();
    assert_eq!(embedded.record.stego_sha256, Digest::of(&png));
    assert_eq!(bench.ledger.records(), std::slice::from_ref(&embedded.record));

    let passphrase = Passphrase::new("open".into()).unwrap();
    let permit = admitted(service).await;
    let found = service.extract(png.clone(), Some(passphrase), permit).await.unwrap();
    assert_eq!(found.secret, "attack at dawn");
    let wrong = service.extract(png.clone(), None, admitted(service).await).await;
    assert!(matches!(wrong, Err(ServiceError::Stego(StegoError::NoPayload))));

    let permit = admitted(service).await;
    let traced = service.trace(png, Consistency::Linearizable, permit).await.unwrap();
    assert_eq!((traced.matched, traced.records), (Match::Exact, vec![embedded.record.into()]));
}

#[tokio::test]
async fn a_report_comes_where_it_was_asked_for() {
    let bench = Bench::new();
    let service = &bench.service;
    let embed = async |report| {
        let request = EmbedRequest { report, ..request(None, b"attack at dawn") };
        service.embed(request, admitted(service).await).await
    };
    assert_eq!(embed(false).await.unwrap().quality, None);
    let embedded = embed(true).await.unwrap();
    let quality = embedded.quality.unwrap();
    // 16 bytes of header and 14 of secret are 240 bits. About half of the samples already have the
    // right bit.
    assert!((60..180).contains(&quality.changed_samples), "{quality:?}");
    assert!(quality.psnr_db.unwrap() > 80.0, "{quality:?}");
    let pixels = embedded.cover_info.width * embedded.cover_info.height;
    assert_eq!(quality.bits_per_pixel, 14.0 * 8.0 / f64::from(pixels));
}

#[tokio::test]
async fn the_same_id_gives_one_record_and_the_same_picture() {
    let bench = Bench::new();
    let service = &bench.service;
    let embed =
        async |secret| service.embed(request(Some("key-1"), secret), admitted(service).await).await;
    let first = embed(b"secret").await.unwrap();
    let again = embed(b"secret").await.unwrap();
    assert_eq!((first.replayed, again.replayed), (false, true));
    assert_eq!((&first.file, &first.record), (&again.file, &again.record));
    // The second embed found the cover and its compressed rows in the cache.
    let lookups = &service.parts().metrics.cover_lookups_total;
    let counted = ["miss", "hit"].map(|outcome| lookups.with_label_values(&[outcome]).get());
    assert_eq!(counted, [2, 2]);
    assert!(service.parts().metrics.covers_bytes.get() > 0);
    let other = embed(b"another secret").await;
    assert!(matches!(other, Err(ServiceError::IdempotencyConflict { .. })));
    let commit = service.commit(Some("key-1".parse().unwrap()), Durability::Local, None).await;
    assert!(matches!(commit, Err(ServiceError::IdempotencyConflict { .. })));
    assert_eq!(bench.ledger.records().len(), 1);
}

#[tokio::test]
async fn empty_picture_matches_no_record() {
    let bench = Bench::new();
    let service = &bench.service;
    service.commit(None, Durability::Local, None).await.unwrap();
    let permit = admitted(service).await;
    let traced = service.trace(Bytes::new(), Consistency::Linearizable, permit).await;
    assert!(matches!(traced, Err(ServiceError::Image(ImageError::NotAPicture { .. }))));
}

#[tokio::test]
async fn disconnected_client_leaves_a_complete_record() {
    let mut ledger = MemoryLedger::default();
    ledger.held = Some(Semaphore::new(0));
    let bench = Bench::over(ledger);
    let service = &bench.service;
    let mut commit =
        Box::pin(service.commit(Some("key-1".parse().unwrap()), Durability::Local, None));
    assert!(futures_util::poll!(&mut commit).is_pending());
    drop(commit);
    bench.ledger.held.as_ref().unwrap().add_permits(1);
    // Waits for every task of the service.
    bench.rt.stop().await;
    assert_eq!(bench.ledger.records().len(), 1);
}

#[tokio::test]
async fn without_a_quorum_only_stale_reads_are_answered() {
    let bench = Bench::new();
    let service = &bench.service;
    let id = "key-1".parse().unwrap();
    let entered = service.commit(Some(id), Durability::Local, None).await.unwrap().record;
    bench.ledger.without_quorum.store(true, Ordering::SeqCst);
    let refused = service.record(entered.id.clone(), Consistency::Linearizable).await;
    assert!(matches!(refused, Err(ServiceError::Submit(SubmitError::NoQuorum { .. }))));
    let stale = service.record(entered.id.clone(), Consistency::Stale).await.unwrap();
    assert_eq!(stale, entered);
    let refused = service.embed(request(None, b"x"), admitted(service).await).await;
    assert!(matches!(refused, Err(ServiceError::Submit(SubmitError::NoQuorum { .. }))));
}

#[tokio::test]
async fn pages_end_exactly_at_the_last_record() {
    let bench = Bench::new();
    let service = &bench.service;
    for number in 0..4 {
        let id = format!("r{number}").parse().unwrap();
        service.commit(Some(id), Durability::Local, None).await.unwrap();
    }
    let mut after = None;
    let mut sizes = Vec::new();
    loop {
        let page = service.records(after, 2, Consistency::Linearizable).await.unwrap();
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
async fn dataset_pictures_are_kept_and_numbers_checked() {
    let bench = Bench::new();
    let first = bench.service.dataset("7").await.unwrap();
    let again = bench.service.dataset("7").await.unwrap();
    assert_eq!(first.as_ptr(), again.as_ptr(), "made once");
    for bad in ["50", "-1", "x", "300"] {
        let refused = bench.service.dataset(bad).await;
        assert!(matches!(refused, Err(ServiceError::NoSuchPicture { .. })), "{bad}");
    }
}

#[tokio::test]
async fn a_secret_too_large_for_the_clients_cover_is_refused_and_the_nodes_own_grows() {
    let bench = Bench::new();
    let service = &bench.service;
    let available = service.own_capacity(None, None, false).await.unwrap().cover.capacity_bytes;
    // Random bytes, because compression cannot make them smaller.
    let secret = noise(1, available as usize * 3 + 1);
    let mut large = request(None, b"");
    (large.secret, large.bits, large.method) = (secret.clone().into(), None, None);
    large.cover = Some(service.parts().default_cover.clone());
    let refused = service.embed(large, admitted(service).await).await;
    let Err(ServiceError::Stego(StegoError::CoverTooSmall {
        needed_bytes, available_bytes, ..
    })) = refused
    else {
        panic!("{refused:?}");
    };
    assert_eq!((needed_bytes, available_bytes), (available * 3 + 1, available));
    assert!(bench.ledger.records().is_empty());

    let mut large = request(None, b"");
    (large.secret, large.bits, large.method) = (secret.clone().into(), None, None);
    let embedded = service.embed(large, admitted(service).await).await.unwrap();
    let (picture, permit) = (embedded.file, admitted(service).await);
    let changes = service.compare(None, picture.clone(), permit).await.unwrap().0;
    assert!(changes.is_some(), "the enlarged cover is found again");
    let found = service.extract(picture, None, admitted(service).await).await.unwrap();
    assert!(found.secret == secret);
}

#[tokio::test]
async fn digest_cache_compares_every_byte_and_is_bounded() {
    let bench = Bench::new();
    for length in (5000..5030).chain([2 << 20]) {
        for changed in [0, 0, 2500, length - 1] {
            let mut file = vec![0; length];
            file[changed] = 1;
            assert_eq!(Digest::of(&file), bench.service.digest_of(&file.clone().into()).await);
        }
        let digests = &bench.service.inner.digests;
        assert_eq!(digests.contains_key(&length), length < 1 << 20);
        assert!(digests.len() <= super::DIGESTS_MAX);
    }
}
