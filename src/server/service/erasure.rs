//! Erases a recipient's name from the ledger and from the disks.

use std::collections::BTreeMap;
use std::sync::Arc;

use itertools::Itertools as _;
use percent_encoding::percent_decode_str;
use stegcluster_api::erasure::ForgetResponse;
use stegcluster_api::ident::{NodeName, RecordId, TokenName};
use stegcluster_api::record::{Erasure, NameSearch, Occurrence, Person, Recipient, Record, Title};
use stegcluster_cluster::ledger::query::{CopyNames, Ledger};
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::SubmitError;
use stegcluster_delivery::file_name::decode_encoded_word;
use stegcluster_platform::clock;
use stegcluster_types::Method;

use super::admin::{AdminError, AdminOp};
use super::{Result, Service, ServiceError};

/// The longest list in [`ForgetResponse::ids_with_name`] and [`ForgetResponse::similar`].
const IDS_REPORTED_MAX: usize = 10;
/// The longest list in [`ForgetResponse::namesakes`].
const NAMESAKES_REPORTED_MAX: usize = 100;

/// The fields to erase, and the response that describes them.
struct ErasurePlan {
    all: Erasure,
    response: ForgetResponse,
}

impl Service {
    /// Erases the one recipient that `name` selects, and every title that contains the name or the
    /// mail address. Then waits until each member has scrubbed its files. Erases nothing if `name`
    /// selects several people. Runs to completion even if this future is dropped.
    ///
    /// # Errors
    /// There is no quorum, or another erasure is running on this node. Some records may have been
    /// erased, and a retry is safe.
    pub async fn forget(&self, name: Recipient, by: Option<TokenName>) -> Result<ForgetResponse> {
        self.require_lasting_ledger()?;
        let service = self.clone();
        self.detached("erasure", async move {
            let _running = service.inner.erasing.try_lock().map_err(|_| AdminError::Busy)?;
            let mut response = service.erase(name, &by).await?;
            if !response.namesakes.is_empty() {
                return Ok(response);
            }
            service.deps().ledger.barrier().await?;
            response.unconfirmed = service.unconfirmed(by).await?;
            response.complete = response.unconfirmed.is_empty()
                && response.ids_with_name.is_empty()
                && response.similar.is_empty();
            Ok(response)
        })
        .await
    }

    /// Returns the members that have not scrubbed their files, with their reasons.
    async fn unconfirmed(&self, by: Option<TokenName>) -> Result<BTreeMap<NodeName, String>> {
        match self.execute(AdminOp::ConfirmErasure, by).await {
            Err(ServiceError::Admin(AdminError::Unconfirmed(members))) => Ok(members),
            result => result.map(|_| BTreeMap::new()),
        }
    }

    /// Returns what [`Self::forget`] would erase now, and changes nothing.
    pub async fn preview_erasure(&self, name: Recipient) -> Result<ForgetResponse> {
        self.require_lasting_ledger()?;
        Ok(self.plan_erasure(name).await?.response)
    }

    /// Commits the erasure records.
    async fn erase(&self, name: Recipient, by: &Option<TokenName>) -> Result<ForgetResponse> {
        let ErasurePlan { all, response } = self.plan_erasure(name).await?;
        // The last erasure has a recipient. Until it is stored, a retry still finds the address.
        for erasure in batches(&all).rev() {
            let blank =
                Record::blank(clock::uuid_v7().into(), self.deps().node.clone(), clock::unix_ms());
            let record =
                Record { method: Method::Erasure, erasure: Some(erasure), by: by.clone(), ..blank };
            self.submit(record).await?;
        }
        Ok(response)
    }

