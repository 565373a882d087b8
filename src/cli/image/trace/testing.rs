//! Builds trace responses for tests.

use stegcluster_api::record::{ChainHead, Record};
use stegcluster_api::trace::{
    CopyScore, DetectionMode, Lead, LeadKind, MatchKind, TraceGeometry, TraceResponse, TracedImage,
};
use stegcluster_fixtures::records::mark_record;
use stegcluster_types::Digest;

/// The geometry of an unchanged image.
pub const UNCHANGED: TraceGeometry = TraceGeometry {
    part: 1.0,
    scale: 1.001,
    degrees: 0.1,
    mirrored: false,
    aspect: 1.0,
    corners: Some([[0.0, 0.0], [8.0, 0.0], [8.0, 8.0], [0.0, 8.0]]),
};

/// Returns the record of a copy of the file with the content `original`. Its id is `recipient`.
pub fn copy(recipient: &str, original: &str) -> Record {
    let cover_sha256 = Digest::sha256(original.as_bytes());
    Record { cover_sha256, ..mark_record(recipient, recipient) }
}

/// Returns a response that names these copies of each image. Without images, nothing matches.
pub fn naming(images: &[&[&Record]]) -> TraceResponse {
    let score = |record: &&Record| CopyScore {
        record: record.id.clone(),
        recipient: record.mark.as_ref().unwrap().recipient.clone(),
        fingerprint: 20.0,
        pattern: 30.0,
        named: true,
        chance: Some(1e-12),
        chance_if_forged: Some(1e-12),
    };
    let image = |copies: &&[&Record]| TracedImage {
        original_sha256: copies[0].cover_sha256,
        title: copies[0].mark.as_ref().unwrap().title.clone(),
        width: 8,
        height: 8,
        detection: DetectionMode::Blind,
        view: UNCHANGED,
        outline: [[1.0, 1.0], [9.0, 1.0], [9.0, 9.0], [1.0, 9.0]],
        similarity: 0.98,
        copies: copies.len() as u64,
        threshold: 6.5,
        confirmation_threshold: 3.7,
        scores: copies.iter().map(score).collect(),
    };
    TraceResponse {
        sha256: Digest::sha256(b"leak"),
        matched: if images.is_empty() { MatchKind::None } else { MatchKind::Mark },
        records: images.concat().into_iter().map(|record| record.clone().into()).collect(),
        chance: images.first().map(|_| 1e-12),
        leads: Vec::new(),
        images: images.iter().map(image).collect(),
        file_record: None,
        size: Some([10, 10]),
        head: ChainHead::default(),
        ledger_empty: false,
        warnings: Vec::new(),
    }
}

/// Returns a response with one lead, whose message is `MESSAGE`.
pub fn lead(kind: LeadKind, record: &Record) -> TraceResponse {
    let matched = match kind {
        LeadKind::Unconfirmed | LeadKind::Unrecorded => MatchKind::Lead,
        LeadKind::Forgery => MatchKind::Forgery,
        LeadKind::Similar | LeadKind::Original => MatchKind::Similar,
    };
    let mark = record.mark.as_ref().map(|mark| mark.id);
    let lead = Lead { kind, mark, record: Some(record.clone().into()), message: "MESSAGE".into() };
    TraceResponse { matched, leads: vec![lead], ..naming(&[]) }
}
