//! Moves Raft's configuration towards the membership table, one step at a time. Every leader does
//! this, and keeps no state of its own between two steps.

use std::collections::BTreeSet;
use std::time::Duration;

use stegcluster_api::ident::{NodeName, RaftId};

use super::table_changes::{Members, MembersError, NodeReports};
use crate::ledger::membership::{Change, IdStatus, Membership, MembershipTable};
use crate::raft::{ConfigChange, Consensus};
use crate::view::{Member, RaftConfig, VOTERS_MAX, majority};

/// The interval between attempts while a step has to wait, for example for a learner to catch up.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// After this many attempts without a step, the leader warns, and uses [`STALLED_INTERVAL`].
const STALLED_ATTEMPTS: u64 = 100;
const STALLED_INTERVAL: Duration = Duration::from_secs(1);
/// A voter that is missing for this long gives its vote to a running non-voter. A restart is
/// faster.
const ABSENT_AFTER: Duration = Duration::from_secs(5);
/// How often the leader looks for what only time changes: absences, and expired invitations.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// What the leader knows about the nodes, apart from the table and the configuration.
#[derive(Debug, Clone)]
struct Observations {
    leader: RaftId,
    responding: BTreeSet<RaftId>,
    caught_up: BTreeSet<RaftId>,
    /// The members that have been missing for [`ABSENT_AFTER`].
    absent: BTreeSet<RaftId>,
    /// The members that respond, with their current addresses.
    located: Vec<Member>,
    reports: NodeReports,
}

/// The leader's next action.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Configure(ConfigChange),
    /// The leader itself must go.
    TransferLeadership,
    /// The member still has its data, so nobody may replace it.
    WithdrawInvitation(NodeName),
}

/// Returns the next step towards the table, or `None` if there is none or it has to wait.
fn next_step(table: &MembershipTable, config: &RaftConfig, seen: &Observations) -> Option<Step> {
    // If a leader fails in joint consensus, commits keep needing the old voters, which may be gone.
    let voters = config.voter_sets.last()?;
    if config.voter_sets.len() > 1 {
        return Some(Step::Configure(ConfigChange::SetVoters(voters.clone())));
    }
    update_node(table, config, seen)
        .or_else(|| drop_node(table, config, voters, seen))
        .or_else(|| add_learner(table, config, seen))
        .or_else(|| demote(voters, seen))
        .or_else(|| promote(table, config, voters, seen))
        .or_else(|| demote_absent(table, config, voters, seen))
        .or_else(|| withdraw_invitation(table, seen))
}

fn withdraw_invitation(table: &MembershipTable, seen: &Observations) -> Option<Step> {
    let is_back = |(_, entry): &(&NodeName, Membership)| {
        entry.invitation().is_some()
            && entry.raft_id().is_some_and(|id| seen.responding.contains(&id))
    };
    let (name, _) = table.entries().find(is_back)?;
    Some(Step::WithdrawInvitation(name.clone()))
}

/// The stored address is where a node looks first after its start.
fn update_node(table: &MembershipTable, config: &RaftConfig, seen: &Observations) -> Option<Step> {
    let has_moved = |member: &&Member| {
        let is_elsewhere = |listed: &Member| {
            listed.raft_addr != member.raft_addr || listed.http_addr != member.http_addr
        };
        config.member(member.raft_id).is_some_and(is_elsewhere)
            && !table.status(&member.name, member.raft_id).is_dismissed()
    };
    let moved = seen.located.iter().find(has_moved)?;
    Some(Step::Configure(ConfigChange::SetNode(moved.clone())))
}

/// A voter that must go first becomes a learner. A replaced voter goes before its successor comes:
/// it does not respond, so the cluster tolerates no fewer failures without it.
fn drop_node(
    table: &MembershipTable,
    config: &RaftConfig,
    voters: &BTreeSet<RaftId>,
    seen: &Observations,
) -> Option<Step> {
    let must_go = |member: &&Member| table.status(&member.name, member.raft_id).is_dismissed();
    for member in config.members.iter().filter(must_go) {
        if !member.voter {
            return Some(Step::Configure(ConfigChange::RemoveLearner(member.raft_id)));
        }
        if let Some(step) = without_voter(voters, member.raft_id, seen) {
            return Some(step);
        }
    }
    None
}

