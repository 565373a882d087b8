//! Judges a cluster by one node's status. `stegcluster status` and the dashboard both show this
//! verdict. Begin with [`ClusterStatus::outlook`].

use crate::cluster::{ClusterStatus, Health, NodeMode, NodeStatus, Verdict, majority};
use crate::ident::counted;

/// What the cluster can do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlook {
    /// The nodes have not founded a cluster yet.
    NotFormed,
    /// It stores no records.
    NoQuorum,
    /// It has no working leader, but a majority responds. Writes wait for the election.
    Electing,
    /// Most voters are silent, and the leader needs about two seconds to notice that.
    InDoubt,
    /// It works, and has only one node.
    SingleNode,
    /// It works, and survives the loss of this many nodes.
    CanLose(u32),
}

impl Outlook {
    /// Returns the last clause in the first line of `stegcluster status`.
    pub fn clause(self) -> String {
        match self {
            Self::NotFormed | Self::NoQuorum => "no quorum".to_owned(),
            Self::Electing => "writes wait for an election".to_owned(),
            Self::InDoubt => "quorum in doubt".to_owned(),
            Self::SingleNode => "a single node: no redundancy".to_owned(),
            Self::CanLose(more) => format!("can lose {more} more"),
        }
    }
}

impl ClusterStatus {
    /// Returns the health of the cluster, as far as the sender of this status knows.
    pub fn health(&self) -> Health {
        if !self.quorum || self.leader_id.is_none() {
            Health::NoQuorum
        } else if self.healthy {
            Health::Healthy
        } else {
            Health::Degraded
        }
    }

    /// Returns what the cluster can do now.
    pub fn outlook(&self) -> Outlook {
        let responds = self.has_majority(|voter| voter.responds);
        let can_elect = self.has_majority(|voter| voter.healthy && voter.mode != NodeMode::Solo);
        match self.health() {
            _ if self.cluster_uuid.is_none() => Outlook::NotFormed,
            Health::NoQuorum if can_elect && !self.is_from_solo_node() => Outlook::Electing,
            Health::NoQuorum => Outlook::NoQuorum,
            _ if self.nodes.len() == 1 => Outlook::SingleNode,
            _ if !responds => Outlook::InDoubt,
            _ => Outlook::CanLose(self.can_lose),
        }
    }

    /// Returns true if most voters are such that `counts`.
    pub fn has_majority(&self, counts: impl Fn(&NodeStatus) -> bool) -> bool {
        let voters = self.nodes.iter().filter(|node| node.voter);
        voters.clone().filter(|voter| counts(voter)).count() >= majority(voters.count())
    }

    fn is_from_solo_node(&self) -> bool {
        self.own().is_some_and(|own| own.mode == NodeMode::Solo)
    }

    /// Returns this status with its [`Verdict`].
    #[must_use]
    pub fn with_verdict(self) -> Self {
        let leader = self.leader_id.as_ref().map_or("No node", |leader| leader.as_str());
        let leads = format!("{leader} leads.");
        let (title, outlook): (String, String) = match self.outlook() {
            Outlook::NotFormed => {
                ("No cluster yet.".into(), "The cluster has not formed yet.".into())
            }
            Outlook::NoQuorum => (
                "No quorum.".into(),
                "Writes fail until more than half of the nodes (a quorum) reach each other again."
                    .into(),
            ),
            Outlook::Electing => {
                ("Electing a leader.".into(), "Writes wait for the election.".into())
            }
            Outlook::InDoubt => (
                "Quorum in doubt.".into(),
                "Too few nodes respond, so the cluster may be unable to store new records.".into(),
            ),
            Outlook::SingleNode if self.healthy => {
                (format!("{leader} is healthy."), "It is the only node.".into())
            }
            Outlook::SingleNode => (leads, "It is the only node.".into()),
            Outlook::CanLose(0) => {
                (leads, "If one more node fails, the cluster cannot store new records.".into())
            }
            Outlook::CanLose(more) => {
                (leads, format!("The cluster survives the loss of {}.", counted(more, "node")))
            }
        };
        let outlook = match self.is_from_solo_node() {
            true => "Embed and Extract work, but make no records.".to_owned(),
            false => outlook,
        };
        Self { verdict: Some(Verdict { health: self.health(), title, outlook }), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ident::ClusterUuid;

    /// Returns the status of n1, to which the first `responding` of three voters respond.
    fn status(quorum: bool, responding: usize) -> ClusterStatus {
        let node = |(number, name): (usize, &str)| NodeStatus {
            voter: true,
            responds: number < responding,
            healthy: number < responding,
            mode: NodeMode::Normal,
            ..NodeStatus::unknown(name.parse().unwrap(), "", "")
        };
        ClusterStatus {
            cluster_uuid: Some(ClusterUuid(uuid::Uuid::nil())),
            node: "n1".parse().ok(),
            leader_id: "n1".parse().ok(),
            quorum,
            nodes: ["n1", "n2", "n3"].into_iter().enumerate().map(node).collect(),
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn election_is_no_outage_and_a_silent_majority_is_no_margin() {
        let title = |status: ClusterStatus| status.with_verdict().verdict.unwrap().title;
        assert_eq!(title(status(true, 2)), "n1 leads.");
        assert_eq!(title(status(true, 1)), "Quorum in doubt.");
        assert_eq!(title(status(false, 2)), "Electing a leader.");
        assert_eq!(title(status(false, 1)), "No quorum.");
        let mut solo = status(false, 3);
        solo.nodes[0].mode = NodeMode::Solo;
        assert_eq!(title(solo), "No quorum.");
    }
}
