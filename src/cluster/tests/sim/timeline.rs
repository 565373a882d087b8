//! Compares the timeline of a failover with what the simulation knows to be true.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_analysis::timeline::{of_election, with_probe};
use stegcluster_api::failover::{AlignedHistory, ArrowKind, Timeline, Times};
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_api::traffic::RpcKind;
use stegcluster_cluster::observe::traffic::TrafficWatch;
use stegcluster_cluster::view::LeaderView;
use stegcluster_platform::clock::{self, Instant, millis};
use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, process};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::{Fault, quality};
use crate::host::Host;
use crate::scenarios::with_seeds;

const TICK: Duration = Duration::from_millis(1);
/// The truth is sampled once per tick.
const TOLERANCE_MS: f64 = 1.001;
/// A silent leader was last heard at most one keepalive interval before its fault.
const KEEPALIVE_MS_MAX: f64 = 40.0;
/// A write is forwarded to the new leader, replicated and acknowledged within this time.
const WRITE_MS_MAX: f64 = 30.0;
const WAIT_MAX: Duration = Duration::from_secs(30);
const HOUR_MS: i64 = 3_600_000;

/// What happened, in milliseconds since the fault.
#[derive(Debug)]
struct Truth {
    term: u64,
    elected_ms: f64,
    /// When the new leader had applied an entry of its term.
    first_commit_ms: f64,
    caught_up_ms: f64,
}

fn view(host: &Host) -> Option<Arc<LeaderView>> {
    Some(Arc::clone(&host.running()?.replica.views.borrow()))
}

/// Returns true if `host` has applied an entry of a term after `term`.
fn has_applied_after(host: &Host, term: Term) -> bool {
    let applied = || {
        let consensus = host.running()?.replica.consensus.get()?.clone();
        let applied = consensus.view().applied;
        consensus.log_tail(usize::MAX).into_iter().find(|entry| entry.index == applied)
    };
    applied().is_some_and(|entry| entry.term > term.0)
}

/// Samples all nodes until the old leader has caught up, and ends `fault` a while after the first
/// commit.
async fn watch(
    cluster: &Cluster,
    fault: &Fault,
    victim: usize,
    old_term: Term,
    began: Instant,
) -> Truth {
    let mut elected = None;
    let mut first_commit_ms = None;
    let mut caught_up_ms = None;
    let mut has_ended = false;
    loop {
        let now_ms = millis(began.elapsed());
        assert!(
            began.elapsed() < WAIT_MAX,
            "{fault:?}: {elected:?}, {first_commit_ms:?}, {caught_up_ms:?}"
        );
        for host in &cluster.hosts {
            if let Some(view) = view(host).filter(|view| view.is_leader() && view.term > old_term) {
                elected.get_or_insert((view.term.0, now_ms));
                if has_applied_after(host, old_term) {
                    first_commit_ms.get_or_insert(now_ms);
                }
            }
        }
        let is_back = has_ended || !matches!(fault, Fault::Stop(_));
        if is_back && has_applied_after(&cluster.hosts[victim], old_term) {
            caught_up_ms.get_or_insert(now_ms);
        }
        if !has_ended && first_commit_ms.is_some_and(|ms| now_ms > ms + 500.0) {
            fault.end(cluster).await;
            cluster.restart_exited();
            has_ended = true;
        }
        if let (true, Some((term, elected_ms)), Some(first_commit_ms), Some(caught_up_ms)) =
            (has_ended, elected, first_commit_ms, caught_up_ms)
        {
            return Truth { term, elected_ms, first_commit_ms, caught_up_ms };
        }
        sim::advance(TICK).await;
    }
}

/// Returns the history of each node on a clock that starts at `began`. `error_ms` misplaces them.
fn histories(cluster: &Cluster, began: Instant, error_ms: f64) -> Vec<AlignedHistory> {
    let align = |(index, host): (usize, &Arc<Host>)| {
        let history = host.running().unwrap().replica.links.history().since(Term(0));
        let offset_ms = error_ms * (index as f64 - 1.0);
        let now_ms = millis(began.elapsed()) + offset_ms;
        AlignedHistory::new(history, now_ms - offset_ms.abs(), now_ms + offset_ms.abs())
    };
    cluster.hosts.iter().enumerate().map(align).collect()
}

/// The number of requests, by sender, receiver and kind.
type RequestCounts = BTreeMap<(NodeName, String, RpcKind), u64>;

