//! Hands leadership over to a voter that answers, has an up-to-date log and a healthy disk. Begin
//! with [`Consensus::hand_over`].
//!
//! openraft's transfer cannot be undone: once it has started, the old leader accepts no more
//! entries. So this node first asks every voter how fit it is. If the chosen voter does not take
//! over in time, the next one is told to do so.

use std::cmp::Reverse;
use std::time::Duration;

use itertools::Itertools as _;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};

use super::Consensus;
use super::types::position;
use crate::api::cluster::Transferred;
use crate::clock;
use crate::config::Timings;
use crate::consensus::peer::PeerError;
use crate::consensus::peer::link::Lane;
use crate::consensus::view::{LeaderView, Member};
use crate::host::store::Room;
use crate::ident::{LogPosition, NodeName, Term};

pub const FITNESS: &str = "/raft/fitness";

/// How long the voters may take to say how fit they are.
const ANSWER_MAX: Duration = Duration::from_millis(300);
/// How long a successor has to take over. This is enough for three round trips in a wide-area
/// network and two slow fsyncs.
const TURN: Duration = Duration::from_secs(1);
/// How many voters are told to take over, one after the other.
const TURNS: usize = 2;
/// How long to wait for an ordinary election if no successor took over. With the preset `wan`, that
/// election takes longer. But a leader that stops must not wait for it: once its process has ended,
/// the others elect a leader at once.
const REST: Duration = Duration::from_secs(2);
/// A voter is unfit if its current write has taken longer than this: its disk may be stuck.
const STALLED_MS_MAX: f64 = 100.0;
/// A voter is unfit if more log entries than this are missing: clients would wait while it catches
/// up.
const BEHIND_MAX: u64 = 1000;

/// How often this node asks the voters who leads now, while it waits for a successor. It needs
/// their answer if its own disk is stuck: it cannot follow a new leader before it has saved its
/// vote.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// A voter's own report: how fit it is to lead, and which leader it follows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fitness {
    pub term: Term,
    pub leader: Option<NodeName>,
    pub last_log: LogPosition,
    /// Age of its oldest unfinished write, in milliseconds; 0 if there is none.
    pub stalled_ms: f64,
    /// Its disk has little or no free space.
    #[serde(default)]
    pub disk_full: bool,
}

impl Fitness {
    /// Returns true if the voter's disk is neither slow nor full.
    pub fn disk_works(&self, timings: &Timings) -> bool {
        !self.disk_full && self.stalled_ms < timings.fsync_handover_ms as f64
    }
}

/// Why the requested hand-over failed. Another node may lead now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandOverError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("a hand-over is under way already")]
    Busy,
    #[error("{name} is not a voter of this cluster; the voters are {voters}")]
    NoSuchVoter { name: NodeName, voters: String },
    #[error("no other voter can lead now: {cause}")]
    NoSuccessor { cause: String },
    #[error("{name} cannot lead now: {cause}")]
    Unfit { name: NodeName, cause: String },
    #[error("{asked} did not take over in time; {leader} leads term {term} instead")]
    Another { asked: NodeName, leader: NodeName, term: Term },
    #[error("no other node took over within {} ms; stegcluster status shows who leads", .0.as_millis())]
    TooSlow(Duration),
    #[error("consensus has stopped: {0}")]
    Stopped(String),
}

/// A voter, and how fit it is to lead, or why it did not answer.
pub(super) type Asked = (Member, Result<Fitness, PeerError>);

impl Consensus {
    /// Returns how fit this node is to lead.
    pub fn fitness(&self) -> Fitness {
        let last_log = position(self.raft.data_metrics().borrow_watched().last_log.as_ref());
        let age = self.writing_since().map(|since| since.elapsed());
        let view = self.view();
        Fitness {
            term: view.term,
            leader: view.leader_member().map(|leader| leader.name.clone()),
            last_log,
            stalled_ms: age.map_or(0.0, clock::millis),
            disk_full: self.parts.disk.room() != Room::Enough,
        }
    }

