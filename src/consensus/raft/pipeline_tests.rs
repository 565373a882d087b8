//! Tests the pipeline over real connections. The followers are fakes that answer as each test
//! wants.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream;
use openraft::vote::RaftLeaderId as _;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::consensus::peer::envelope::Sender;
use crate::consensus::peer::frames::{Frames, frame};
use crate::consensus::peer::link::{Lane, Links};
use crate::consensus::peer::routes::{Admit, Refusal, Routes, streamed};
use crate::consensus::peer::testing;
use crate::consensus::raft::types::Vote;
use crate::host::net::gate::Gate;
use crate::host::rt::RaftRt;
use crate::observe::traffic::Kind;

/// A timeout so long that no test reaches it.
const PATIENCE: Duration = Duration::from_secs(20);

/// How a fake follower answers the messages of an exchange.
#[derive(Clone)]
enum Manner {
    /// Answers nothing until the channel says true, and then every message with a success.
    Patient(watch::Receiver<bool>),
    /// Answers the message with this number with a conflict.
    Conflicting(usize),
    /// Ends the exchange instead of answering the message with this number.
    Leaving(usize),
}

struct Follower {
    link: Link,
    links: Links,
    questions: Arc<AtomicUsize>,
    messages: watch::Receiver<usize>,
    _stop: CancellationToken,
}

fn answer(number: usize, manner: &Manner) -> Option<Response> {
    Some(match manner {
        Manner::Conflicting(at) if *at == number => AppendEntriesResponse::Conflict,
        Manner::Leaving(at) if *at == number => return None,
        _ => AppendEntriesResponse::Success,
    })
}

async fn follower(manner: Manner) -> Follower {
    let rt = RaftRt::new(tokio::runtime::Handle::current());
    let (questions, mut routes) = (Arc::new(AtomicUsize::new(0)), Routes::default());
    let count = Arc::clone(&questions);
    routes.json(APPEND, Admit::Newcomers, move |_, _: Request| {
        count.fetch_add(1, Ordering::Relaxed);
        async { Ok(Response::Success) }
    });
    let (came, messages) = watch::channel(0);
    let reading = rt.clone();
    routes.raw(APPEND_ALL, Admit::Newcomers, move |_, body| {
        let (came, manner, rt) = (came.clone(), manner.clone(), reading.clone());
        // Read messages as they arrive, even while no answers are sent.
        let (sender, numbers) = mpsc::channel(64);
        rt.spawn("follower", async move {
            let mut frames = Frames::new(body);
            while let Ok(Some(json)) = frames.next().await {
                serde_json::from_slice::<Request>(&json).unwrap();
                came.send_modify(|came| *came += 1);
                let number = *came.borrow();
                let _ = sender.send(number).await;
            }
        });
        let answers = stream::unfold((numbers, manner), |(mut numbers, manner)| async move {
            let number = numbers.recv().await?;
            if let Manner::Patient(may) = &manner {
                may.clone().wait_for(|may| *may).await.unwrap();
            }
            let answer = answer(number, &manner)?;
            Some((Ok(frame(&answer).unwrap()), (numbers, manner)))
        });
        async move { Ok::<_, Refusal>(streamed(answers)) }
    });
    let (addr, stop) = testing::serve(&rt, routes, Sender::new("n2".parse().unwrap())).await;
    let links = Links::new(rt, Sender::new("n1".parse().unwrap()), Gate::default());
    links.traffic().set_names([(addr.clone(), "n2".parse().unwrap())].into());
    let link = links.to(addr, Lane::Entries);
    Follower { link, links, questions, messages, _stop: stop }
}

fn id(index: u64) -> LogId {
    LogId::new(openraft::impls::leader_id_std::LeaderId::new(1, 1).to_committed(), index)
}

/// Returns `count` messages with one entry each. The first one has entry `first`.
fn requests(first: u64, count: u64) -> impl Stream<Item = Request> + Send + Unpin + 'static {
    stream::iter((first..first + count).map(|index| AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: index.checked_sub(1).map(id),
        entries: vec![Entry::new_blank(id(index))],
        leader_commit: None,
    }))
}

/// Collects the last entry of each success, and the error that ended the answers, if any.
async fn all(mut answers: BoxStream<'_, Answer>) -> (Vec<Option<LogId>>, Option<String>) {
    let mut successes = Vec::new();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Ok(last)) => successes.push(last),
            Ok(Err(no)) => return (successes, Some(no.to_string())),
            Err(error) => return (successes, Some(error.to_string())),
        }
    }
    (successes, None)
}