/// Starts counting the requests that each node sends.
fn count_requests(cluster: &Cluster) -> Vec<(NodeName, TrafficWatch)> {
    let watch = |host: &Arc<Host>| {
        let traffic = host.running().unwrap().replica.links.traffic().clone();
        let members = view(host).unwrap().members.clone();
        traffic.set_names(members.into_iter().map(|it| (it.raft_addr, it.name)).collect());
        (host.name.clone(), traffic.watch())
    };
    cluster.hosts.iter().map(watch).collect()
}

/// Checks each arrow against the counters of the links, which know nothing of the histories.
fn check_arrows(timeline: &Timeline, sent: &RequestCounts, fault: &Fault) {
    let mut unused = sent.clone();
    let mut unanswered = Vec::new();
    for arrow in &timeline.arrows {
        assert!((0.0..=arrow.arrived_ms).contains(&arrow.sent_ms), "{arrow:?}");
        let kind = match arrow.kind {
            // No counter has refused connections.
            ArrowKind::FailedProbe if matches!(fault, Fault::Kill(_) | Fault::FailingDisk(_)) => {
                continue;
            }
            ArrowKind::FailedProbe => RpcKind::Probe,
            ArrowKind::SuspicionPoll => RpcKind::SuspicionPoll,
            ArrowKind::Transfer => RpcKind::Transfer,
            ArrowKind::VoteRequest => RpcKind::Vote,
            ArrowKind::FirstEntry => RpcKind::Append,
            ArrowKind::Agreement
            | ArrowKind::Vote
            | ArrowKind::Denial
            | ArrowKind::Acknowledgement => {
                let is_request = |&(from, to, ms): &(_, _, f64)| {
                    (from, to) == (&arrow.to, &arrow.from) && ms <= arrow.sent_ms
                };
                unanswered
                    .remove(unanswered.iter().position(is_request).expect("a request came first"));
                continue;
            }
        };
        unanswered.push((&arrow.from, &arrow.to, arrow.arrived_ms));
        let count = unused.entry((arrow.from.clone(), arrow.to.to_string(), kind)).or_default();
        *count = count.checked_sub(1).unwrap_or_else(|| panic!("{arrow:?} was not sent"));
    }
    assert!(timeline.arrows.iter().any(|arrow| arrow.kind == ArrowKind::Vote), "{timeline:#?}");
}