/// Returns the step that takes the vote from `voter`, if a majority of the others responds.
fn without_voter(voters: &BTreeSet<RaftId>, voter: RaftId, seen: &Observations) -> Option<Step> {
    let mut remaining = voters.clone();
    remaining.remove(&voter);
    if remaining.intersection(&seen.responding).count() < majority(remaining.len()) {
        return None;
    }
    if voter == seen.leader {
        return Some(Step::TransferLeadership);
    }
    Some(Step::Configure(ConfigChange::SetVoters(remaining)))
}

/// A node's report shows that it has started Raft, and where it runs.
fn add_learner(table: &MembershipTable, config: &RaftConfig, seen: &Observations) -> Option<Step> {
    let is_missing = |member: &&Member| {
        table.status(&member.name, member.raft_id) == IdStatus::Active
            && config.members.iter().all(|listed| listed.name != member.name)
    };
    let missing = seen.reports.values().find(is_missing)?;
    Some(Step::Configure(ConfigChange::SetNode(missing.clone())))
}

/// A cluster has too many voters if it was formed with them. The earliest members keep their votes.
fn demote(voters: &BTreeSet<RaftId>, seen: &Observations) -> Option<Step> {
    if voters.len() <= VOTERS_MAX {
        return None;
    }
    let latest = *voters.last()?;
    // Writes must survive the next failure, unless this vote is lost anyway.
    let others_responding =
        voters.intersection(&seen.responding).filter(|id| **id != latest).count();
    if seen.responding.contains(&latest) && others_responding <= majority(voters.len() - 1) {
        return None;
    }
    without_voter(voters, latest, seen)
}

/// Returns the non-voters that could vote now.
fn ready_learners(
    table: &MembershipTable,
    config: &RaftConfig,
    seen: &Observations,
) -> Vec<RaftId> {
    let is_ready = |member: &&Member| {
        !member.voter
            && table.status(&member.name, member.raft_id) == IdStatus::Active
            && seen.responding.contains(&member.raft_id)
            && seen.caught_up.contains(&member.raft_id)
    };
    config.members.iter().filter(is_ready).map(|member| member.raft_id).collect()
}

/// Frees the vote of an absent voter for a non-voter that runs, as dqlite does. The absent node
/// stays a member, and gets a vote again when it is back and one is free.
fn demote_absent(
    table: &MembershipTable,
    config: &RaftConfig,
    voters: &BTreeSet<RaftId>,
    seen: &Observations,
) -> Option<Step> {
    if ready_learners(table, config, seen).is_empty() {
        return None;
    }
    let absent = voters.intersection(&seen.absent).find(|id| !seen.responding.contains(id))?;
    without_voter(voters, *absent, seen)
}

fn promote(
    table: &MembershipTable,
    config: &RaftConfig,
    voters: &BTreeSet<RaftId>,
    seen: &Observations,
) -> Option<Step> {
    let ready = ready_learners(table, config, seen);
    if voters.len() >= VOTERS_MAX {
        return None;
    }
    let mut enlarged = voters.clone();
    enlarged.insert(*ready.first()?);

    // Writes must survive the next failure. Two voters cannot meet this rule, and are exempt.
    let spare = usize::from(enlarged.len() > 2);
    if enlarged.intersection(&seen.responding).count() < majority(enlarged.len()) + spare {
        return None;
    }
    Some(Step::Configure(ConfigChange::SetVoters(enlarged)))
}