    /// Returns true while this node hands its leadership over.
    pub fn is_handing_over(&self) -> bool {
        self.handing_over.available_permits() == 0
    }

    /// Hands leadership to `to`, or to the fittest voter, and waits until that node leads. If `to`
    /// does not take over in time, another fit voter is told to do so. The result is then an error,
    /// but the cluster is not left without a leader.
    ///
    /// # Errors
    /// See [`HandOverError`]. After `Another` and `TooSlow` this node no longer leads.
    ///
    /// # Cancel safety
    /// Once a voter was told to take over, the hand-over takes place even if this future is
    /// dropped.
    pub async fn hand_over(&self, to: Option<&NodeName>) -> Result<Transferred, HandOverError> {
        let _only_one = self.handing_over.try_acquire().map_err(|_| HandOverError::Busy)?;
        let view = self.view();
        let from = match view.leader_member() {
            Some(leader) if view.i_lead() => leader.name.clone(),
            _ => return Err(HandOverError::NotLeader),
        };
        if to == Some(&from) {
            return outcome(from.clone(), None, from, view.term, Duration::ZERO);
        }
        let asked = self.ask(view.voters(), ANSWER_MAX).await;
        if followed(&asked, view.term).is_some() {
            return Err(HandOverError::NotLeader);
        }
        let successors = successors(asked, to, self.fitness().last_log, &view)?;
        let started = clock::now();
        for successor in successors.iter().take(TURNS) {
            tracing::info!(peer = %successor.name, term = view.term.0, "handing leadership over");
            let ordered = self.raft.trigger().transfer_leader(successor.raft_id.0).await;
            ordered.map_err(|fatal| HandOverError::Stopped(fatal.to_string()))?;
            if let Some((leader, term)) = self.next_leader(&view, TURN).await {
                return outcome(from, to, leader, term, started.elapsed());
            }
            tracing::warn!(peer = %successor.name, "the voter did not take over in time");
        }
        // The transfer cannot be undone. Wait until the followers' own timers elect a leader.
        match self.next_leader(&view, REST).await {
            Some((leader, term)) => outcome(from, to, leader, term, started.elapsed()),
            None => Err(HandOverError::TooSlow(started.elapsed())),
        }
    }

    /// Asks all `voters` except this node at once how fit they are. This also opens the connections
    /// that the order to take over will use.
    pub(super) async fn ask<'a>(
        &self,
        voters: impl Iterator<Item = &'a Member>,
        within: Duration,
    ) -> Vec<Asked> {
        let asking = voters.filter(|voter| voter.raft_id != self.me()).map(|voter| async move {
            let link = self.parts.links.to_member(voter.raft_id, &voter.raft_addr, Lane::Vote);
            (voter.clone(), link.call::<_, Fitness>(FITNESS, &(), within).await)
        });
        futures_util::future::join_all(asking).await
    }

    /// Waits until a later term than that of `before` has a leader, and returns that leader.
    /// Watches this node's own view, and also asks the other voters. Returns `None` after `within`.
    async fn next_leader(&self, before: &LeaderView, within: Duration) -> Option<(NodeName, Term)> {
        let mut views = self.views();
        let seen = async {
            let next = views.wait_for(|view| view.term > before.term && view.leader.is_some());
            let view = next.await.ok()?;
            view.leader_member().map(|leader| (leader.name.clone(), view.term))
        };
        let told = async {
            loop {
                tokio::time::sleep(ASK_INTERVAL).await;
                let asked = self.ask(before.voters(), ANSWER_MAX).await;
                if let Some(next) = followed(&asked, before.term) {
                    return next;
                }
            }
        };
        tokio::select! {
            seen = seen => seen,
            told = told => Some(told),
            () = tokio::time::sleep(within) => None,
        }
    }
}