async fn check(cluster: &Arc<Cluster>, victim: usize, fault: Fault) {
    for (index, host) in (0..).zip(&cluster.hosts) {
        process::set_clock(host.ip, (index - 1) * 5 * HOUR_MS);
    }
    let old_term = view(&cluster.hosts[victim]).unwrap().term;
    let survivor = &cluster.hosts[(victim + 1) % cluster.hosts.len()];
    let mut watches = count_requests(cluster);
    let began = clock::now();
    fault.begin(cluster).await;
    if matches!(fault, Fault::ClockJump(..)) {
        let host = &cluster.hosts[victim];
        let consensus = host.running().unwrap().replica.consensus.get().unwrap().clone();
        drop(process::spawn_on(host.ip, async move { consensus.transfer_leadership(None).await }));
    }
    let write_until_replaced = async {
        let mut acks_ms = Vec::new();
        loop {
            let is_replaced = has_applied_after(survivor, old_term);
            if clients::put_new(cluster, survivor).await {
                acks_ms.push(millis(began.elapsed()));
                if is_replaced {
                    return acks_ms;
                }
            }
        }
    };
    let (truth, acks_ms) =
        tokio::join!(watch(cluster, &fault, victim, old_term, began), write_until_replaced);
    sim::advance(Duration::from_secs(1)).await;
    let mut sent = RequestCounts::new();
    for (from, watch) in &mut watches {
        sent.extend(
            watch.take_deltas().into_iter().map(|it| ((from.clone(), it.to, it.kind), it.count)),
        );
    }
    let is_near = |ms: Option<f64>, true_ms: f64, tolerance_ms| {
        ms.is_some_and(|ms| (ms - true_ms).abs() <= tolerance_ms)
    };
    let timeline = |histories| with_probe(old_term.0, histories, &acks_ms).unwrap();

    let exact = histories(cluster, began, 0.0);
    let measured = timeline(&exact);
    let context = format!("{fault:?}: {truth:?}, {acks_ms:?}, {measured:?}");
    let since_fault = |ms: Option<f64>| ms.map(|ms| ms + measured.origin_ms);
    let Times { elected_ms, caught_up_ms, .. } = measured.times;
    assert!(is_near(since_fault(elected_ms), truth.elected_ms, TOLERANCE_MS), "{context}");
    // A node applies the entries that it has missed in a few batches.
    assert!(is_near(since_fault(caught_up_ms), truth.caught_up_ms, WRITE_MS_MAX), "{context}");
    let resumed_ms = since_fault(measured.pauses.first().map(|pause| pause.to_ms));
    if !matches!(fault, Fault::Stop(_) | Fault::StuckDisk(_) | Fault::ClockJump(..)) {
        assert!(is_near(resumed_ms, truth.first_commit_ms, WRITE_MS_MAX), "{context}");
    }
    check_arrows(&measured, &sent, &fault);

    // Without a probe, the pause lasts until the first commit.
    let found = of_election(truth.term, &exact).unwrap();
    let context = format!("{fault:?}: {truth:?}, {found:?}");
    let since_fault = |ms: Option<f64>| ms.map(|ms| ms + found.origin_ms);
    assert!(
        is_near(since_fault(found.times.elected_ms), truth.elected_ms, TOLERANCE_MS),
        "{context}"
    );
    assert!(
        is_near(since_fault(found.times.pause_ms), truth.first_commit_ms, TOLERANCE_MS),
        "{context}"
    );
    // A leader with these faults still sends keepalives, so the others see only the later effects.
    if !matches!(fault, Fault::StuckDisk(_) | Fault::BlockInbound(_)) {
        assert!(found.origin_ms.abs() <= KEEPALIVE_MS_MAX, "{context}");
    }

    for error_ms in [-30.0, 30.0] {
        let misplaced = histories(cluster, began, error_ms);
        let timeline = of_election(truth.term, &misplaced).unwrap();
        assert!(is_near(timeline.times.elected_ms, elected_ms.unwrap(), 1e-6), "{timeline:?}");
        check_arrows(&timeline, &sent, &fault);
        let step_ms =
            |words| timeline.steps.iter().find(|it| it.label.contains(words)).unwrap().at_ms;
        assert!(
            ["stands for", "votes for", "is elected", "commits", "has caught up"]
                .map(step_ms)
                .is_sorted(),
            "{timeline:?}"
        );
    }
    cluster.hosts.iter().for_each(|host| process::set_clock(host.ip, 0));
}

fn fault_of(kind: usize, leader: usize) -> Fault {
    [
        Fault::Kill(leader),
        Fault::Stop(leader),
        Fault::PowerOff(leader),
        Fault::Freeze(leader),
        Fault::Isolate(leader),
        Fault::BlockInbound(leader),
        Fault::BlockOutbound(leader),
        Fault::StuckDisk(leader),
        Fault::FailingDisk(leader),
        // A transfer is no fault, so this one does nothing.
        Fault::ClockJump(leader, 0),
    ][kind]
        .clone()
}

#[test]
fn timeline_of_each_fault_is_true_although_the_clocks_differ_by_hours() {
    for hosts in [3, 5] {
        for kind in 0..10 {
            with_seeds(3, hosts, move |cluster, leader| async move {
                check(&cluster, leader, fault_of(kind, leader)).await;
            });
        }
    }
}

#[test]
fn timeline_begins_at_the_crash_and_not_when_the_followers_learn_of_it() {
    const ONE_WAY_MS: u64 = 40;
    with_seeds(3, 3, |cluster, _| async move {
        let delay_ms = (ONE_WAY_MS, ONE_WAY_MS);
        quality(&cluster, LinkQuality { delay_ms, ..LinkQuality::default() });
        sim::advance(Duration::from_secs(20)).await;
        let leader = cluster.leader().unwrap();
        let old_term = view(&cluster.hosts[leader]).unwrap().term;
        let began = clock::now();
        let fault = Fault::Kill(leader);
        fault.begin(&cluster).await;
        let truth = watch(&cluster, &fault, leader, old_term, began).await;
        let timeline = of_election(truth.term, &histories(&cluster, began, 0.0));
        let elected_ms = timeline.unwrap().times.elected_ms.unwrap();
        // The followers only estimate the delay.
        let tolerance_ms = TOLERANCE_MS + ONE_WAY_MS as f64 / 20.0;
        assert!((elected_ms - truth.elected_ms).abs() <= tolerance_ms, "{elected_ms}: {truth:?}");
    });
}
