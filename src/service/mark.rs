//! Marks a picture invisibly for one recipient, and enters a record of it in the ledger before the
//! client gets the copy.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::{Permit, Service, ServiceError, cost};
use crate::api::cluster::{Condition, MarkKeysRequest};
use crate::api::codec::Consistency;
use crate::auth::MarkKey;
use crate::clock;
use crate::consensus::ledger::apply::MARK_KEYS_MAX;
use crate::consensus::submit::{SubmitError, Submitted};
use crate::ident::{RecordId, TokenName};
use crate::limits::SUBMIT_MAX;
use crate::pool::Memory;
use crate::record::{Digest, Durability, Mark, MarkId, Method, Recipient, Record};
use crate::watermark::{Key, MarkCover, MarkError, Marker, Reader};

/// A request to mark a picture.
pub struct MarkRequest {
    /// The client's own id, if it sent one. Repeating a request with the same id and input gives
    /// the same picture and only one record.
    pub id: Option<RecordId>,
    pub picture: Bytes,
    pub recipient: Recipient,
    /// The weakest durability that the client accepts.
    pub least: Durability,
    /// The picture will be sent as text in JSON.
    pub as_json: bool,
    /// The name of the client's token, if the node requires tokens.
    pub by: Option<TokenName>,
}

/// An acknowledged copy.
#[derive(Debug)]
pub struct Marked {
    pub record: Record,
    /// A JPEG if the client sent one, else a PNG.
    pub file: Bytes,
    /// Sentences about what may weaken the mark.
    pub warnings: Vec<String>,
    /// True if the ledger already had the record.
    pub replayed: bool,
    /// Whether a quorum or only this node acknowledged the record.
    pub durability: Durability,
    /// The memory reserved for the answer.
    pub memory: Memory,
}

/// State that marking and tracing keep between requests.
#[derive(Default)]
pub(super) struct Marks {
    tools: Mutex<Vec<(MarkKey, Arc<Tools>)>>,
}

/// The tools for one key. Marker and reader are made when first needed, which takes some
/// milliseconds.
#[derive(Default)]
pub(super) struct Tools {
    marker: OnceLock<Marker>,
    reader: OnceLock<Reader>,
}

impl Marks {
    pub fn tools(&self, key: &MarkKey) -> Arc<Tools> {
        let mut tools = self.tools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, found)) = tools.iter().find(|(known, _)| known == key) {
            return Arc::clone(found);
        }
        let new = Arc::new(Tools::default());
        tools.push((key.clone(), Arc::clone(&new)));
        new
    }
}

impl Tools {
    fn marker(&self, key: &MarkKey) -> &Marker {
        self.marker.get_or_init(|| Marker::new(&Key::new(*key.as_bytes())))
    }

    pub fn reader(&self, key: &MarkKey) -> &Reader {
        self.reader.get_or_init(|| Reader::new(&Key::new(*key.as_bytes())))
    }
}

/// The input for one copy, apart from the key.
#[derive(Clone)]
struct CopyInput {
    picture: Bytes,
    sha256: Digest,
    mark_id: MarkId,
    recipient: Recipient,
    as_json: bool,
}

/// The result of the work on the codec thread.
struct Made {
    file: Bytes,
    sha256: Digest,
    mark: Mark,
    looks: Option<crate::record::Fingerprint>,
    is_small: bool,
    memory: Memory,
}

impl Service {
    /// Marks the picture and enters the record in the ledger. If the client hangs up before the
    /// record is submitted, the work ends and leaves nothing behind. After that, the record is
    /// entered anyway.
    ///
    /// # Errors
    /// After an error of the codec or the pool, nothing was entered. After an error of the ledger,
    /// the outcome is unknown, and a retry under the same id is safe.
    pub async fn mark(&self, request: MarkRequest, permit: Permit) -> Result<Marked, ServiceError> {
        let MarkRequest { id, picture, recipient, least, as_json, by } = request;
        let id = id.unwrap_or_else(|| clock::fresh_time_ordered_uuid().into());
        let (cover_bytes, cover_sha256) = (picture.len() as u64, self.digest_of(&picture).await);
        let known = self
            .read(Consistency::Stale, move |books| books.by_stego_digest(&cover_sha256))
            .await?;
        let mark_id = MarkId::of(&id, &cover_sha256, &recipient);
        let input = CopyInput { picture, sha256: cover_sha256, mark_id, recipient, as_json };
        let made = self.make_or_repeat_copy(&id, input, least, &permit).await?;
        // The body is not needed any more.
        drop(permit);
        let mut warnings = Vec::new();
        if made.is_small {
            warnings.push(format!(
                "{}x{} pixels hold a weak mark; from 512 pixels on the long side it survives more",
                made.mark.width, made.mark.height
            ));
        }
        if let Some(Mark { recipient, .. }) = known.and_then(|record| record.mark) {
            warnings.push(format!(
                "this picture is the copy for {recipient}, and may be traced to either record; mark \
                 the original instead"
            ));
        }
        let record = Record {
            id,
            time_ms: clock::unix_ms(),
            node: self.parts().node.clone(),
            method: Method::Mark,
            secret_bytes: 0,
            cover_bytes,
            stego_bytes: made.file.len() as u64,
            cover_sha256,
            stego_sha256: made.sha256,
            durability: Durability::Quorum,
            by,
            looks: made.looks,
            mark: Some(made.mark),
        };
        let Submitted { record, replayed, durability } = self.enter(record, least).await?;
        Ok(Marked { record, file: made.file, warnings, replayed, durability, memory: made.memory })
    }