/// Returns the leader that some voter follows in a later term than `term`, if there is one.
fn followed(asked: &[Asked], term: Term) -> Option<(NodeName, Term)> {
    let said = asked.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let later = said.filter(|fitness| fitness.term > term);
    later
        .filter_map(|fitness| Some((fitness.leader.clone()?, fitness.term)))
        .max_by_key(|(_, term)| *term)
}

fn outcome(
    from: NodeName,
    asked: Option<&NodeName>,
    to: NodeName,
    term: Term,
    took: Duration,
) -> Result<Transferred, HandOverError> {
    match asked {
        Some(asked) if *asked != to => {
            Err(HandOverError::Another { asked: asked.clone(), leader: to, term })
        }
        _ => Ok(Transferred {
            old_leader: from,
            new_leader: to,
            term: term.0,
            took_ms: clock::millis(took),
        }),
    }
}

/// Returns why this voter should not lead now, or `None` if it is fit.
fn unfit(answer: &Result<Fitness, PeerError>, ours: LogPosition) -> Option<String> {
    match answer {
        Err(error) => Some(error.to_string()),
        Ok(fitness) if fitness.stalled_ms > STALLED_MS_MAX => {
            Some(format!("its disk has not finished a write for {:.0} ms", fitness.stalled_ms))
        }
        Ok(fitness) if fitness.disk_full => Some("its disk is full".to_owned()),
        Ok(fitness) => {
            let behind = ours.index.saturating_sub(fitness.last_log.index);
            (behind > BEHIND_MAX).then(|| {
                format!("its log is {behind} entries behind; try again when it has caught up")
            })
        }
    }
}

