//! Lists and searches records, newest first.

use std::cmp::Reverse;
use std::sync::Arc;

use stegcluster_api::codec::{Consistency, RecordView, RecordsResponse};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::{RECORDS_PAGE_MAX, SEARCH_RECORDS_MAX};
use stegcluster_api::record::{
    NameSearch, Occurrence, Recipient, Record, Title, Watermark, folded,
};
use stegcluster_cluster::ledger::namesakes::Namesakes;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_types::Digest;

use super::{Result, Service, ServiceError};

/// A request for one page of records.
#[derive(Debug, Clone, Default)]
pub struct ListRequest {
    pub filter: RecordFilter,
    /// Matches words of the title and the recipient, a prefix of the id or a digest, or the exact
    /// node or method. An exact id or image digest returns only that record.
    pub text: Option<String>,
    /// Matches a part of the recipient, in any spelling.
    pub name: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<RecordId>,
    /// The page size, from 1 to [`RECORDS_PAGE_MAX`].
    pub limit: usize,
    pub consistency: Consistency,
}

/// The records of a page, and the cursor for the next page.
type CursorPage = (Vec<Record>, Option<RecordId>);

impl Service {
    /// Returns a page of records, newest first. A text search scans at most [`SEARCH_RECORDS_MAX`]
    /// records, so even its empty page may have a `next` cursor.
    ///
    /// # Errors
    /// [`ServiceError::RecordNotFound`] if `after` is unknown, or the read barrier or the store
    /// failed.
    pub async fn records(&self, request: ListRequest) -> Result<RecordsResponse> {
        let ListRequest { filter, text, name, after, limit, consistency } = request;
        let ledger = self.ledger_view(consistency).await?;
        let namesakes = Arc::clone(&self.inner.namesakes);
        let read = move || {
            let selection = Selection::new(&ledger, &namesakes, filter)?;
            let load = |id| ledger.get(&id)?.ok_or(ServiceError::RecordNotFound { id });
            let after = after.map(load).transpose()?;
            let (records, next) = match (text.as_deref(), name.as_deref()) {
                (None, None) => selection.list(after.as_ref(), limit)?,
                (text, name) => search(&selection, text, name, after, limit)?,
            };
            let records = records.into_iter().map(RecordView::from).collect();
            Ok(RecordsResponse { records, next, total: ledger.head()?.records, consistency })
        };
        self.blocking(read).await
    }
}

/// The records that a filter selects.
struct Selection<'a> {
    ledger: &'a Ledger,
    filter: RecordFilter,
    /// The filter for each recipient that its name stands for.
    filters_by_recipient: Vec<RecordFilter>,
}

impl<'a> Selection<'a> {
    fn new(ledger: &'a Ledger, namesakes: &Namesakes, filter: RecordFilter) -> Result<Self> {
        let only = |recipient| RecordFilter { recipient: Some(recipient), ..filter.clone() };
        let filters_by_recipient = match &filter.recipient {
            Some(name) => namesakes.find(ledger, name)?.into_iter().map(only).collect(),
            None => vec![filter.clone()],
        };
        Ok(Self { ledger, filter, filters_by_recipient })
    }

    fn list(&self, after: Option<&Record>, limit: usize) -> Result<CursorPage> {
        let mut records = Vec::new();
        for filter in &self.filters_by_recipient {
            // Read one extra record to detect whether there is a next page.
            records.extend(self.ledger.list(filter, after, limit + 1)?);
            records.sort_by_cached_key(|record| Reverse((record.time_ms, record.id.clone())));
            records.truncate(limit + 1);
        }
        let has_more = records.len() > limit;
        records.truncate(limit);
        let next = if has_more { records.last().map(|record| record.id.clone()) } else { None };
        Ok((records, next))
    }
}

