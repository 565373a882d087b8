//! Logs this node's elections, and records why voters denied it their vote. This helps to diagnose
//! a cluster without a leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use stegcluster_api::cluster::{DenialReason, VoteDenial};
use stegcluster_api::ident::NodeName;
use stegcluster_platform::clock::{self, Instant};

use super::types::{TypeConfig, position};
use crate::peer::PeerError;

/// What a node asks the voters for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Ballot {
    /// Whether they would vote for it. That is no election, and begins no term.
    #[display("pre-vote")]
    PreVote,
    /// Their vote in an election.
    #[display("vote")]
    Vote,
}

#[derive(Debug)]
struct Denial {
    at: Instant,
    ballot: Ballot,
    public: VoteDenial,
}

/// The newest request of this node that some voters have denied, or have not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeniedRequest {
    /// The term that this node wanted to lead.
    pub term: u64,
    /// What it asked for.
    pub ballot: Ballot,
    /// The number of those voters.
    pub denials: usize,
}

/// The voters that denied this node's latest vote request, with their reasons. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct VoteDenials {
    by_voter: Arc<Mutex<BTreeMap<NodeName, Denial>>>,
    /// The term of the last election that was logged.
    logged_term: Arc<AtomicU64>,
}

impl VoteDenials {
    /// Logs the start of the election to which `request` belongs, once for all voters.
    pub fn log_election(&self, request: &VoteRequest<TypeConfig>) {
        let term = request.vote.leader_id.term;
        if self.logged_term.fetch_max(term, Ordering::Relaxed) >= term {
            return;
        }
        let is_first = position(request.last_log_id.as_ref()).term == 0;
        if is_first || request.leadership_transfer_from.is_some() {
            tracing::info!(term, "starting election for term {term}");
        } else {
            tracing::warn!(term, "detected leader timeout, starting election for term {term}");
        }
    }

    /// Records the response of `voter` to a vote or pre-vote request.
    pub fn record(
        &self,
        ballot: Ballot,
        voter: &NodeName,
        request: &VoteRequest<TypeConfig>,
        response: &Result<VoteResponse<TypeConfig>, PeerError>,
    ) {
        let denied = match response {
            Ok(response) if response.vote_granted => None,
            Ok(response) => Some(denial_reason(request, response)),
            Err(error) => Some((DenialReason::NoResponse, error.to_string())),
        };
        let mut by_voter = self.by_voter.lock();
        match denied {
            None => drop(by_voter.remove(voter)),
            Some((reason, cause)) => {
                let term = request.vote.leader_id.term;
                // A node without a quorum repeats its pre-vote, so log only changes.
                let old =
                    by_voter.get(voter).map(|old| (old.public.term, old.ballot, old.public.reason));
                if old != Some((term, ballot, reason)) {
                    let outcome = if reason == DenialReason::NoResponse {
                        format!("no {ballot} from")
                    } else {
                        format!("{ballot} denied by")
                    };
                    tracing::info!(peer = %voter, term, cause, "{outcome} {voter} for term {term}");
                }
                let public = VoteDenial { by: voter.clone(), term, reason, cause };
                by_voter.insert(voter.clone(), Denial { at: clock::now(), ballot, public });
            }
        }
    }

    /// Forgets the denials that came before `over_since`, and those of `last_won_term` and earlier
    /// terms. Returns the others, sorted by voter name.
    pub fn of_present_election(
        &self,
        over_since: Option<Instant>,
        last_won_term: u64,
    ) -> Vec<VoteDenial> {
        let mut by_voter = self.by_voter.lock();
        by_voter.retain(|_, it| Some(it.at) >= over_since && it.public.term > last_won_term);
        by_voter.values().map(|denial| denial.public.clone()).collect()
    }

