//! Words each step of a failover for a reader who is learning Raft.

use stegcluster_api::failover::{Step, format_ms};
use stegcluster_api::ident::{NodeName, counted};

use super::{Cause, Fault};

/// A step before it is worded.
#[derive(Debug, Clone, Copy)]
pub(super) enum Happening<'a> {
    Fault(Fault<'a>),
    Suspicion {
        node: &'a NodeName,
        leader: &'a NodeName,
        probes: usize,
        is_refused: bool,
    },
    Agreement {
        node: &'a NodeName,
        with: &'a NodeName,
        leader: &'a NodeName,
    },
    Transfer {
        from: &'a NodeName,
        to: &'a NodeName,
    },
    Candidacy {
        candidate: &'a NodeName,
        term: u64,
    },
    Vote {
        voter: &'a NodeName,
        candidate: &'a NodeName,
        term: u64,
        is_granted: bool,
    },
    Victory {
        leader: &'a NodeName,
        term: u64,
    },
    FirstCommit {
        leader: &'a NodeName,
    },
    WritesResume {
        pause_ms: f64,
    },
    /// A later pause that was longer than that of the election.
    WritesPauseAgain {
        pause_ms: f64,
    },
    Restart {
        node: &'a NodeName,
    },
    Restoration {
        node: &'a NodeName,
    },
    CaughtUp {
        node: &'a NodeName,
    },
}

impl Happening<'_> {
    pub fn step(self, at_ms: f64) -> Step {
        let label = self.label();
        Step {
            at_ms,
            node: self.node().cloned(),
            sentence: format!("{label}{}.", self.reason()),
            label,
            mark: self.mark().map(str::to_owned),
        }
    }

    fn node(&self) -> Option<&NodeName> {
        match *self {
            Self::Fault(fault) => Some(fault.node),
            Self::Suspicion { node, .. }
            | Self::Agreement { node, .. }
            | Self::Transfer { from: node, .. }
            | Self::Candidacy { candidate: node, .. }
            | Self::Vote { voter: node, .. }
            | Self::Victory { leader: node, .. }
            | Self::FirstCommit { leader: node }
            | Self::Restart { node }
            | Self::Restoration { node }
            | Self::CaughtUp { node } => Some(node),
            Self::WritesResume { .. } | Self::WritesPauseAgain { .. } => None,
        }
    }

    fn mark(self) -> Option<&'static str> {
        match self {
            Self::Fault(fault) => Some(fault.cause.predicate()),
            Self::FirstCommit { .. } => Some("commits"),
            Self::Restart { .. } => Some("starts again"),
            Self::Restoration { .. } => Some("is restored"),
            Self::CaughtUp { .. } => Some("has caught up"),
            Self::Suspicion { .. }
            | Self::Agreement { .. }
            | Self::Transfer { .. }
            | Self::Candidacy { .. }
            | Self::Vote { .. }
            | Self::Victory { .. }
            | Self::WritesResume { .. }
            | Self::WritesPauseAgain { .. } => None,
        }
    }

    fn label(self) -> String {
        match self {
            Self::Fault(fault) => format!("{} {}", fault.node, fault.cause.predicate()),
            Self::Suspicion { node, leader, .. } => format!("{node} cannot reach {leader}"),
            Self::Agreement { node, with, leader } => {
                format!("{node} agrees with {with} that {leader} is dead")
            }
            Self::Transfer { from, to } => format!("{from} asks {to} to take over"),
            Self::Candidacy { candidate, term } => {
                format!("{candidate} stands for election in term {term}")
            }
            Self::Vote { voter, candidate, is_granted: true, .. } => {
                format!("{voter} votes for {candidate}")
            }
            Self::Vote { voter, candidate, .. } => format!("{voter} denies {candidate} its vote"),
            Self::Victory { leader, term } => format!("{leader} is elected for term {term}"),
            Self::FirstCommit { leader } => format!("{leader} commits its first entry"),
            Self::WritesResume { pause_ms } => {
                format!("writes resume after a pause of {}", format_ms(pause_ms))
            }
            Self::WritesPauseAgain { pause_ms } => {
                format!("writes pause again, for {}", format_ms(pause_ms))
            }
            Self::Restart { node } => format!("{node} starts again"),
            Self::Restoration { node } => format!("the fault of {node} ends"),
            Self::CaughtUp { node } => format!("{node} has caught up"),
        }
    }

    /// Returns the rest of the sentence that begins with the label.
    fn reason(self) -> String {
        match self {
            Self::Fault(fault) => fault.cause.consequence().to_owned(),
            Self::Suspicion { probes, is_refused, .. } => {
                let outcome = if is_refused { "found its process gone" } else { "got no response" };
                let probes = counted(probes, "probe");
                format!(" ({probes} {outcome}), which is how a follower notices that its leader is gone")
            }
            Self::Agreement { .. } => {
                ", and a majority must agree first, so that one bad link cannot unseat a healthy leader".into()
            }
            Self::Transfer { .. } => ", so that nobody has to wait for a timeout".into(),
            Self::Candidacy { .. } => {
                " and votes for itself; the new term tells every node that the old leader is out of date".into()
            }
            Self::Vote { candidate, term, is_granted: true, .. } => format!(
                ", because it has voted for nobody else in term {term} and {candidate} has a log as new as \
                 its own, so the winner has every committed entry"
            ),
            Self::Vote { .. } => {
                ", because a node votes only once in a term, and not for an older log or against a live leader"
                    .into()
            }
            Self::Victory { .. } => {
                " with the votes of a majority, and since two majorities always share a node, this term has no \
                 other leader"
                    .into()
            }
            Self::FirstCommit { .. } => {
                " once a majority has stored it, which also commits all earlier entries of its log; writes that \
                 wait can travel right behind it".into()
            }
            Self::WritesResume { .. } => {
                ", because a write is acknowledged only when a leader has it on a majority of the nodes".into()
            }
            Self::WritesPauseAgain { .. } => ", which is longer than the election took".into(),
            Self::Restart { .. } => " as a follower, because only an election makes a leader".into(),
            Self::Restoration { .. } => {
                ", and any message with a newer term makes it a follower".into()
            }
            Self::CaughtUp { .. } => {
                ": it has the new leader's entries in place of any of its own that were never committed".into()
            }
        }
    }
}

impl Cause {
    fn predicate(self) -> &'static str {
        match self {
            Self::Crash => "crashes",
            Self::Stop => "is told to stop",
            Self::Freeze => "freezes",
            Self::Isolation => "is isolated",
            Self::Transfer => "begins to step down",
            Self::Silence => "falls silent",
        }
    }

    fn consequence(self) -> &'static str {
        match self {
            Self::Crash => {
                ", and writes need a leader and a majority of the nodes, so the others must manage without it"
            }
            Self::Stop | Self::Transfer => {
                ", and if a node leaves on purpose while it leads, it first picks its successor"
            }
            Self::Freeze | Self::Silence => {
                ", and the others cannot tell that from a slow network, so they must wait for their timeouts"
            }
            Self::Isolation => {
                " from the others; it still believes that it leads, but without a majority it can commit nothing"
            }
        }
    }
}
