//! Tests the timeline on histories that are made by hand.

use stegcluster_api::admin::FaultAction;
use stegcluster_api::failover::*;

use super::*;

const HOUR_MS: f64 = 3_600_000.0;

fn name(name: &str) -> NodeName {
    name.parse().unwrap()
}

/// Returns the history of a process that started at `started_ms`. `facts` have true times, and the
/// observer's alignment is off by `error_ms`.
fn history(
    node: &str,
    started_ms: f64,
    error_ms: f64,
    facts: Vec<(f64, u64, Fact)>,
) -> AlignedHistory {
    let observe = |(at_ms, term, fact)| Observation { at_ms: at_ms - started_ms, term, fact };
    let observations = facts.into_iter().map(observe).collect();
    let history = NodeHistory { node: name(node), process: 1, now_ms: 0.0, observations };
    AlignedHistory { history, started_ms: started_ms + error_ms, error_ms_max: error_ms.abs() }
}

fn message(kind: MessageKind, side: Side, peer: &str, took_ms: f64) -> Fact {
    Fact::Message { kind, side, peer: name(peer), is_granted: true, took_ms }
}

fn refused(attempt: u32, silent_ms: f64) -> Fact {
    Fact::FailedProbe { leader: name("n1"), attempt, is_refused: true, took_ms: 0.0, silent_ms }
}

/// n1 crashes at 100 ms, and starts again at 1100 ms. n2 wins at 110 ms.
fn crash(n2_error_ms: f64, n3_error_ms: f64) -> Vec<AlignedHistory> {
    let n2 = vec![
        (0.0, 1, Fact::Leader(name("n1"))),
        (50.0, 1, refused(1, 1.0)),
        (101.0, 1, refused(1, 1.0)),
        (102.0, 1, refused(2, 2.0)),
        (104.0, 1, message(MessageKind::SuspicionPoll, Side::Sender, "n3", 3.5)),
        (109.0, 2, message(MessageKind::Vote, Side::Sender, "n3", 4.0)),
        (110.0, 2, Fact::Leader(name("n2"))),
        (114.0, 2, Fact::CaughtUp),
    ];
    let n3 = vec![
        (103.0, 1, refused(1, 2.5)),
        (103.5, 1, message(MessageKind::SuspicionPoll, Side::Receiver, "n2", 2.5)),
        (108.5, 2, message(MessageKind::Vote, Side::Receiver, "n2", 3.0)),
        (108.7, 2, message(MessageKind::Vote, Side::Receiver, "n2", 0.1)),
        (111.0, 2, Fact::Leader(name("n2"))),
        (113.0, 2, message(MessageKind::FirstEntry, Side::Receiver, "n2", 2.0)),
    ];
    let n1 = vec![(1150.0, 2, Fact::Leader(name("n2"))), (1200.0, 2, Fact::CaughtUp)];
    vec![
        history("n1", 1100.0, 0.0, n1),
        history("n2", -5.0 * HOUR_MS, n2_error_ms, n2),
        history("n3", -HOUR_MS, n3_error_ms, n3),
    ]
}

fn timeline(histories: &[AlignedHistory], acks_ms: &[f64]) -> Timeline {
    with_probe(1, histories, acks_ms).unwrap()
}

/// Adds a fact of term 1 to a `history`, at a time on the observer's clock.
fn add(history: &mut AlignedHistory, at_ms: f64, fact: Fact) {
    let observation = Observation { at_ms: at_ms - history.started_ms, term: 1, fact };
    history.history.observations.insert(0, observation);
}

fn injected(action: FaultAction) -> Fact {
    Fact::Fault { node: name("n1"), action }
}

/// Like [`crash`], but n1 has told n2 that it will stop.
fn stop() -> Vec<AlignedHistory> {
    let mut histories = crash(0.0, 0.0);
    add(&mut histories[1], 100.0, injected(FaultAction::Term));
    histories
}

/// Asserts that every observer gets `expected_ms`: with a probe or without, and with any error in
/// its clocks.
#[track_caller]
fn assert_elected(histories: &[AlignedHistory], expected_ms: f64) {
    for errors_ms in [[0.0, 0.0, 0.0], [30.0, -20.0, 5.0], [-30.0, 40.0, -3.0], [2.0, 0.0, 40.0]] {
        let mut histories = histories.to_vec();
        for (history, error_ms) in histories.iter_mut().zip(errors_ms) {
            history.started_ms += error_ms;
            history.error_ms_max = f64::abs(error_ms);
        }
        let watched = of_election(2, &histories).unwrap();
        for timeline in [watched, timeline(&histories, &[98.0, 116.0, 120.0, 160.0])] {
            let elected_ms = timeline.times.elected_ms.unwrap();
            assert!((elected_ms - expected_ms).abs() < 1e-6, "{errors_ms:?}: {timeline:#?}");
        }
    }
}