/// Takes the next step whenever this node leads. Runs until Raft stops.
///
/// # Cancel safety
/// Safe: the next leader continues from the table and the configuration.
pub async fn converge(members: Members, consensus: Consensus) {
    let mut views = consensus.views();
    let mut tables = consensus.tables();
    let mut reports = members.reports.subscribe();
    let mut attempts = 0;
    loop {
        if !views.borrow_and_update().is_leader() {
            // These nodes may tell another leader something newer.
            members.reports.send_replace(NodeReports::new());
            attempts = 0;
            if views.wait_for(|view| view.is_leader()).await.is_err() {
                return;
            }
        }
        let table = std::sync::Arc::clone(&tables.borrow_and_update());
        members.reports.send_if_modified(|reports| {
            reports.retain(|id, report| !table.status(&report.name, *id).is_dismissed());
            false
        });
        let config = consensus.raft_config();
        let all: BTreeSet<RaftId> = config.members.iter().map(|member| member.raft_id).collect();
        let absent = consensus.missing_for(ABSENT_AFTER);
        let best_case = Observations {
            leader: consensus.me(),
            responding: &all - &absent,
            caught_up: all,
            absent,
            located: consensus.located_members(),
            reports: reports.borrow_and_update().clone(),
        };

        if !consensus.has_current_format() || next_step(&table, &config, &best_case).is_some() {
            let cause = match take_step(&members).await {
                Ok(Progress::Stepped) => {
                    attempts = 0;
                    continue;
                }
                Ok(Progress::Waiting) => "too few nodes respond, or a learner is behind".to_owned(),
                Err(error) => error.to_string(),
            };
            attempts += 1;
            if attempts == STALLED_ATTEMPTS {
                tracing::warn!(cause, "a membership change is waiting; see stegcluster status");
            }
        } else {
            attempts = 0;
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                Ok(()) = tables.changed() => {}
                Ok(()) = reports.changed() => {}
                () = tokio::time::sleep(IDLE_INTERVAL) => {}
            }
            continue;
        }
        let interval = if attempts < STALLED_ATTEMPTS { RETRY_INTERVAL } else { STALLED_INTERVAL };
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            Ok(()) = tables.changed() => attempts = 0,
        }
    }
}

enum Progress {
    Stepped,
    Waiting,
}

async fn take_step(members: &Members) -> Result<Progress, MembersError> {
    let consensus = members.leader().await?;
    members.store_table(consensus).await?;
    let view = consensus.view();
    let responding = consensus.responding(view.members.iter()).await;
    let caught_up = responding.iter().copied().filter(|id| consensus.is_caught_up(*id)).collect();
    let seen = Observations {
        leader: consensus.me(),
        responding,
        caught_up,
        absent: consensus.missing_for(ABSENT_AFTER),
        located: consensus.located_members(),
        reports: members.reports.borrow().clone(),
    };
    // Another leader may have changed the configuration during the poll.
    if consensus.view().term != view.term {
        return Err(MembersError::NotLeader);
    }
    let table = consensus.table();
    let config = consensus.raft_config();
    match next_step(&table, &config, &seen) {
        None => return Ok(Progress::Waiting),
        Some(Step::Configure(change)) => {
            check_invariants(&table, &config, &change);
            log_change(&config, &change);
            consensus.change_config(change).await?;
        }
        Some(Step::TransferLeadership) => {
            consensus.transfer_leadership(None).await?;
        }
        Some(Step::WithdrawInvitation(name)) => {
            tracing::info!(peer = %name, "{name} is back, so its invitation is withdrawn");
            members.change(consensus, &table, &name, Change::Invite { invitation: None }).await?;
        }
    }
    Ok(Progress::Stepped)
}

/// Asserts what Raft's safety and the table demand of each change.
fn check_invariants(table: &MembershipTable, config: &RaftConfig, change: &ConfigChange) {
    match (change, config.voter_sets.as_slice()) {
        (ConfigChange::SetNode(node), _) => assert!(
            !table.status(&node.name, node.raft_id).is_dismissed(),
            "a dismissed Raft id never comes back"
        ),
        (ConfigChange::SetVoters(new), [old]) => {
            assert_eq!(new.symmetric_difference(old).count(), 1, "one voter changes at a time");
            assert!(!new.is_empty(), "a cluster keeps a voter");
            assert!(new.len() <= old.len().max(VOTERS_MAX), "no voter is added beyond the limit");
        }
        // This finishes a joint configuration.
        (ConfigChange::SetVoters(_), _) => {}
        (ConfigChange::RemoveLearner(id), sets) => assert!(
            sets.iter().all(|voters| !voters.contains(id)),
            "a voter becomes a learner before it goes"
        ),
    }
}

