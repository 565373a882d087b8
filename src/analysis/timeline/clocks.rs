//! Puts the observations of all nodes on one clock, on which no message arrives before it was sent.
//!
//! An observer knows each node's clock only to half a round trip, and a failover may take less. But
//! a request that both nodes have recorded bounds the offset between them from both sides (Duda et
//! al., "Estimating global time in distributed systems", 1987).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use stegcluster_api::failover::{
    AlignedHistory, Fact, MessageKind, NodeHistory, Observation, Side,
};
use stegcluster_api::ident::NodeName;

/// What happened longer than this before an election did not cause it.
pub(super) const CAUSE_AGE_MS_MAX: f64 = 10_000.0;

/// The observations of all nodes, with times in milliseconds on the observer's clock.
pub(super) struct Merged<'a> {
    /// Sorted by time.
    pub sightings: Vec<Sighting<'a>>,
    /// Sorted by the time at which they were sent.
    pub exchanges: Vec<Exchange<'a>>,
    /// When each process started.
    pub starts: Vec<(&'a NodeName, f64)>,
}

/// An observation, and the node that made it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sighting<'a> {
    pub node: &'a NodeName,
    pub at_ms: f64,
    pub term: u64,
    pub fact: &'a Fact,
}

/// A request and its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Exchange<'a> {
    pub kind: MessageKind,
    pub from: &'a NodeName,
    pub to: &'a NodeName,
    pub term: u64,
    pub is_granted: bool,
    pub sent_ms: f64,
    pub arrived_ms: f64,
    pub replied_ms: f64,
    pub returned_ms: f64,
}

impl Exchange<'_> {
    /// Applies `adjust`, which must keep the order of times, to each time.
    pub fn map_times(self, adjust: impl Fn(f64) -> f64) -> Self {
        Self {
            sent_ms: adjust(self.sent_ms),
            arrived_ms: adjust(self.arrived_ms),
            replied_ms: adjust(self.replied_ms),
            returned_ms: adjust(self.returned_ms),
            ..self
        }
    }
}

/// What identifies a request, except for a repetition of it.
#[derive(Debug, Clone, Copy, PartialEq)]
struct RequestKey<'a> {
    kind: MessageKind,
    from: &'a NodeName,
    to: &'a NodeName,
    term: u64,
    is_granted: bool,
}

/// One node's record of a request, on that node's clock.
#[derive(Debug, Clone, Copy)]
struct Half<'a> {
    key: RequestKey<'a>,
    side: Side,
    /// The index of the node's history.
    clock: usize,
    start_ms: f64,
    end_ms: f64,
}

/// The records of one request.
enum Pairing<'a> {
    Both { sender: Half<'a>, receiver: Half<'a> },
    One(Half<'a>),
}

/// Merges the observations of the `terms`.
pub(super) fn merge<'a>(
    histories: &'a [AlignedHistory],
    terms: &RangeInclusive<u64>,
) -> Merged<'a> {
    let mut offsets: Vec<f64> = histories.iter().map(|it| it.started_ms).collect();
    let pairings = pair(halves(histories, terms), &offsets);
    correct(&mut offsets, &pairings);
    anchor(&mut offsets, &pairings, histories);
    let mut merged = Merged {
        sightings: Vec::new(),
        exchanges: pairings.iter().map(|pairing| exchange(pairing, &offsets)).collect(),
        starts: Vec::new(),
    };
    for (AlignedHistory { history, .. }, offset) in histories.iter().zip(offsets) {
        let node = &history.node;
        merged.starts.push((node, offset));
        for it in relevant(history, terms) {
            let at_ms = it.at_ms + offset;
            merged.sightings.push(Sighting { node, at_ms, term: it.term, fact: &it.fact });
        }
    }
    merged.sightings.sort_by(|a, b| a.at_ms.total_cmp(&b.at_ms));
    merged.exchanges.sort_by(|a, b| a.sent_ms.total_cmp(&b.sent_ms));
    merged
}

/// Returns the observations of `terms`, without the stale ones of the first term. That term may
/// have lasted for days, in which the clocks have drifted, and probes have failed without
/// consequences.
fn relevant<'a>(
    history: &'a NodeHistory,
    terms: &RangeInclusive<u64>,
) -> impl Iterator<Item = &'a Observation> {
    let old_term = *terms.start();
    let next_term_ms = history.observations.iter().find(|it| it.term > old_term).map(|it| it.at_ms);
    let is_recent =
        move |it: &Observation| next_term_ms.is_none_or(|ms| ms - it.at_ms <= CAUSE_AGE_MS_MAX);
    history.observations.iter().filter(move |it| match it.fact {
        _ if it.term != old_term => terms.contains(&it.term),
        Fact::Message { kind: MessageKind::Vote | MessageKind::FirstEntry, .. } => false,
        Fact::Message { .. } | Fact::FailedProbe { .. } => is_recent(it),
        Fact::Leader(_)
        | Fact::CaughtUp
        | Fact::Fault { .. }
        | Fact::RequestedTransfer { .. }
        | Fact::Restored => true,
    })
}