#[test]
fn every_observer_gets_the_same_time_for_a_crash() {
    // A process that is killed from outside fails when its connection closes.
    let mut histories = crash(0.0, 0.0);
    assert_elected(&histories, 10.0);
    // An injected crash counts from its notice, even if only a voter got that.
    add(&mut histories[2], 93.0, injected(FaultAction::Crash));
    assert_elected(&histories, 17.0);
    add(&mut histories[1], 95.0, injected(FaultAction::Crash));
    assert_elected(&histories, 15.0);
    // Only an observer that asked in time has the history of the old process.
    histories[0] = history("n1", 0.0, 0.0, vec![(90.0, 1, injected(FaultAction::Crash))]);
    assert_elected(&histories, 15.0);
}

#[test]
fn every_observer_gets_the_same_time_for_a_silent_leader() {
    let leader = name("n1");
    let timeout =
        Fact::FailedProbe { leader, attempt: 1, is_refused: false, took_ms: 50.0, silent_ms: 91.0 };
    let mut histories = crash(0.0, 0.0);
    histories[1].history.observations[2].fact = timeout;
    assert_elected(&histories[1..], 100.0);
    histories[0] = history("n1", 0.0, 0.0, vec![(20.0, 1, injected(FaultAction::Freeze))]);
    assert_elected(&histories, 100.0);
    // An overloaded observer has misplaced that clock.
    histories[0] = history("n1", -HOUR_MS, 0.0, vec![(-900.0, 1, injected(FaultAction::Freeze))]);
    assert_elected(&histories, 100.0);

    // This leader has sent keepalives long after its fault, and that time counts too.
    histories[0] = history("n1", -HOUR_MS, 0.0, vec![(-900.0, 1, injected(FaultAction::Isolate))]);
    assert_eq!(timeline(&histories, &[]).times.elected_ms, Some(1010.0));
}

#[test]
fn every_observer_counts_a_transfer_from_its_request() {
    let n1 = vec![
        (108.0, 2, message(MessageKind::Vote, Side::Receiver, "n2", 2.0)),
        (112.0, 1, Fact::RequestedTransfer { took_ms: 22.0 }),
    ];
    let n2 = vec![
        (104.0, 1, message(MessageKind::Transfer, Side::Receiver, "n1", 1.0)),
        (109.0, 2, message(MessageKind::Vote, Side::Sender, "n1", 4.0)),
        (110.0, 2, Fact::Leader(name("n2"))),
    ];
    assert_elected(&[history("n1", 0.0, 0.0, n1), history("n2", -HOUR_MS, 0.0, n2)], 20.0);
}

fn labels(timeline: &Timeline) -> Vec<&str> {
    timeline.steps.iter().map(|step| step.label.as_str()).collect()
}

#[test]
fn crash_has_its_three_times_its_steps_and_its_lanes() {
    let timeline = timeline(&crash(0.0, 0.0), &[20.0, 98.0, 101.0, 116.0, 120.0]);
    let expected =
        Times { elected_ms: Some(10.0), pause_ms: Some(16.0), caught_up_ms: Some(1100.0) };
    assert_eq!(timeline.times, expected);
    assert_eq!(
        labels(&timeline),
        [
            "n1 crashes",
            "n2 cannot reach n1",
            "n3 cannot reach n1",
            "n3 agrees with n2 that n1 is dead",
            "n2 stands for election in term 2",
            "n3 votes for n2",
            "n2 is elected for term 2",
            "n2 commits its first entry",
            "writes resume after a pause of 16 ms",
            "n1 starts again",
            "n1 has caught up",
        ]
    );
    let states = |lane: &Lane| {
        lane.spans.iter().map(|it| format!("{} {}", it.state, it.term)).collect::<Vec<_>>()
    };
    assert_eq!(states(&timeline.lanes[0]), ["leader 1", "down 1", "follower 1", "follower 2"]);
    assert_eq!(states(&timeline.lanes[1]), ["follower 1", "candidate 2", "leader 2"]);
    // Three probes, and a request and its response for the poll, the vote and the entry.
    assert_eq!(timeline.arrows.len(), 9);
}