    /// Finds what an erasure of `name` concerns.
    async fn plan_erasure(&self, name: Recipient) -> Result<ErasurePlan> {
        self.deps().ledger.barrier().await?;
        let ledger = self.deps().ledger.ledger().ok_or(SubmitError::NotReady)?;
        let namesakes = Arc::clone(&self.inner.namesakes);
        let (view, request) = (ledger.clone(), name.clone());
        let selected = self.blocking(move || namesakes.find(&view, &request)).await?;
        // An erasure cannot be undone, so an address alone only reports those who have it.
        let named = selected.into_iter().filter(|it| it.person().name == name.person().name);
        let mut people = named.unique_by(Recipient::person).collect_vec();
        if people.len() > 1 {
            let namesakes = people.iter().map(Recipient::selector).take(NAMESAKES_REPORTED_MAX);
            let response = ForgetResponse { namesakes: namesakes.collect(), ..Default::default() };
            return Ok(ErasurePlan { all: Erasure::default(), response });
        }
        let erased = people.pop();
        let scan = NameScan::new(erased.clone().unwrap_or(name), erased.is_some());
        let Matches { all, ids_with_name, similar_recipients, similar_titles } =
            self.blocking(move || scan.run(&ledger)).await?;
        let similar_recipients = similar_recipients.ids().collect_vec();
        let mut spellings =
            similar_recipients.clone().into_iter().chain(similar_titles.ids()).unique();
        let similar = spellings.by_ref().take(IDS_REPORTED_MAX).collect();
        let [recipients, titles] = [&all.recipients, &all.titles].map(|ids| ids.len() as u64);
        let response = ForgetResponse {
            erased,
            recipients,
            titles,
            ids_with_name,
            similar,
            similar_recipients: similar_recipients.into_iter().take(IDS_REPORTED_MAX).collect(),
            more_similar: spellings.next().is_some(),
            ..Default::default()
        };
        Ok(ErasurePlan { all, response })
    }
}

/// Splits `all` into erasures that each fit into one record.
fn batches(all: &Erasure) -> impl DoubleEndedIterator<Item = Erasure> {
    let [recipients, titles] =
        [&all.recipients, &all.titles].map(|ids| ids.chunks(Erasure::IDS_MAX));
    recipients.zip_longest(titles).map(|pair| {
        let (recipients, titles) = pair.or(&[], &[]);
        Erasure { recipients: recipients.to_vec(), titles: titles.to_vec() }
    })
}

/// Searches all records for a recipient. No index covers the words of titles.
struct NameScan {
    name: Recipient,
    person: Person,
    search: NameSearch,
    /// False if no record has this recipient.
    is_recorded: bool,
}

/// What a [`NameScan`] has found.
#[derive(Default)]
struct Matches {
    /// The fields to erase, which may be more than one record can list.
    all: Erasure,
    ids_with_name: Vec<RecordId>,
    similar_recipients: Spellings<Person>,
    similar_titles: Spellings<Title>,
}

/// The first record of each spelling. Keeps one more than are reported, which shows that there are
/// more.
struct Spellings<T>(Vec<(T, RecordId)>);

impl<T> Default for Spellings<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: PartialEq> Spellings<T> {
    fn add(&mut self, spelling: T, id: &RecordId) {
        if self.0.len() <= IDS_REPORTED_MAX && self.0.iter().all(|(known, _)| *known != spelling) {
            self.0.push((spelling, id.clone()));
        }
    }

    fn ids(self) -> impl Iterator<Item = RecordId> {
        self.0.into_iter().map(|(_, id)| id)
    }
}

impl NameScan {
    fn new(name: Recipient, is_recorded: bool) -> Self {
        Self { person: name.person(), search: NameSearch::new(&name), name, is_recorded }
    }

    fn run(&self, ledger: &Ledger) -> Result<Matches, StoreError> {
        let mut matches = Matches::default();
        ledger.scan_names(&mut |id, names| self.examine(id, &names, &mut matches))?;
        Ok(matches)
    }