fn search(
    selection: &Selection,
    text: Option<&str>,
    name: Option<&str>,
    mut after: Option<Record>,
    limit: usize,
) -> Result<CursorPage> {
    let Selection { ledger, filter, .. } = selection;
    let name = name.map(TextQuery::new);
    let has_name = |record: &Record| name.as_ref().is_none_or(|it| it.matches_recipient(record));
    let exact = match text.map(|text| (text.parse::<RecordId>(), text.parse::<Digest>())) {
        Some((_, Ok(digest))) => ledger.by_stego_digest(&digest)?,
        Some((Ok(id), _)) => ledger.get(&id)?,
        _ => None,
    };
    if let Some(record) = exact.filter(|record| filter.matches(record) && has_name(record)) {
        return Ok((if after.is_none() { vec![record] } else { Vec::new() }, None));
    }
    let query = text.map(TextQuery::new);
    let has_text = |record: &Record| query.as_ref().is_none_or(|it| it.matches(record));
    let mut found = Vec::new();
    for _ in 0..SEARCH_RECORDS_MAX / RECORDS_PAGE_MAX {
        let (mut page, next) = selection.list(after.as_ref(), RECORDS_PAGE_MAX)?;
        for record in page.iter().filter(|record| has_name(record) && has_text(record)) {
            found.push(record.clone());
            if found.len() == limit {
                return Ok((found, Some(record.id.clone())));
            }
        }
        if next.is_none() {
            return Ok((found, None));
        }
        after = page.pop();
    }
    Ok((found, after.map(|record| record.id)))
}

/// The text of a search, prepared for many records.
struct TextQuery<'a> {
    text: &'a str,
    /// For the fields that ignore case.
    folded: String,
    /// Finds a recipient with other accents, punctuation or word order.
    name: Option<NameSearch>,
    /// Each word, folded and as a name. All must be in the recipient or in the title.
    words: Vec<(String, Option<NameSearch>)>,
}

impl<'a> TextQuery<'a> {
    fn new(text: &'a str) -> Self {
        let search = |text: &str| text.parse().ok().as_ref().map(NameSearch::new);
        let words = text.split_whitespace().map(|word| (folded(word), search(word))).collect();
        Self { text, folded: folded(text), name: search(text), words }
    }

    fn is_in(&self, name: &str) -> bool {
        folded(name).contains(&self.folded)
    }

    fn matches_recipient(&self, record: &Record) -> bool {
        let recipient = record.mark.as_ref().and_then(|mark| mark.recipient.as_ref());
        let has_name = |name: &str| {
            self.name.as_ref().is_some_and(|search| search.find_in(name) != Occurrence::Absent)
        };
        recipient.is_some_and(|name| self.is_in(name.as_str()) || has_name(name.as_str()))
    }

    fn matches(&self, record: &Record) -> bool {
        record.id.as_str().starts_with(self.text)
            || record.id.has_short_id(self.text)
            || record.node.as_str() == self.text
            || record.method.to_string() == self.folded
            || record.stego_sha256.to_string().starts_with(&self.folded)
            || record.cover_sha256.to_string().starts_with(&self.folded)
            || self.matches_recipient(record)
            || record.mark.as_ref().is_some_and(|mark| self.has_all_words(mark))
    }