#[test]
fn no_effect_precedes_its_cause_however_wrong_the_alignment_is() {
    let errors_ms = [-40.0, -3.0, 0.0, 3.0, 40.0];
    for n2_error_ms in errors_ms {
        for n3_error_ms in errors_ms {
            let histories = crash(n2_error_ms, n3_error_ms);
            let timeline = timeline(&histories, &[98.0, 160.0]);
            let order = [
                "n1 crashes",
                "n2 cannot",
                "n3 agrees",
                "n2 stands",
                "n3 votes",
                "n2 is el",
                "n2 commits",
                "writes resume",
            ];
            let position = |start| labels(&timeline).iter().position(|it| it.starts_with(start));
            assert!(
                order.map(position).is_sorted() && position(order[0]) == Some(0),
                "{timeline:#?}"
            );
            assert!(timeline.arrows.iter().all(|it| (0.0..=it.arrived_ms).contains(&it.sent_ms)));
            let request =
                timeline.arrows.iter().find(|it| it.kind == ArrowKind::VoteRequest).unwrap();
            assert!(request.arrived_ms - request.sent_ms < 4.0, "{request:?}");
        }
    }
}

#[test]
fn one_slow_clock_reading_does_not_change_the_time_of_the_election() {
    // In the last case, only the slow reading shows that the faster one is too early.
    let errors_ms = [(30.0, 0.0), (0.0, 30.0), (-30.0, 0.0), (0.0, -30.0), (-5.0, 30.0)];
    for (n2_error_ms, n3_error_ms) in errors_ms {
        let histories = crash(n2_error_ms, n3_error_ms);
        let Timeline { origin_ms, times, .. } = timeline(&histories, &[98.0, 160.0]);
        // A message takes 0.5 ms, so the messages bound the offset no closer than that.
        assert!((origin_ms - 100.0).abs() <= 0.5, "the fault has moved to {origin_ms} ms");
        assert!((times.elected_ms.unwrap() - 10.0).abs() <= 0.5, "{times:?}");
    }
}

#[test]
fn nodes_alone_tell_when_and_why_a_leader_failed() {
    let mut histories = crash(0.0, 0.0);
    let timeline = of_election(2, &histories).unwrap();
    assert_eq!((timeline.origin_ms, labels(&timeline)[0]), (100.0, "n1 crashes"));
    assert_eq!((timeline.times.elected_ms, timeline.times.pause_ms), (Some(10.0), Some(14.0)));
    assert_eq!(of_election(1, &histories), None);

    let isolate = Fact::Fault { node: name("n1"), action: FaultAction::Isolate };
    let mut own = vec![(10.0, 1, isolate.clone()), (20.0, 1, Fact::Restored)];
    histories[0] = history("n1", 0.0, 0.0, own.clone());
    assert_eq!(labels(&of_election(2, &histories).unwrap())[0], "n1 crashes");
    own.push((90.0, 1, isolate));
    histories[0] = history("n1", 0.0, 0.0, own);
    let timeline = of_election(2, &histories).unwrap();
    assert_eq!((timeline.origin_ms, labels(&timeline)[0]), (90.0, "n1 is isolated"));
}

#[test]
fn what_happened_long_before_or_after_changes_no_time() {
    let expected = of_election(2, &crash(0.0, 0.0)).unwrap().times;
    let mut histories = crash(0.0, 0.0);
    // The clocks have drifted by 180 ms since this poll.
    add(
        &mut histories[1],
        -HOUR_MS / 2.0,
        message(MessageKind::SuspicionPoll, Side::Receiver, "n3", 1.0),
    );
    add(
        &mut histories[2],
        -HOUR_MS / 2.0 + 180.0,
        message(MessageKind::SuspicionPoll, Side::Sender, "n2", 2.0),
    );
    assert_eq!(of_election(2, &histories).unwrap().times, expected);

    histories[0] = history(
        "n1",
        -HOUR_MS,
        0.0,
        vec![(-HOUR_MS / 2.0, 1, Fact::Fault { node: name("n1"), action: FaultAction::Term })],
    );
    assert_eq!(of_election(2, &histories).unwrap().times.elected_ms, expected.elected_ms);

    histories[0] = history("n1", HOUR_MS, 0.0, vec![(HOUR_MS + 50.0, 2, Fact::CaughtUp)]);
    assert_eq!(of_election(2, &histories).unwrap().times, Times { caught_up_ms: None, ..expected });
}