fn halves<'a>(histories: &'a [AlignedHistory], terms: &RangeInclusive<u64>) -> Vec<Half<'a>> {
    let mut halves = Vec::new();
    for (clock, AlignedHistory { history, .. }) in histories.iter().enumerate() {
        for it in relevant(history, terms) {
            let Fact::Message { kind, side, ref peer, is_granted, took_ms } = it.fact else {
                continue;
            };
            let (from, to) = match side {
                Side::Sender => (&history.node, peer),
                Side::Receiver => (peer, &history.node),
            };
            let key = RequestKey { kind, from, to, term: it.term, is_granted };
            let start_ms = it.at_ms - took_ms.max(0.0);
            halves.push(Half { key, side, clock, start_ms, end_ms: it.at_ms });
        }
    }
    halves
}

/// Gives each sender's record the nearest receiver's record that fits into it. A hedged request
/// arrives twice, so a receiver's record is dropped if a sender has recorded that kind of request.
fn pair<'a>(halves: Vec<Half<'a>>, offsets: &[f64]) -> Vec<Pairing<'a>> {
    let (senders, receivers): (Vec<Half<'a>>, Vec<Half<'a>>) =
        halves.into_iter().partition(|half| half.side == Side::Sender);
    let end = |half: &Half<'_>| half.end_ms + offsets[half.clock];
    let length = |half: &Half<'_>| half.end_ms - half.start_ms;
    let mut pairings = Vec::new();
    for &sender in &senders {
        let fits = |it: &&Half<'a>| it.key == sender.key && length(it) <= length(&sender);
        let distance = |it: &Half<'_>| (end(it) - end(&sender)).abs();
        let mut fitting = receivers.iter().filter(fits);
        let receiver = if sender.key.kind == MessageKind::Vote && sender.key.is_granted {
            // A vote is granted only once, so this choice need not depend on the observer's clock.
            fitting.next()
        } else {
            fitting.min_by(|a, b| distance(a).total_cmp(&distance(b)))
        };
        pairings.push(match receiver {
            Some(&receiver) => Pairing::Both { sender, receiver },
            None => Pairing::One(sender),
        });
    }
    for (index, &receiver) in receivers.iter().enumerate() {
        // The two copies of a hedged request may get different responses.
        let is_sent = |sender: &Half<'a>| {
            RequestKey { is_granted: receiver.key.is_granted, ..sender.key } == receiver.key
        };
        let is_repeated = receivers[..index].iter().any(|other| other.key == receiver.key);
        if !senders.iter().any(is_sent) && !is_repeated {
            pairings.push(Pairing::One(receiver));
        }
    }
    pairings
}

/// Moves clocks forward until each receiver's record lies within its sender's. This is the
/// Bellman-Ford algorithm for a system of difference constraints. Without a solution, it only gets
/// near one.
fn correct(offsets: &mut [f64], pairings: &[Pairing<'_>]) {
    for _ in 0..offsets.len() {
        for pairing in pairings {
            let Pairing::Both { sender, receiver } = pairing else { continue };
            let sent_ms = sender.start_ms + offsets[sender.clock];
            offsets[receiver.clock] = offsets[receiver.clock].max(sent_ms - receiver.start_ms);
            let replied_ms = receiver.end_ms + offsets[receiver.clock];
            offsets[sender.clock] = offsets[sender.clock].max(replied_ms - sender.end_ms);
        }
    }
}

/// Moves all paired clocks back by the same amount. `correct` only moves clocks forward, so one
/// slow reading would make all nodes late.
///
/// The most precise clock returns to where the observer has read it, but no clock gets earlier than
/// its own reading allows.
fn anchor(offsets: &mut [f64], pairings: &[Pairing<'_>], histories: &[AlignedHistory]) {
    let mut clocks = BTreeSet::new();
    for pairing in pairings {
        if let Pairing::Both { sender, receiver } = pairing {
            clocks.extend([sender.clock, receiver.clock]);
        }
    }
    let error_ms = |clock: &usize| histories[*clock].error_ms_max;
    let Some(most_precise) = clocks.iter().min_by(|a, b| error_ms(a).total_cmp(&error_ms(b)))
    else {
        return;
    };
    let moved_ms = |clock: &usize| offsets[*clock] - histories[*clock].started_ms;
    let slack_ms = |clock: &usize| moved_ms(clock) + error_ms(clock);
    let back_ms = clocks.iter().map(slack_ms).fold(moved_ms(most_precise), f64::min);
    for clock in clocks {
        offsets[clock] -= back_ms;
    }
}

fn exchange<'a>(pairing: &Pairing<'a>, offsets: &[f64]) -> Exchange<'a> {
    let span =
        |half: &Half<'_>| (half.start_ms + offsets[half.clock], half.end_ms + offsets[half.clock]);
    let (Pairing::Both { sender: outer, .. } | Pairing::One(outer)) = pairing;
    let (sent_ms, returned_ms) = span(outer);
    let (arrived_ms, replied_ms) = match pairing {
        Pairing::Both { receiver, .. } => span(receiver),
        Pairing::One(_) => (sent_ms, returned_ms),
    };
    let within = |at_ms: f64| at_ms.max(sent_ms).min(returned_ms);
    let RequestKey { kind, from, to, term, is_granted } = outer.key;
    Exchange {
        kind,
        from,
        to,
        term,
        is_granted,
        sent_ms,
        arrived_ms: within(arrived_ms),
        replied_ms: within(replied_ms),
        returned_ms,
    }
}