    fn has_all_words(&self, mark: &Watermark) -> bool {
        let recipient = mark.recipient.as_ref().map_or("", Recipient::as_str);
        let text = format!("{recipient} {}", mark.title.as_ref().map_or("", Title::as_str));
        let folded_text = folded(&text);
        self.words.iter().all(|(word, search)| {
            // The search for a name takes longer, and finds other accents.
            let has_accents = !(word.is_ascii() && text.is_ascii());
            folded_text.contains(word)
                || has_accents
                    && search.as_ref().is_some_and(|it| it.find_in(&text) != Occurrence::Absent)
        })
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::ident::NodeName;
    use stegcluster_fixtures::records::{mark_record, record};

    use super::*;
    use crate::service::testing::TestService;

    /// Returns the ids that a search finds, and whether there is more to search.
    async fn search(
        fixture: &TestService,
        query: &str,
        after: Option<&str>,
        limit: usize,
    ) -> (String, bool) {
        let after = after.map(|after| after.parse().unwrap());
        let request = ListRequest { text: Some(query.into()), after, limit, ..Default::default() };
        let page = fixture.service.records(request).await.unwrap();
        let ids: Vec<&str> = page.records.iter().map(|view| view.record.id.as_str()).collect();
        (ids.join(" "), page.next.is_some())
    }

    #[tokio::test]
    async fn records_are_found_by_id_digest_node_and_method() {
        let fixture = TestService::new();
        for (id, content, node) in [("a1", "x", "n1"), ("a2", "y", "n2"), ("b1", "z", "n1")] {
            let node: NodeName = node.parse().unwrap();
            let record = Record { node, ..record(id, content) };
            fixture.ledger.insert(record).await;
        }
        let digest = record("a2", "y").stego_sha256.to_string();
        for (query, expected) in [
            ("a1", "a1"),
            ("a", "a2 a1"),
            ("n1", "b1 a1"),
            (&digest, "a2"),
            (&digest[..12], "a2"),
            (&digest[..12].to_uppercase(), "a2"),
            ("nothing", ""),
        ] {
            assert_eq!(
                search(&fixture, query, None, 10).await,
                (expected.into(), false),
                "{query}"
            );
        }
        assert_eq!(search(&fixture, "n1", None, 1).await, ("b1".into(), true));
        assert_eq!(search(&fixture, "n1", Some("b1"), 10).await, ("a1".into(), false));
        let method = record("a1", "x").method.to_string();
        assert_eq!(search(&fixture, &method, None, 10).await.0, "b1 a2 a1");
    }

    #[tokio::test]
    async fn name_lists_all_namesakes_page_by_page() {
        let fixture = TestService::new();
        let list = async |name: &str, after: Option<RecordId>| {
            let filter = RecordFilter { recipient: name.parse().ok(), ..Default::default() };
            let request = ListRequest { filter, after, limit: 2, ..Default::default() };
            let page = fixture.service.records(request).await.unwrap();
            let ids: Vec<&str> = page.records.iter().map(|view| view.record.id.as_str()).collect();
            (ids.join(" "), page.next)
        };
        for (id, name) in [("r1", "Tom <a@x.org>"), ("r2", "Tom"), ("r3", "Tim <a@x.org>")] {
            fixture.ledger.insert(mark_record(id, name)).await;
        }
        assert_eq!(list("tom", None).await, ("r2 r1".into(), None));
        for (id, name) in [("r4", "TOM <b@x.org>"), ("r5", "Tom <A@x.org>")] {
            fixture.ledger.insert(mark_record(id, name)).await;
        }
        let (first, next) = list("tom", None).await;
        assert_eq!([first, list("tom", next).await.0], ["r5 r4", "r2 r1"]);
        assert_eq!(list("Tom <a@x.org>", None).await, ("r5 r1".into(), None));
        assert_eq!(list("Tom <>", None).await, ("r2".into(), None));
    }

    #[tokio::test]
    async fn name_is_searched_only_in_the_recipients() {
        let fixture = TestService::new();
        for (id, name) in [("a1", "José Álvarez"), ("a2", "Ida"), ("b1", "José Álvarez <j@x.org>")]
        {
            let mut record = mark_record(id, name);
            record.mark.as_mut().unwrap().title = "Jose Alvarez.jpg".parse().ok();
            fixture.ledger.insert(record).await;
        }
        for (text, expected) in [(None, "b1 a1"), (Some("b"), "b1"), (Some("a2"), "")] {
            let name = Some("Jose Alvarez".to_owned());
            let text = text.map(str::to_owned);
            let request = ListRequest { name, text, limit: 10, ..Default::default() };
            let page = fixture.service.records(request).await.unwrap();
            let ids: Vec<&str> = page.records.iter().map(|view| view.record.id.as_str()).collect();
            assert_eq!(ids.join(" "), expected);
        }
    }

    #[tokio::test]
    async fn any_part_of_a_name_is_found_in_any_spelling() {
        let fixture = TestService::new();
        fixture.ledger.insert(mark_record("r1", "Tom Weiß-Müller")).await;
        fixture.ledger.insert(mark_record("r2", "Ida Lund")).await;
        for query in ["tom", "müller", "MU\u{308}LL", "WEISS", "om  wei", "muller", "müller tom"]
        {
            assert_eq!(search(&fixture, query, None, 10).await.0, "r1", "{query}");
        }
    }
}