fn ids(range: std::ops::Range<u64>) -> Vec<Option<LogId>> {
    range.map(|index| Some(id(index))).collect()
}

#[tokio::test]
async fn messages_leave_without_the_answers_to_those_before_up_to_a_bound() {
    let (let_answer, may) = watch::channel(false);
    let follower = follower(Manner::Patient(may)).await;
    let (mut messages, count) = (follower.messages.clone(), 3 * UNANSWERED_MAX as u64);
    let mut answers = send(follower.link.clone(), requests(1, 1 + count), PATIENCE);
    assert_eq!(answers.next().await.unwrap().unwrap().unwrap(), Some(id(1)));
    // While the second answer is missing, the follower gets the messages that may be sent without
    // it.
    let waiting = async {
        let second = answers.next().await;
        (second, all(answers).await)
    };
    let watching = async {
        messages.wait_for(|came| *came == UNANSWERED_MAX).await.unwrap();
        let more = messages.wait_for(|came| *came > UNANSWERED_MAX);
        let more = tokio::time::timeout(Duration::from_millis(50), more).await;
        assert!(more.is_err(), "more than may be unanswered: {more:?}");
        let_answer.send(true).unwrap();
    };
    let ((second, (others, end)), ()) = tokio::join!(waiting, watching);
    assert_eq!(second.unwrap().unwrap().unwrap(), Some(id(2)));
    assert_eq!((others, end), (ids(3..count + 2), None));
    assert_eq!(follower.questions.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_conflict_ends_the_session_with_its_place() {
    let follower = follower(Manner::Conflicting(3)).await;
    let answers = send(follower.link.clone(), requests(1, 9), PATIENCE);
    let (successes, end) = all(answers).await;
    assert_eq!(successes, ids(1..4));
    assert_eq!(end.as_deref(), Some(format!("Conflict({})", id(3)).as_str()));
    // Nothing comes before the first entry of a log, so a conflict there is an error.
    let nothing = Sent { prev: None, last: Some(id(0)) };
    assert!(nothing.answered(AppendEntriesResponse::Conflict).0.is_err());
}

#[tokio::test]
async fn a_follower_that_goes_or_falls_silent_ends_the_session_with_an_error() {
    let leaving = follower(Manner::Leaving(2)).await;
    let (successes, end) = all(send(leaving.link.clone(), requests(1, 9), PATIENCE)).await;
    assert_eq!(successes, ids(1..3));
    assert!(end.unwrap().contains("it ended the exchange"));

    let (_let_answer, may) = watch::channel(false);
    let silent = follower(Manner::Patient(may)).await;
    let short = Duration::from_millis(150);
    let more = requests(1, 3).chain(stream::pending());
    let (successes, end) = all(send(silent.link.clone(), more, short)).await;
    assert_eq!(successes, ids(1..2));
    assert!(end.unwrap().contains("did not answer within 150 ms"));
    let lost: u64 = silent
        .links
        .traffic()
        .endings()
        .iter()
        .filter(|([_, kind, outcome], _)| kind == Kind::Append.word() && outcome == "lost")
        .map(|(_, count)| count)
        .sum();
    assert_eq!(lost, 2);
}

#[tokio::test]
async fn new_leader_sends_old_entries_only_to_a_follower_that_lacks_them() {
    for (follower_last, expected) in [(499, OLD_ENTRIES_SENT), (7, OLD_ENTRIES_SENT + 500)] {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let (received, mut routes) = (Arc::new(AtomicUsize::new(0)), Routes::default());
        let count = Arc::clone(&received);
        routes.json(APPEND, Admit::Newcomers, move |_, request: Request| {
            count.fetch_add(request.entries.len(), Ordering::Relaxed);
            let matches = request.prev_log_id <= Some(id(follower_last));
            async move { Ok(if matches { Response::Success } else { Response::Conflict }) }
        });
        let (addr, _stop) = testing::serve(&rt, routes, Sender::new("n2".parse().unwrap())).await;
        let links = Links::new(rt, Sender::new("n1".parse().unwrap()), Gate::default());
        let request = Request {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(id(0)),
            entries: (1..=500).map(|index| Entry::new_blank(id(index))).collect(),
            leader_commit: None,
        };
        let responses = send(links.to(addr, Lane::Entries), stream::iter([request]), PATIENCE);
        assert_eq!(all(responses).await, (vec![Some(id(500))], None));
        assert_eq!(received.load(Ordering::Relaxed), expected);
    }
}