    /// Makes the copy with the first key. A repeated request must give the same file, so it uses
    /// the key of the earlier copy, which may come from solo mode.
    async fn make_or_repeat_copy(
        &self,
        id: &RecordId,
        input: CopyInput,
        least: Durability,
        permit: &Permit,
    ) -> Result<Made, ServiceError> {
        let mut keys = self.mark_keys().await?.into_iter();
        let first = match keys.next() {
            Some(key) => key,
            None => self.create_mark_key(least).await?,
        };
        let id = id.clone();
        if keys.len() > 0
            && let Some(earlier) =
                self.read(Consistency::Stale, move |books| books.get(&id)).await?
            && earlier.mark.is_some_and(|mark| mark.id == input.mark_id)
        {
            for key in keys {
                let made = self.make_copy(input.clone(), key, permit).await?;
                if made.sha256 == earlier.stego_sha256 {
                    return Ok(made);
                }
            }
        }
        self.make_copy(input, first, permit).await
    }

    /// Creates the cluster's first key. In solo mode, creates a key in this node's journal instead.
    async fn create_mark_key(&self, least: Durability) -> Result<MarkKey, ServiceError> {
        let kept = self.keep_mark_key(MarkKey::fresh(), true).await;
        if let (Err(ServiceError::Submit(SubmitError::Solo)), Durability::Local) = (&kept, least)
            && let Some(journal) = self.parts().ledger.journal()
        {
            let created = tokio::time::timeout(SUBMIT_MAX, journal.create_mark_key()).await;
            let stuck = SubmitError::Unwell { condition: Condition::StuckDisk };
            return Ok(created.map_err(|_| stuck)?.map_err(SubmitError::from)?);
        }
        kept?;
        // If another node was faster, use its key.
        Ok(self.mark_keys().await?.into_iter().next().ok_or(SubmitError::NotReady)?)
    }

    /// Adds the keys of a backup's marks to the ledger, so that these marks can be read. Returns
    /// the number of keys in the request.
    ///
    /// # Errors
    /// A key cannot be opened or is invalid, or the ledger did not accept it.
    pub async fn restore_mark_keys(
        &self,
        request: &MarkKeysRequest,
    ) -> Result<usize, ServiceError> {
        let secret = self.parts().secret.secret();
        let open = |sealed: &String| {
            let opened = secret.and_then(|secret| MarkKey::open(sealed, secret));
            opened.ok_or(ServiceError::SealedElsewhere)
        };
        let mut keys = request.sealed.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        for key in &request.opened {
            keys.push(MarkKey::try_from(key.clone())?);
        }
        for key in &keys {
            let known = self.mark_keys().await?;
            if known.len() >= MARK_KEYS_MAX && !known.contains(key) {
                return Err(ServiceError::TooManyMarkKeys { max: MARK_KEYS_MAX });
            }
            self.keep_mark_key(key.clone(), false).await?;
        }
        Ok(keys.len())
    }

    /// Returns the keys of this node's ledger and journal. New marks use the first one.
    pub(super) async fn mark_keys(&self) -> Result<Vec<MarkKey>, ServiceError> {
        self.read(Consistency::Stale, |books| books.mark_keys()).await
    }

    /// Adds a key to the ledger, and waits until this node's copy has it. If `first` is true, adds
    /// the key only if the ledger has none yet.
    async fn keep_mark_key(&self, key: MarkKey, first: bool) -> Result<(), ServiceError> {
        let service = self.clone();
        self.detached("mark key", async move {
            service.parts().ledger.keep_mark_key(key, first).await?;
            Ok(service.parts().ledger.barrier().await?)
        })
        .await
    }