#[test]
fn later_fault_of_the_old_leader_adds_no_step() {
    let push = |history: &mut AlignedHistory, at_ms: f64, fact| {
        let observation = Observation { at_ms: at_ms - history.started_ms, term: 2, fact };
        history.history.observations.push(observation);
    };
    let expected = of_election(2, &crash(0.0, 0.0)).unwrap();
    let mut histories = crash(0.0, 0.0);
    push(&mut histories[0], 4000.0, Fact::Restored);
    push(&mut histories[0], 5000.0, injected(FaultAction::Isolate));
    push(&mut histories[0], 6000.0, Fact::Restored);
    assert_eq!(of_election(2, &histories).unwrap(), expected);

    // The second crash has taken the history of the first return with it.
    push(&mut histories[1], 7000.0, injected(FaultAction::Crash));
    histories[0] = history("n1", 7100.0, 0.0, vec![(7200.0, 2, Fact::CaughtUp)]);
    let timeline = of_election(2, &histories).unwrap();
    assert_eq!(timeline.times, Times { caught_up_ms: None, ..expected.times });
    assert_eq!(labels(&timeline).last(), Some(&"n2 commits its first entry"));
}

#[test]
fn longer_pause_after_the_election_counts_and_both_are_shown() {
    let timeline = timeline(&crash(0.0, 0.0), &[99.0, 116.0, 120.0, 150.0]);
    let expected = [Pause { from_ms: -1.0, to_ms: 16.0 }, Pause { from_ms: 20.0, to_ms: 50.0 }];
    assert_eq!((timeline.times.pause_ms, timeline.pauses), (Some(30.0), expected.into()));
}

#[test]
fn late_response_shortens_neither_the_pause_nor_the_election() {
    // It arrives before the vote, during the vote, or before a follower has the first entry.
    for (last_ms, late_ms, from_ms) in
        [(90.0, 104.0, -10.0), (93.0, 104.0, 0.0), (90.0, 107.0, -10.0), (90.0, 112.0, -10.0)]
    {
        let acks_ms = [last_ms, late_ms, 116.0, 120.0];
        let timeline = timeline(&crash(0.0, 0.0), &acks_ms);
        assert_eq!(timeline.pauses, [Pause { from_ms, to_ms: 16.0 }]);
        assert_eq!(timeline.times.elected_ms, Some(10.0));
    }
    let timeline = timeline(&stop(), &[90.0, 107.0, 116.0, 120.0]);
    assert_eq!(timeline.times.elected_ms, Some(10.0));
}

#[test]
fn times_that_nobody_has_seen_stay_unknown() {
    assert_eq!(with_probe(1, &[], &[98.0]), None);
    // A node that stops catches up with its successor before it exits.
    let mut histories = stop();
    histories[0] = history("n1", 0.0, 0.0, vec![(115.0, 2, Fact::CaughtUp)]);
    assert_eq!(timeline(&histories, &[]).times.caught_up_ms, None);
    histories[1] = crash(0.0, 0.0).remove(1);
    add(&mut histories[1], 100.0, message(MessageKind::Transfer, Side::Receiver, "n1", 0.0));
    assert_eq!(timeline(&histories, &[]).times.caught_up_ms, Some(15.0));
}

#[test]
fn durations_have_a_unit() {
    let texts = [0.0, 9.94, 12.3, 9999.0, 10_000.0, 99_900.0, 600_000.0].map(format_ms);
    assert_eq!(texts, ["0.0 ms", "9.9 ms", "12 ms", "9999 ms", "10.0 s", "99.9 s", "10 min"]);
    assert_eq!(format_ms(None), "-");
}

#[test]
fn old_history_of_the_winner_does_not_date_the_fault() {
    let mut histories = crash(0.0, 0.0);
    // The observer has n2's history only from before the crash, with a false alarm at 50 ms.
    histories[1].history.observations.truncate(2);
    assert_eq!(with_probe(1, &histories, &[]), None);
    add(&mut histories[2], 100.0, Fact::Fault { node: name("n1"), action: FaultAction::Crash });
    assert!((timeline(&histories, &[]).origin_ms - 100.0).abs() < 0.001);
}