    fn examine(&self, id: RecordId, mark: &CopyNames, matches: &mut Matches) {
        let owner = mark.recipient.as_ref().map(Recipient::person);
        let is_own = owner.as_ref() == Some(&self.person);
        if is_own {
            matches.all.recipients.push(mark.id);
        }
        let title = mark.title.as_ref();
        let in_title =
            title.map_or(Occurrence::Absent, |it| self.find_in_title(it.as_str(), owner.as_ref()));
        if in_title == Occurrence::Certain {
            matches.all.titles.push(mark.id);
        }
        if let Some(title) = title.filter(|_| in_title == Occurrence::Possible) {
            matches.similar_titles.add(title.clone(), &id);
        }
        if let Some(other) = mark.recipient.as_ref().filter(|it| !is_own && self.may_be_same(it)) {
            matches.similar_recipients.add(other.person(), &id);
        }
        // Include records that were erased before, so that a rerun reports them too.
        if (is_own || owner.is_none())
            && matches.ids_with_name.len() < IDS_REPORTED_MAX
            && self.name.occurs_in(id.as_str())
        {
            matches.ids_with_name.push(id);
        }
    }

    /// Searches the title of a copy for `owner`. It may be encoded as in a URL or a mail header. In
    /// the recipient's own copy, a possible occurrence or a part of the name is enough. In a
    /// namesake's copy, the name is the namesake's, so only the address counts.
    fn find_in_title(&self, title: &str, owner: Option<&Person>) -> Occurrence {
        let decoded = match decode_encoded_word(title) {
            Some(decoded) => decoded.into(),
            None => percent_decode_str(title).decode_utf8_lossy(),
        };
        let is_own = owner == Some(&self.person);
        if !is_own && owner.is_some_and(|owner| owner.name == self.person.name) {
            let has_address = self.search.finds_address_in(&decoded);
            return if has_address { Occurrence::Certain } else { Occurrence::Absent };
        }
        let mut found = self.search.find_in(title);
        if decoded != title {
            found = found.max(self.search.find_in(&decoded));
        }
        if is_own && (found != Occurrence::Absent || self.name.partly_occurs_in(&decoded)) {
            return Occurrence::Certain;
        }
        found
    }