/// Returns the fit voters, best first: `to` if it is given, then the newest log, then the lowest
/// number.
fn successors(
    asked: Vec<Asked>,
    to: Option<&NodeName>,
    ours: LogPosition,
    view: &LeaderView,
) -> Result<Vec<Member>, HandOverError> {
    if let Some(name) = to {
        let Some((_, answer)) = asked.iter().find(|(voter, _)| voter.name == *name) else {
            let voters = view.voters().map(|voter| voter.name.as_str()).join(", ");
            return Err(HandOverError::NoSuchVoter { name: name.clone(), voters });
        };
        if let Some(cause) = unfit(answer, ours) {
            return Err(HandOverError::Unfit { name: name.clone(), cause });
        }
    }
    let mut fit = Vec::new();
    let mut causes = Vec::new();
    for (voter, answer) in asked {
        match (unfit(&answer, ours), answer) {
            (None, Ok(fitness)) => fit.push((voter, fitness.last_log)),
            (cause, _) => causes.push(format!("{}: {}", voter.name, cause.unwrap_or_default())),
        }
    }
    if fit.is_empty() {
        let cause = if causes.is_empty() {
            "this node is the only one".to_owned()
        } else {
            causes.join("; ")
        };
        return Err(HandOverError::NoSuccessor { cause });
    }
    fit.sort_by_key(|(voter, last_log)| {
        (to != Some(&voter.name), Reverse(*last_log), voter.raft_id)
    });
    Ok(fit.into_iter().map(|(voter, _)| voter).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ident::RaftId;

    fn voter(number: u64) -> Member {
        Member {
            raft_id: RaftId(number),
            name: format!("n{number}").parse().unwrap(),
            http_addr: String::new(),
            raft_addr: String::new(),
            voter: true,
        }
    }

    fn answered(number: u64, index: u64, stalled_ms: f64) -> Asked {
        let last_log = LogPosition { term: 3, index };
        let leader = Some("n1".parse().unwrap());
        (
            voter(number),
            Ok(Fitness { term: Term(3), leader, last_log, stalled_ms, disk_full: false }),
        )
    }

    fn silent(number: u64) -> Asked {
        let peer = format!("n{number}");
        (voter(number), Err(PeerError::Timeout { peer, ms: 300 }))
    }

    fn choose(asked: Vec<Asked>, to: Option<&str>) -> Result<Vec<String>, HandOverError> {
        let to = to.map(|name| name.parse().unwrap());
        let members = asked.iter().map(|(voter, _)| voter.clone()).chain([voter(1)]).collect();
        let view = LeaderView { members, ..LeaderView::default() };
        let ours = LogPosition { term: 3, index: 5000 };
        let chosen = successors(asked, to.as_ref(), ours, &view)?;
        Ok(chosen.iter().map(|member| member.name.to_string()).collect())
    }

    #[test]
    fn the_best_log_goes_first_then_the_lowest_number() {
        let asked = vec![answered(2, 4998, 0.0), answered(4, 5000, 0.0), answered(3, 5000, 3.0)];
        assert_eq!(choose(asked.clone(), None).unwrap(), ["n3", "n4", "n2"]);
        assert_eq!(choose(asked, Some("n2")).unwrap(), ["n2", "n3", "n4"]);
    }

    #[test]
    fn who_is_silent_stalled_or_far_behind_is_passed_over() {
        let mut full = answered(6, 5000, 0.0);
        full.1.as_mut().unwrap().disk_full = true;
        let asked = vec![silent(2), answered(3, 5000, 400.0), answered(4, 3999, 0.0), full];
        let with_one = [asked.clone(), vec![answered(5, 4000, 0.0)]].concat();
        assert_eq!(choose(with_one, None).unwrap(), ["n5"]);
        let error = choose(asked.clone(), None).unwrap_err().to_string();
        for part in [
            "n2: n2 did not answer",
            "n3: its disk",
            "n4: its log is 1001 entries",
            "n6: its disk is full",
        ] {
            assert!(error.contains(part), "{error}");
        }
        for (to, part) in [("n2", "300 ms"), ("n3", "400 ms"), ("n4", "1001 entries behind")] {
            let error = choose(asked.clone(), Some(to)).unwrap_err();
            assert!(matches!(error, HandOverError::Unfit { .. }), "{error:?}");
            assert!(error.to_string().contains(part), "{error}");
        }
    }

    #[test]
    fn who_is_no_voter_is_told_who_is() {
        let error = choose(vec![answered(2, 5000, 0.0)], Some("n9")).unwrap_err();
        assert!(error.to_string().contains("n9 is not a voter"), "{error}");
        assert!(error.to_string().contains("n2, n1"), "{error}");
        let alone = choose(Vec::new(), None).unwrap_err();
        assert!(alone.to_string().contains("the only one"), "{alone}");
    }

    #[test]
    fn a_successor_is_known_by_those_who_follow_it() {
        let mut asked = vec![answered(2, 5000, 0.0), silent(3), answered(4, 5000, 0.0)];
        assert_eq!(followed(&asked, Term(3)), None);
        let Ok(fitness) = &mut asked[2].1 else { panic!("it answered") };
        fitness.term = Term(4);
        fitness.leader = None;
        assert_eq!(followed(&asked, Term(3)), None, "a candidate is no leader");
        let Ok(fitness) = &mut asked[0].1 else { panic!("it answered") };
        (fitness.term, fitness.leader) = (Term(4), Some("n2".parse().unwrap()));
        assert_eq!(followed(&asked, Term(3)), Some(("n2".parse().unwrap(), Term(4))));
    }

    #[test]
    fn another_leader_than_the_one_asked_for_is_an_error() {
        let name = |name: &str| name.parse::<NodeName>().unwrap();
        let took = Duration::from_millis(7);
        let asked = name("n2");
        let error = outcome(name("n1"), Some(&asked), name("n3"), Term(4), took).unwrap_err();
        assert!(error.to_string().contains("n3 leads term 4"), "{error}");
        assert!(outcome(name("n1"), Some(&asked), asked.clone(), Term(4), took).is_ok());
    }
}