    /// Returns the newest request among the denials that are not forgotten.
    pub fn newest_request(&self) -> Option<DeniedRequest> {
        let by_voter = self.by_voter.lock();
        let requests = by_voter.values().map(|denial| (denial.public.term, denial.ballot));
        let (term, ballot) = requests.clone().max()?;
        let denials = requests.filter(|request| *request == (term, ballot)).count();
        Some(DeniedRequest { term, ballot, denials })
    }
}

/// Infers why a vote was denied. If terms and logs do not explain it, the voter must have had
/// recent contact with a leader. A voter that has just started assumes that it had.
fn denial_reason(
    request: &VoteRequest<TypeConfig>,
    response: &VoteResponse<TypeConfig>,
) -> (DenialReason, String) {
    let theirs = position(response.last_log_id.as_ref());
    let ours = position(request.last_log_id.as_ref());
    let our_term = request.vote.leader_id.term;
    let their_term = response.vote.leader_id.term;
    if theirs > ours {
        let cause = format!(
            "its log is newer (it ends with entry {} of term {}, here with entry {} of term {})",
            theirs.index, theirs.term, ours.index, ours.term
        );
        (DenialReason::NewerLog, cause)
    } else if their_term > our_term {
        (DenialReason::NewerTerm, format!("it is in term {their_term} already"))
    } else if their_term == our_term && response.vote.leader_id != request.vote.leader_id {
        let cause = "it voted for another node in this term".to_owned();
        (DenialReason::VotedForAnother, cause)
    } else {
        (
            DenialReason::HasLeader,
            "it had recent contact with a leader, or has just started".to_owned(),
        )
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::raft::types::{LogId, Vote};

    fn leader(term: u64, node: u64) -> openraft::impls::leader_id_std::LeaderId<u64, u64> {
        openraft::impls::leader_id_std::LeaderId::new(term, node)
    }

    fn log(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(leader(term, 1).to_committed(), index))
    }

    #[test]
    fn reason_is_inferred_from_the_response() {
        let request = VoteRequest::new(Vote::new(3, 1), log(2, 9));
        let response = |vote, log| {
            let vote = Vote { leader_id: vote, committed: false };
            Ok(VoteResponse { vote, vote_granted: false, last_log_id: log })
        };
        let cases = [
            (
                response(leader(2, 2), log(2, 12)),
                "its log is newer (it ends with entry 12 of term 2",
            ),
            (response(leader(5, 2), log(2, 9)), "it is in term 5 already"),
            (response(leader(3, 2), log(2, 9)), "it voted for another node in this term"),
            (
                response(leader(2, 2), log(1, 4)),
                "it had recent contact with a leader, or has just started",
            ),
        ];
        let denials = VoteDenials::default();
        let voter: NodeName = "n2".parse().unwrap();
        for (response, expected) in cases {
            denials.record(Ballot::Vote, &voter, &request, &response);
            let listed = denials.of_present_election(None, 2);
            assert_eq!((listed.len(), listed[0].term), (1, 3));
            assert!(listed[0].cause.starts_with(expected), "{}", listed[0].cause);
        }
        let refused = response(leader(2, 2), log(1, 4));
        let later = clock::now() + std::time::Duration::from_secs(60);
        for (over_since, last_won_term) in [(Some(later), 2), (None, 3)] {
            denials.record(Ballot::Vote, &voter, &request, &refused);
            assert_eq!(denials.of_present_election(over_since, last_won_term), []);
        }
        denials.record(Ballot::Vote, &voter, &request, &refused);
        let vote = Vote::new(3, 1);
        let granted = VoteResponse { vote, vote_granted: true, last_log_id: None };
        denials.record(Ballot::Vote, &voter, &request, &Ok(granted));
        assert_eq!(denials.of_present_election(None, 2), []);

        // A denied pre-vote does not count against the election that follows it.
        denials.record(Ballot::PreVote, &voter, &request, &refused);
        denials.record(Ballot::Vote, &"n3".parse().unwrap(), &request, &refused);
        let newest = DeniedRequest { term: 3, ballot: Ballot::Vote, denials: 1 };
        assert_eq!(denials.newest_request(), Some(newest));
    }
}