    /// Returns true if `other` may be another spelling of the recipient. Two recorded addresses
    /// are two people. A text that no record has may be mistyped, or have words around the name.
    fn may_be_same(&self, other: &Recipient) -> bool {
        if !self.is_recorded {
            return self.search.resembles(other) || NameSearch::new(other).resembles(&self.name);
        }
        let addresses = self.person.address.as_ref().zip(other.person().address);
        let is_other_person = addresses.is_some_and(|(own, others)| *own != others);
        !is_other_person && self.search.resembles(other)
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::mark_record;

    use crate::service::testing::TestService;

    #[tokio::test]
    async fn erases_all_spellings_and_titles_of_one_name_only() {
        let fixture = TestService::new();
        for (number, name) in (0..240).zip(["anna", "Anna", "annabel"].iter().cycle()) {
            fixture.ledger.insert(mark_record(&format!("r{number}"), name)).await;
        }
        fixture.ledger.insert(mark_record("photo.anna", "bob")).await;
        fixture.ledger.insert(mark_record("order-anna", "anna")).await;
        for expected in [(161, 2), (0, 0)] {
            let preview = fixture.service.preview_erasure("ANNA".parse().unwrap()).await.unwrap();
            let found = fixture.service.erase("ANNA".parse().unwrap(), &None).await.unwrap();
            assert_eq!(preview, found);
            assert_eq!((found.recipients, found.titles), expected);
            assert_eq!(found.ids_with_name, ["order-anna".parse().unwrap()]);
        }
        let records = fixture.ledger.records();
        assert!(records.iter().all(|record| record.validate().is_ok()));
        let marks = || records.iter().filter_map(|record| record.mark.as_ref());
        assert_eq!(marks().filter(|mark| mark.recipient.is_some()).count(), 81);
        assert_eq!(marks().filter(|mark| mark.title.is_some()).count(), 240);
        assert_eq!(records.iter().filter(|record| record.erasure.is_some()).count(), 3);
    }

    /// Erases `name` beside one copy for `recipient` with `title`. Returns how many titles were
    /// erased, and how many records were reported.
    async fn erase_beside(name: &str, recipient: &str, title: &str) -> (u64, usize) {
        let fixture = TestService::new();
        let mut record = mark_record("r", recipient);
        record.mark.as_mut().unwrap().title = Some(title.parse().unwrap());
        fixture.ledger.insert(record).await;
        let found = fixture.service.erase(name.parse().unwrap(), &None).await.unwrap();
        (found.titles, found.similar.len())
    }

    #[tokio::test]
    async fn title_is_erased_in_every_script_and_spelling() {
        for (name, title) in [
            ("李雷", "给李雷的信.png"),
            ("李 雷", "scan李雷v2.png"),
            ("さとう", "さとうさんへ.png"),
            ("サトウ", "ｻﾄｳ様.png"),
            ("김민수", "김민수에게.png"),
            ("สมชาย", "รูปของสมชายวันนี้.png"),
            ("anna", "给anna的信.png"),
            ("anna", "forAnna2024.png"),
            ("Anna Berg", "ANNABERG.png"),
            ("Anna Berg", "x%20anna%20berg.png"),
            ("Anna Berg", "an\\u{200b}na+berg.png"),
            ("Zoë", "ZOE\u{308}.png"),
            ("Müller", "=?utf-8?B?TcO8bGxlci5qcGc=?="),
            ("علی\u{200c}رضا", "عکس\u{200c}علیرضا.png"),
            ("علیرضا", "علی\u{200c}رضا.png"),
            ("Strauß", "STRAUẞ.png"),
            ("D'Arcy", "D\u{2bc}Arcy.png"),
        ] {
            assert_eq!(erase_beside(name, "legal", title).await, (1, 0), "{name} in {title}");
        }
    }

    #[tokio::test]
    async fn doubtful_spelling_is_reported_or_erased_in_the_recipients_own_copy() {
        for (name, title) in [
            ("anna", "annafinal.png"),
            ("Ida", "Idas.png"),
            ("anna", "Annas Vertrag.png"),
            ("Anna Berg", "Berg, Anna.png"),
            ("Zoë", "zoe.png"),
            ("Müller", "mueller.png"),
            ("Işık", "IŞIK.png"),
            ("İpek", "ipek.png"),
            ("Νίκος", "ΝΙΚΟΣ.png"),
            ("محمد", "لمحمد.png"),
            ("علي", "عل\u{6cc}.png"),
            ("たなか", "タナカ.png"),
            ("Max Roth", "Max J. Roth.png"),
            ("Иван Петров", "для Ивана Петрова.png"),
            ("🦊", "for🦊.png"),
        ] {
            assert_eq!(erase_beside(name, "legal", title).await, (0, 1), "{name} in {title}");
            assert_eq!(erase_beside(name, name, title).await, (1, 0), "{name} in {title}");
        }
        for (name, title) in
            [("Ida", "Florida.png"), ("anna", "savanna.png"), ("Tom", "tomato.png")]
        {
            assert_eq!(erase_beside(name, "legal", title).await, (0, 0), "{name} in {title}");
            assert_eq!(erase_beside(name, name, title).await, (1, 0), "{name} in {title}");
        }
    }

    #[tokio::test]
    async fn recipient_that_contains_the_name_is_reported() {
        for (name, other) in [
            ("Anna Berg", "berg_anna"),
            ("Anna Berg", "Berg, Anna (Reuters)"),
            ("Tim Zak <tim@example.org>", "Tim Zak"),
            ("Tim Zak <tim@example.org>", "T. Zak <Tim@example.org>"),
            ("tim@example.org", "Tim Zak <tim@example.org>"),
            ("<tim@example.org>", "Tim Zak <tim@example.org>"),
            ("Tim Zak <new@example.org>", "Tim Zak <tim@example.org>"),
            ("陈静", "陈静女士"),
        ] {
            assert_eq!(erase_beside(name, other, "a.png").await, (0, 1), "{name} in {other}");
        }
        assert_eq!(erase_beside("client-1", "client-10", "a.png").await, (0, 0));
    }

    #[tokio::test]
    async fn recipient_within_an_unknown_text_is_reported() {
        let eva = "Eva Falk <eva@e.example>";
        for text in [
            "Eva Falk <eva@e,example>",
            "Eva Falk <eva.e.example>",
            "Eva Falk <eva@e.example",
            "Eva Falk <eva@e.example>,",
            "Eva Falk eva@e.example",
            "Falk, Eva (eva@x.example)",
            "mailto:eva@e.example",
            "Dr. Eva Falk",
        ] {
            assert_eq!(erase_beside(text, eva, "a.png").await, (0, 1), "{text}");
        }
        assert_eq!(erase_beside("Eva Falkner", eva, "a.png").await, (0, 0));
    }

    #[tokio::test]
    async fn each_similar_spelling_is_reported_once() {
        let fixture = TestService::new();
        let mut count = 0;
        let mut report_after = async |recipient: String| {
            count += 1;
            let mut record = mark_record(&format!("r{count}"), &recipient);
            record.mark.as_mut().unwrap().title = Some("a.png".parse().unwrap());
            fixture.ledger.insert(record).await;
            let found = fixture.service.preview_erasure("Tom".parse().unwrap()).await.unwrap();
            (found.similar.len(), found.more_similar)
        };
        for _ in 0..12 {
            assert_eq!(report_after("Tom Weber".to_owned()).await, (1, false));
        }
        for spellings in 2..=12 {
            let report = report_after(format!("Tom No {spellings}")).await;
            assert_eq!(report, (spellings.min(10), spellings > 10));
        }
    }

    #[tokio::test]
    async fn title_is_searched_for_the_name_and_for_the_whole_address() {
        let ida = "Ida Lind <ida.lind@example.com>";
        for (name, recipient) in [("Ida Lind", ida), (ida, ida), (ida, "legal")] {
            for title in ["Ida Lind portrait.jpg", "for ida.lind@example.com.jpg"] {
                assert_eq!(erase_beside(name, recipient, title).await, (1, 0), "{name}: {title}");
            }
        }
        // The namesake keeps the title, and is reported only because Ida has no record.
        assert_eq!(erase_beside(ida, "Ida Lind <il@x.org>", "Ida Lind 2.jpg").await, (0, 1));
        for recipient in [ida, "press@example.com"] {
            for title in ["welcome.jpg", "example.jpg", "example press.com.jpg"] {
                assert_eq!(erase_beside(recipient, recipient, title).await, (0, 0), "{title}");
            }
        }
    }

    #[tokio::test]
    async fn name_of_several_people_erases_nothing_and_each_listed_text_erases_one() {
        let fixture = TestService::new();
        let recipients =
            ["Tom <a@x.org>", "tom <A@x.org>", "Tom <b@x.org>", "Tom", "Tom <c@x.org>"];
        for (number, recipient) in recipients.iter().enumerate() {
            fixture.ledger.insert(mark_record(&format!("r{number}"), recipient)).await;
        }
        let erase = async |name: &str| fixture.service.erase(name.parse().unwrap(), &None).await;
        let refused = erase("Tom").await.unwrap();
        let expected = ["tom <A@x.org>", "Tom <b@x.org>", "Tom <c@x.org>", "Tom <>"];
        assert_eq!((refused.recipients, refused.namesakes), (0, expected.map(String::from).into()));
        for (name, records) in [("Tom <>", 1), ("tom <A@x.org>", 2), ("Tom <c@x.org>", 1)] {
            let found = erase(name).await.unwrap();
            assert_eq!(found.recipients, records, "{name}");
            assert_eq!(found.similar.is_empty(), name != "Tom <>", "{name}");
        }
        let last = erase("Tom").await.unwrap();
        assert_eq!((last.recipients, last.erased), (1, "Tom <b@x.org>".parse().ok()));
    }

    #[tokio::test]
    async fn other_names_are_neither_erased_nor_reported() {
        for (name, other) in [("anna", "Joann Adams"), ("al", "final"), ("김민수", "김민숙")]
        {
            assert_eq!(erase_beside(name, other, other).await, (0, 0), "{name} in {other}");
        }
    }
}
