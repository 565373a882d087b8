//! Tests the timeline on histories that are made by hand.

use super::*;
use crate::admin::FaultAction;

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

fn timeline(histories: &[AlignedHistory], cause: Cause, at_ms: f64, acks_ms: &[f64]) -> Timeline {
    let old_leader = &name("n1");
    let faults = &[Fault { node: name("n1"), cause, at_ms, requested_ms: 0.0 }];
    Timeline::new(Evidence { old_leader, old_term: 1, faults, histories, acks_ms: Some(acks_ms) })
        .unwrap()
}

fn labels(timeline: &Timeline) -> Vec<&str> {
    timeline.steps.iter().map(|step| step.label.as_str()).collect()
}

#[test]
fn crash_has_its_three_times_its_steps_and_its_lanes() {
    let timeline =
        timeline(&crash(0.0, 0.0), Cause::Crash, 100.0, &[20.0, 98.0, 101.0, 116.0, 120.0]);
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
            for fault_ms in [100.0, 130.0] {
                let timeline = timeline(&histories, Cause::Crash, fault_ms, &[98.0, 160.0]);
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
                let position =
                    |start| labels(&timeline).iter().position(|it| it.starts_with(start));
                assert!(
                    order.map(position).is_sorted() && position(order[0]) == Some(0),
                    "{timeline:#?}"
                );
                assert!(
                    timeline.arrows.iter().all(|it| (0.0..=it.arrived_ms).contains(&it.sent_ms))
                );
                let request =
                    timeline.arrows.iter().find(|it| it.kind == ArrowKind::VoteRequest).unwrap();
                assert!(request.arrived_ms - request.sent_ms < 4.0, "{request:?}");
            }
        }
    }
}

#[test]
fn one_slow_clock_reading_does_not_change_the_time_of_the_election() {
    // In the last case, only the slow reading shows that the faster one is too early.
    let errors_ms = [(30.0, 0.0), (0.0, 30.0), (-30.0, 0.0), (0.0, -30.0), (-5.0, 30.0)];
    for (n2_error_ms, n3_error_ms) in errors_ms {
        let histories = crash(n2_error_ms, n3_error_ms);
        let Timeline { origin_ms, times, .. } =
            timeline(&histories, Cause::Crash, 100.0, &[98.0, 160.0]);
        // A message takes 0.5 ms, so the messages bound the offset no closer than that.
        assert!((origin_ms - 100.0).abs() <= 0.5, "the fault has moved to {origin_ms} ms");
        assert!((times.elected_ms.unwrap() - 10.0).abs() <= 0.5, "{times:?}");
    }
}

#[test]
fn nodes_alone_tell_when_and_why_a_leader_failed() {
    let mut histories = crash(0.0, 0.0);
    let timeline = Timeline::of_election(2, &histories).unwrap();
    assert_eq!((timeline.origin_ms, labels(&timeline)[0]), (100.0, "n1 crashes"));
    assert_eq!((timeline.times.elected_ms, timeline.times.pause_ms), (Some(10.0), Some(14.0)));
    assert_eq!(Timeline::of_election(1, &histories), None);

    let isolate = Fact::Fault { node: name("n1"), action: FaultAction::Isolate };
    let mut own = vec![(10.0, 1, isolate.clone()), (20.0, 1, Fact::Restored)];
    histories[0] = history("n1", 0.0, 0.0, own.clone());
    assert_eq!(labels(&Timeline::of_election(2, &histories).unwrap())[0], "n1 crashes");
    own.push((90.0, 1, isolate));
    histories[0] = history("n1", 0.0, 0.0, own);
    let timeline = Timeline::of_election(2, &histories).unwrap();
    assert_eq!((timeline.origin_ms, labels(&timeline)[0]), (90.0, "n1 is isolated"));
}

#[test]
fn what_happened_long_before_or_after_changes_no_time() {
    let expected = Timeline::of_election(2, &crash(0.0, 0.0)).unwrap().times;
    let mut histories = crash(0.0, 0.0);
    let mut add = |index: usize, at_ms: f64, fact| {
        let AlignedHistory { history, started_ms, .. } = &mut histories[index];
        history.observations.insert(0, Observation { at_ms: at_ms - *started_ms, term: 1, fact });
    };
    // The clocks have drifted by 180 ms since this poll.
    add(1, -HOUR_MS / 2.0, message(MessageKind::SuspicionPoll, Side::Receiver, "n3", 1.0));
    add(2, -HOUR_MS / 2.0 + 180.0, message(MessageKind::SuspicionPoll, Side::Sender, "n2", 2.0));
    assert_eq!(Timeline::of_election(2, &histories).unwrap().times, expected);

    histories[0] = history(
        "n1",
        -HOUR_MS,
        0.0,
        vec![(-HOUR_MS / 2.0, 1, Fact::Fault { node: name("n1"), action: FaultAction::DiskSlow })],
    );
    assert_eq!(Timeline::of_election(2, &histories).unwrap().times.elected_ms, expected.elected_ms);

    histories[0] = history("n1", HOUR_MS, 0.0, vec![(HOUR_MS + 50.0, 2, Fact::CaughtUp)]);
    assert_eq!(
        Timeline::of_election(2, &histories).unwrap().times,
        Times { caught_up_ms: None, ..expected }
    );
}

#[test]
fn longer_pause_after_the_election_counts_and_both_are_shown() {
    let timeline = timeline(&crash(0.0, 0.0), Cause::Crash, 100.0, &[99.0, 116.0, 120.0, 150.0]);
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
        let timeline = timeline(&crash(0.0, 0.0), Cause::Crash, 100.0, &acks_ms);
        assert_eq!(timeline.pauses, [Pause { from_ms, to_ms: 16.0 }]);
        assert_eq!(timeline.times.elected_ms, Some(10.0));
    }
    let timeline = timeline(&crash(0.0, 0.0), Cause::Stop, 100.0, &[90.0, 107.0, 116.0, 120.0]);
    assert_eq!(timeline.times.elected_ms, Some(10.0));
}

#[test]
fn times_that_nobody_has_seen_stay_unknown() {
    assert_eq!(timeline(&[], Cause::Crash, 100.0, &[98.0]).times, Times::default());
    // A node that stops catches up with its successor before it exits.
    let mut histories = crash(0.0, 0.0);
    histories[0] = history("n1", 0.0, 0.0, vec![(115.0, 2, Fact::CaughtUp)]);
    assert_eq!(timeline(&histories, Cause::Stop, 100.0, &[]).times.caught_up_ms, None);
    assert_eq!(timeline(&histories, Cause::Transfer, 100.0, &[]).times.caught_up_ms, Some(15.0));
}

#[test]
fn durations_have_a_unit() {
    let texts = [0.0, 9.94, 12.3, 9999.0, 10_000.0, 99_900.0, 600_000.0].map(format_ms);
    assert_eq!(texts, ["0.0 ms", "9.9 ms", "12 ms", "9999 ms", "10.0 s", "99.9 s", "10 min"]);
    assert_eq!(format_ms(None), "-");
}