    /// Makes the copy, on a codec thread.
    async fn make_copy(
        &self,
        input: CopyInput,
        key: MarkKey,
        permit: &Permit,
    ) -> Result<Made, ServiceError> {
        let CopyInput { picture, sha256, mark_id, recipient, as_json } = input;
        let tools = self.inner.marks.tools(&key);
        let covers = self.parts().covers.clone();
        // The strength of a watermark depends on its key, so each key has its own entry.
        let cache_key = Digest::of_parts([&sha256.0, key.as_bytes()]);
        let appraisal = self.appraise(&picture).await?;
        let need = cost::of_mark(&appraisal, covers.peek::<MarkCover>(cache_key).is_some());
        let need = cost::with_answer(need, &appraisal, as_json);
        let job = move |mut memory: Memory| {
            let marker = tools.marker(&key);
            let cover = covers.get_or_load(cache_key, || MarkCover::open(&picture, marker))?;
            let file = cover.marked(marker, mark_id)?;
            drop(picture);
            memory.shrink(cost::answer_bytes(file.len() as u64, as_json));
            let (width, height) = (cover.width, cover.height);
            let sketch = STANDARD.encode(&cover.sketch);
            Ok::<_, MarkError>(Made {
                sha256: Digest::of(&file),
                file,
                mark: Mark { id: mark_id, recipient, width, height, sketch },
                looks: cover.looks,
                is_small: cover.is_small(),
                memory,
            })
        };
        let made = self.on_codec(need, permit.patience(), job).await;
        self.report_covers();
        Ok(made??)
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::super::Kind;
    use super::super::testing::Bench;
    use super::*;
    use crate::api::codec::Match;
    use crate::stego;

    async fn mark(
        bench: &Bench,
        id: &str,
        picture: &Bytes,
        recipient: &str,
    ) -> Result<Marked, ServiceError> {
        let request = MarkRequest {
            id: Some(id.parse().unwrap()),
            picture: picture.clone(),
            recipient: recipient.parse().unwrap(),
            least: Durability::Local,
            as_json: false,
            by: None,
        };
        let permit = bench.service.admit(Kind::Codec, 0).await.unwrap();
        bench.service.mark(request, permit).await
    }

    #[tokio::test]
    async fn each_recipient_gets_another_copy_and_repeating_gives_the_same() {
        let bench = Bench::new();
        let picture = Bytes::from_static(stego::default_cover());
        let press = mark(&bench, "a", &picture, "press").await.unwrap();
        let legal = mark(&bench, "b", &picture, "legal").await.unwrap();
        assert!(press.warnings.is_empty() && press.file != legal.file);
        let lookups = &bench.service.parts().metrics.cover_lookups_total;
        assert_eq!(lookups.with_label_values(&["hit"]).get(), 1, "the cover was cached");
        let again = mark(&bench, "a", &picture, "press").await.unwrap();
        assert!(again.replayed && again.file == press.file && again.record == press.record);
        let other = mark(&bench, "a", &picture, "legal").await;
        assert!(matches!(other, Err(ServiceError::IdempotencyConflict { .. })));
        assert_eq!(bench.ledger.records().len(), 2);

        let marked_twice = mark(&bench, "c", &press.file, "staff").await.unwrap();
        assert!(marked_twice.warnings[0].contains("the copy for press"));

        let trace = async |picture: &Bytes| {
            let permit = bench.service.admit(Kind::Codec, 0).await.unwrap();
            let consistency = Consistency::Linearizable;
            bench.service.trace(picture.clone(), consistency, permit).await.unwrap()
        };
        assert_eq!(trace(&legal.file).await.matched, Match::Exact);
        // Other bytes, but the same pixels.
        let mut changed = legal.file.to_vec();
        changed.extend_from_slice(b"something behind the end");
        let traced = trace(&changed.into()).await;
        assert_eq!((traced.matched, traced.records), (Match::Mark, vec![legal.record.into()]));
        assert_eq!(trace(&picture).await.matched, Match::LooksLike);
    }

    #[tokio::test]
    async fn keys_of_a_backup_are_taken_up_to_a_limit() {
        let bench = Bench::new();
        let restore = async |sealed: Vec<String>, opened: Vec<String>| {
            bench.service.restore_mark_keys(&MarkKeysRequest { sealed, opened }).await
        };
        let sealed = restore(vec!["no key".into()], Vec::new()).await;
        assert!(matches!(sealed, Err(ServiceError::SealedElsewhere)));
        assert!(matches!(
            restore(Vec::new(), vec!["no key".into()]).await,
            Err(ServiceError::MarkKey(_))
        ));
        for _ in 0..MARK_KEYS_MAX {
            let key = String::from(MarkKey::fresh());
            assert_eq!(restore(Vec::new(), vec![key.clone()]).await.unwrap(), 1);
            assert_eq!(restore(Vec::new(), vec![key]).await.unwrap(), 1, "repeated");
        }
        let more = restore(Vec::new(), vec![MarkKey::fresh().into()]).await;
        assert!(matches!(more, Err(ServiceError::TooManyMarkKeys { .. })));
    }
}