fn log_change(config: &RaftConfig, change: &ConfigChange) {
    match change {
        ConfigChange::SetNode(member) if config.member(member.raft_id).is_some() => {
            tracing::debug!(peer = %member.name, addr = member.raft_addr, "storing a new address");
        }
        ConfigChange::SetNode(member) => {
            tracing::info!(peer = %member.name, "adding the node as a learner");
        }
        ConfigChange::SetVoters(voters) => {
            let voters = config.members.iter().filter(|member| voters.contains(&member.raft_id));
            let voters = itertools::join(voters.map(|voter| &voter.name), ", ");
            tracing::info!(voters, "changing the voters");
        }
        ConfigChange::RemoveLearner(raft_id) => {
            let peer = config.member(*raft_id).map(|member| member.name.as_str());
            tracing::info!(peer, "dropping the node from Raft's configuration");
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_platform::auth::{InvitationId, InvitationTerms};

    use super::*;
    use crate::ledger::membership::tests::{change, founded, join, name};
    use crate::view::testing::member;

    /// A table, and a configuration that follows it. `n1` leads.
    struct Model {
        table: MembershipTable,
        config: RaftConfig,
        seen: Observations,
    }

    impl Model {
        fn founded(founders: u64) -> Self {
            let ids: BTreeSet<RaftId> = (1..=founders).map(RaftId).collect();
            let members = (1..=founders).map(|id| member(id, name(id).as_str())).collect();
            let seen = Observations {
                leader: RaftId(1),
                responding: ids.clone(),
                caught_up: ids.clone(),
                absent: BTreeSet::new(),
                located: Vec::new(),
                reports: NodeReports::new(),
            };
            Self {
                table: founded(founders),
                config: RaftConfig { voter_sets: vec![ids], members },
                seen,
            }
        }

        fn join(&mut self, node: u64) {
            change(&mut self.table, node, join(u128::from(node)));
            let id = self.table.get(&name(node)).and_then(Membership::raft_id).unwrap();
            let member = Member { voter: false, ..member(id.0, name(node).as_str()) };
            self.seen.reports.insert(id, member);
            self.seen.responding.insert(id);
            self.seen.caught_up.insert(id);
        }

        /// Takes all possible steps. Returns the Raft ids of the voters, and those of the learners.
        fn converge(&mut self) -> [Vec<u64>; 2] {
            while let Some(step) = next_step(&self.table, &self.config, &self.seen) {
                let members = &mut self.config.members;
                match step {
                    Step::Configure(ConfigChange::SetNode(node)) => {
                        members.retain(|member| member.raft_id != node.raft_id);
                        members.push(node);
                    }
                    Step::Configure(ConfigChange::SetVoters(voters)) => {
                        members.iter_mut().for_each(|it| it.voter = voters.contains(&it.raft_id));
                        self.config.voter_sets = vec![voters];
                    }
                    Step::Configure(ConfigChange::RemoveLearner(id)) => {
                        members.retain(|member| member.raft_id != id);
                    }
                    Step::WithdrawInvitation(name) => {
                        let expected = self.table.get(&name);
                        self.table.apply(name, expected, Change::Invite { invitation: None });
                    }
                    Step::TransferLeadership => {
                        self.seen.leader = RaftId(self.seen.leader.0 % 2 + 1)
                    }
                }
            }
            [true, false].map(|voter| {
                let members = self.config.members.iter().filter(|member| member.voter == voter);
                members.map(|member| member.raft_id.0).collect()
            })
        }
    }

    #[test]
    fn removed_node_is_dropped_whether_it_responds_or_leads() {
        for (node, responds) in [(1, true), (3, true), (3, false)] {
            let mut model = Model::founded(3);
            change(&mut model.table, node, Change::Remove);
            if !responds {
                model.seen.responding.remove(&RaftId(node));
            }
            let others: Vec<u64> = (1..=3).filter(|id| *id != node).collect();
            assert_eq!(model.converge(), [others, vec![]]);
        }
    }

    #[test]
    fn voter_stays_while_the_quorum_needs_it() {
        let mut model = Model::founded(3);
        change(&mut model.table, 3, Change::Remove);
        model.seen.responding.remove(&RaftId(2));
        assert_eq!(model.converge()[0], [1, 2, 3]);
        model.seen.responding.insert(RaftId(2));
        assert_eq!(model.converge()[0], [1, 2]);
    }

    #[test]
    fn successor_takes_the_place_of_a_replaced_voter() {
        let mut model = Model::founded(3);
        model.seen.responding.remove(&RaftId(3));
        model.join(3);
        model.seen.caught_up.remove(&RaftId(4));
        assert_eq!(model.converge(), [vec![1, 2], vec![4]]);
        model.seen.caught_up.insert(RaftId(4));
        assert_eq!(model.converge(), [vec![1, 2, 4], vec![]]);
    }

    #[test]
    fn learner_waits_if_the_next_failure_would_stop_writes() {
        let mut model = Model::founded(3);
        model.seen.responding.remove(&RaftId(3));
        model.join(4);
        assert_eq!(model.converge(), [vec![1, 2, 3], vec![4]]);
    }

    #[test]
    fn running_non_voter_takes_the_vote_of_an_absent_voter() {
        for (nodes, absent, expected) in [
            (4, &[3][..], [vec![1, 2, 4], vec![3]]),
            (6, &[2], [vec![1, 3, 4, 5, 6], vec![2]]),
            (6, &[2, 3], [vec![1, 3, 4, 5, 6], vec![2]]),
            (7, &[2, 3], [vec![1, 4, 5, 6, 7], vec![2, 3]]),
            (6, &[2, 6], [vec![1, 2, 3, 4, 5], vec![6]]),
        ] {
            let founders = if nodes == 4 { 3 } else { 5 };
            let mut model = Model::founded(founders);
            (founders + 1..=nodes).for_each(|node| model.join(node));
            model.seen.responding.retain(|id| !absent.contains(&id.0));
            assert_eq!(model.converge()[0], Vec::from_iter(1..=founders), "a brief silence");
            model.seen.absent = absent.iter().copied().map(RaftId).collect();
            assert_eq!(model.converge(), expected, "{absent:?} of {nodes}");
        }
    }

    fn valid_invitation() -> Change {
        let terms = InvitationTerms { id: InvitationId(3), expires_at_ms: u64::MAX };
        Change::Invite { invitation: Some(terms) }
    }

    #[test]
    fn two_members_are_two_voters_while_a_third_is_invited() {
        let mut model = Model::founded(1);
        change(&mut model.table, 3, valid_invitation());
        model.join(2);
        assert_eq!(model.converge(), [vec![1, 2], vec![]]);
    }

    #[test]
    fn invitation_in_a_members_name_ends_when_that_member_responds() {
        let mut model = Model::founded(3);
        change(&mut model.table, 3, valid_invitation());
        for responds in [false, true] {
            model.seen.responding = (1..=2 + u64::from(responds)).map(RaftId).collect();
            model.converge();
            assert_eq!(model.table.invited_with(InvitationId(3)).is_none(), responds);
        }
    }

    #[test]
    fn five_nodes_vote_and_a_non_voter_fills_a_vacancy() {
        let mut grown = Model::founded(3);
        (4..=7).for_each(|node| grown.join(node));
        let mut founded_large = Model::founded(7);
        founded_large.seen.leader = RaftId(7);
        for mut model in [grown, founded_large] {
            assert_eq!(model.converge(), [vec![1, 2, 3, 4, 5], vec![6, 7]]);
            change(&mut model.table, 4, Change::Remove);
            model.seen.responding.remove(&RaftId(6));
            assert_eq!(model.converge(), [vec![1, 2, 3, 5, 7], vec![6]]);
        }
    }

    #[test]
    fn surplus_voter_keeps_its_vote_while_writes_need_it() {
        let mut model = Model::founded(7);
        model.seen.responding.retain(|id| !matches!(id.0, 2 | 3));
        assert_eq!(model.converge()[0].len(), 7);
        model.seen.responding.insert(RaftId(2));
        assert_eq!(model.converge()[0], [1, 2, 3, 4, 5]);
    }

    #[test]
    fn joint_configuration_is_finished_first() {
        let mut model = Model::founded(3);
        let newer = BTreeSet::from([RaftId(1), RaftId(2)]);
        model.config.voter_sets.push(newer.clone());
        let step = next_step(&model.table, &model.config, &model.seen);
        assert_eq!(step, Some(Step::Configure(ConfigChange::SetVoters(newer))));
    }
}
