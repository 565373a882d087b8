//! Tests membership changes: each one survives the loss of the leader, and a node that has
//! lost its place acknowledges nothing.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::RaftId;
use stegcluster_cluster::ledger::membership::MembershipTable;
use stegcluster_cluster::state::NodeState;
use stegcluster_config::SnapshotConfig;
use stegcluster_platform::clock;
use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, process};

use crate::clients;
use crate::cluster::Cluster;
use crate::faults::{self, Fault};
use crate::host::Host;
use crate::joining::{view, wait_until};
use crate::properties::liveness;
use crate::run::{check_final_state, scenario};
use crate::schedule::SPARES;
use crate::tasks::spawn;

const SOLO_AFTER: Duration = Duration::from_secs(5);
/// The host that has a twin. It does not lead a new cluster.
const TWINNED: usize = 2;

type Outcome = (Arc<Cluster>, Duration);

fn for_seeds<Fut>(seeds: u64, body: impl Fn(u64) -> Fut + Send + Copy + 'static)
where
    Fut: Future<Output = Outcome>,
{
    for seed in 1..=seeds {
        let outcome = scenario(seed, None, body);
        assert!(outcome.violations.is_empty(), "{}", crate::seeds::report(seed, &outcome));
    }
}

/// Starts a healthy cluster of `founders`, with a spare host and a twin.
async fn start(founders: usize) -> Arc<Cluster> {
    let solo_after = vec![Some(SOLO_AFTER); founders + SPARES];
    let cluster =
        Cluster::with_spares(&solo_after, SPARES, Some(TWINNED), SnapshotConfig::default());
    cluster.hosts.iter().for_each(|host| host.start());
    liveness::await_healthy(&cluster).await;
    Arc::new(cluster)
}

fn state(host: &Host) -> Option<NodeState> {
    host.running().map(|running| running.replica.state.get())
}

fn ensure(cluster: &Cluster, condition: bool, message: &str) {
    if !condition {
        cluster.checks.violation(message.to_owned());
    }
}

/// Isolates `host` until it is in solo mode.
async fn make_solo(cluster: &Cluster, host: usize) {
    Fault::Isolate(host).begin(cluster).await;
    let host = &cluster.hosts[host];
    wait_until(|| state(host) == Some(NodeState::Solo)).await;
    ensure(cluster, !clients::put_new(cluster, host).await, "a solo node acknowledged a record");
}

/// A membership change, from its first log entry to its last.
#[derive(Debug, Clone, Copy)]
enum MembershipChange {
    Add,
    Remove,
    RemoveStopped,
    Replace,
}

impl MembershipChange {
    async fn begin(self, cluster: Arc<Cluster>) {
        match self {
            Self::Add => Fault::Add(cluster.founders).begin(&cluster).await,
            Self::Remove => faults::remove(&cluster, TWINNED).await,
            Self::RemoveStopped => {
                cluster.hosts[TWINNED].kill();
                faults::remove(&cluster, TWINNED).await;
            }
            Self::Replace => Fault::Replace(2000).begin(&cluster).await,
        }
    }
}

fn table(host: &Host) -> Option<Arc<MembershipTable>> {
    Some(host.running()?.replica.consensus.get()?.table())
}

/// What interrupts a membership change.
#[derive(Debug, Clone, Copy)]
enum Interruption {
    KillLeader,
    MoveLeader,
    RotateAddresses,
}

impl Interruption {
    async fn happen(self, cluster: &Cluster, leader: usize) {
        match self {
            Self::KillLeader => {
                cluster.hosts[leader].kill();
                sim::advance(Duration::from_secs(3)).await;
                // The others may have no quorum without it.
                cluster.hosts[leader].start();
            }
            Self::MoveLeader => Fault::Move(vec![leader]).begin(cluster).await,
            Self::RotateAddresses => {
                Fault::Rotate((0..=cluster.founders).collect()).begin(cluster).await
            }
        }
    }
}

/// Interrupts `change` once `witness` has its entry number `entry`. No operator repeats
/// the change. Returns false if the change has fewer entries.
async fn interrupt(
    cluster: &Arc<Cluster>,
    interruption: Interruption,
    change: MembershipChange,
    entry: u64,
    witness: usize,
) -> bool {
    /// After this time without a new entry, the change is complete.
    const QUIET: Duration = Duration::from_secs(4);
    let leader = cluster.leader().unwrap();
    assert_ne!(leader, TWINNED);
    // No two entries then fall into one millisecond.
    faults::quality(cluster, LinkQuality { delay_ms: (2, 3), ..LinkQuality::default() });
    sim::advance(Duration::from_secs(1)).await;
    let last_index = || view(cluster, witness).unwrap().last_log.index;
    let wanted = last_index() + entry;
    let before = table(&cluster.hosts[leader]);
    spawn(change.begin(Arc::clone(cluster)));
    let deadline = clock::now() + QUIET;
    wait_until(|| last_index() >= wanted || clock::now() > deadline).await;
    let has_entry = last_index() >= wanted;
    if has_entry {
        interruption.happen(cluster, leader).await;
        sim::advance(Duration::from_secs(3)).await;
        // An entry that only the leader had may be lost with it.
        if witness != leader {
            let has_changed = table(&cluster.hosts[witness]) != before;
            ensure(cluster, has_changed, "the next leader did not continue the change");
        }
    }

    // A node whose removal has begun exits, and the operator then adds it again.
    liveness::await_healthy(cluster).await;
    check_final_state(cluster).await;
    has_entry
}

#[test]
fn each_change_survives_the_loss_of_the_leader_after_each_of_its_entries() {
    use MembershipChange::{Add, Remove, RemoveStopped, Replace};
    // With six founders, a non-voter takes the place of the voter that goes.
    for (founders, change, entries_min) in [
        (3, Add, 4),
        (5, Add, 3),
        (3, Remove, 3),
        (6, Remove, 4),
        (3, RemoveStopped, 3),
        (6, RemoveStopped, 4),
        (3, Replace, 5),
        (6, Replace, 5),
    ] {
        // The first host leads.
        for witness in [0, 1] {
            interrupt_each_entry(founders, change, entries_min, Interruption::KillLeader, witness);
        }
    }
}

#[test]
fn each_change_survives_new_addresses_after_each_of_its_entries() {
    use MembershipChange::{Add, Remove, Replace};
    for (change, entries_min) in [(Add, 4), (Remove, 3), (Replace, 5)] {
        for interruption in [Interruption::MoveLeader, Interruption::RotateAddresses] {
            interrupt_each_entry(3, change, entries_min, interruption, 1);
        }
    }
}

fn interrupt_each_entry(
    founders: usize,
    change: MembershipChange,
    entries_min: u64,
    interruption: Interruption,
    witness: usize,
) {
    for entry in 1.. {
        let (sender, has_entry) = std::sync::mpsc::sync_channel(1);
        let outcome = scenario(entry, None, move |_| async move {
            let cluster = start(founders).await;
            sender.send(interrupt(&cluster, interruption, change, entry, witness).await).unwrap();
            (cluster, Duration::ZERO)
        });
        let case = format!(
            "{interruption:?} in {change:?} among {founders}, entry {entry} on host {witness}"
        );
        assert!(outcome.violations.is_empty(), "{case}: {}", crate::seeds::report(entry, &outcome));
        if !has_entry.recv().unwrap() {
            assert!(entry > entries_min, "{case} does not exist");
            break;
        }
    }
}

#[test]
fn running_nodes_follow_each_other_and_writes_soon_resume() {
    /// A pulled cable stops writes for about 150 ms. The leader may first try a dead connection.
    const PAUSE_MAX: Duration = Duration::from_millis(500);
    for_seeds(10, |_| async {
        let cluster = start(3).await;
        for round in 0..5 {
            let leader = cluster.leader().unwrap();
            let [next, last] = [1, 2].map(|step| (leader + step) % 3);
            let fault = match round {
                0 => Fault::Move(vec![leader]),
                1 => Fault::Move(vec![next]),
                2 => Fault::Move(vec![leader, last]),
                3 => Fault::Rotate(vec![leader, last]),
                _ => Fault::Rotate(vec![leader, next, last]),
            };
            fault.begin(&cluster).await;
            let moved_at = clock::now();
            let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[next]).await;
            let pause = moved_at.elapsed();
            let is_fast = pause <= PAUSE_MAX || round >= 2;
            if !is_acknowledged || !is_fast {
                cluster.checks.violation(format!("{fault:?}: no write for {pause:?}"));
                break;
            }
            check_final_state(&cluster).await;
        }
        ensure(&cluster, cluster.members().all(|host| host.starts() == 1), "a node restarted");
        (cluster, Duration::ZERO)
    });
}

#[test]
fn votes_leave_the_smaller_side_of_a_partition() {
    for_seeds(5, |_| async {
        let cluster = start(7).await;
        let split = Fault::Split(0, 2);
        split.begin(&cluster).await;
        let has_moved =
            || cluster.votes().is_some_and(|(_, learners)| learners == [1, 2].map(RaftId));
        wait_until(has_moved).await;
        sim::advance(Duration::from_secs(1)).await;

        // Only one of the first five voters is left.
        cluster.hosts[2..4].iter().for_each(|host| host.kill());
        let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[6]).await;
        ensure(&cluster, is_acknowledged, "three running nodes have no quorum");
        split.end(&cluster).await;
        check_final_state(&cluster).await;
        (cluster, Duration::ZERO)
    });
}

#[test]
fn node_that_was_removed_in_its_absence_stops_and_acknowledges_nothing_after_a_restart() {
    for_seeds(10, |_| async {
        let cluster = start(3).await;
        let host = &cluster.hosts[TWINNED];
        make_solo(&cluster, TWINNED).await;
        faults::remove(&cluster, TWINNED).await;
        Fault::Isolate(TWINNED).end(&cluster).await;
        wait_until(|| host.is_dismissed()).await;

        Fault::Isolate(TWINNED).begin(&cluster).await;
        host.restart_dismissed();
        sim::advance(SOLO_AFTER * 2).await;
        let is_acknowledged = clients::put_new(&cluster, host).await;
        ensure(&cluster, !is_acknowledged, "a removed node acknowledged a record after a restart");
        (cluster, Duration::ZERO)
    });
}

#[test]
fn replaced_machine_stops_even_while_its_successor_is_unreachable() {
    for_seeds(10, |_| async {
        let cluster = start(3).await;
        let (twin, successor) = cluster.twins().unwrap();
        make_solo(&cluster, TWINNED).await;
        Fault::Replace(10_000).begin(&cluster).await;
        Fault::Isolate(TWINNED).end(&cluster).await;
        wait_until(|| state(successor) == Some(NodeState::Member { has_quorum: true })).await;
        let member = successor.member();
        Fault::Isolate(TWINNED).begin(&cluster).await;
        wait_until(|| twin.is_dismissed()).await;
        Fault::Isolate(TWINNED).end(&cluster).await;
        check_final_state(&cluster).await;
        ensure(&cluster, successor.member() == member, "the successor lost its place");
        (cluster, Duration::ZERO)
    });
}

#[test]
fn clone_of_a_running_member_stops() {
    for_seeds(10, |seed| async move {
        let cluster = start(3).await;
        let (twin, original) = cluster.twins().unwrap();
        if seed % 2 == 0 {
            let leader = cluster.hosts[0].running().unwrap().replica.consensus;
            let name = original.name.clone();
            let transfer =
                async move { leader.get().unwrap().transfer_leadership(Some(&name)).await };
            process::spawn_on(cluster.hosts[0].ip, transfer).await.unwrap().unwrap();
        }
        let member = original.member();
        Fault::Clone.begin(&cluster).await;
        wait_until(|| twin.is_dismissed() || original.member() != member).await;
        check_final_state(&cluster).await;
        ensure(&cluster, original.member() == member, "the original lost its place");
        (cluster, Duration::ZERO)
    });
}

/// Loses three of five disks, and recovers one survivor while the other is in solo mode.
async fn recover_beside_a_second_survivor(_seed: u64) -> Outcome {
    /// Covers a round of reports that had begun during the partition, and the next one.
    const REFUSAL_DELAY: Duration = Duration::from_secs(4);
    let cluster = start(5).await;
    let survivor = &cluster.hosts[1];
    for lost in &cluster.hosts[2..5] {
        lost.kill();
    }
    make_solo(&cluster, 1).await;
    cluster.checks.lock().lost_cluster = survivor.member().map(|(lost, _)| lost);
    cluster.hosts[0].kill();
    sim::advance(Duration::from_millis(20)).await;
    cluster.hosts[0].recover();
    cluster.hosts[0].start();
    Fault::Isolate(1).end(&cluster).await;
    sim::advance(REFUSAL_DELAY).await;
    let is_acknowledged = clients::put_new(&cluster, survivor).await;
    ensure(&cluster, !is_acknowledged, "the survivor acknowledged a record");
    let warnings = survivor.running().unwrap().replica.warnings.list();
    let is_refused = warnings.iter().any(|warning| warning.contains("refuses this one"));
    ensure(&cluster, is_refused, "the survivor does not say that its peers refuse it");

    survivor.kill();
    survivor.retire();
    cluster.hosts[2..5].iter().for_each(|lost| lost.wipe());
    check_final_state(&cluster).await;
    (cluster, Duration::ZERO)
}

#[test]
fn second_survivor_of_a_recovery_says_that_it_is_refused() {
    for_seeds(10, recover_beside_a_second_survivor);
}

#[test]
fn non_voters_serve_requests_have_solo_mode_and_may_all_stop() {
    for_seeds(5, |_| async {
        let cluster = start(7).await;
        for host in &cluster.hosts[5..7] {
            let is_acknowledged = clients::put_new(&cluster, host).await;
            let has_read = clients::read_once(&cluster, host).await;
            ensure(&cluster, is_acknowledged && has_read, "a non-voter does not serve");
        }
        make_solo(&cluster, 6).await;
        Fault::Isolate(6).end(&cluster).await;

        cluster.hosts[3..7].iter().for_each(|host| host.kill());
        sim::advance(SOLO_AFTER).await;
        let is_acknowledged = clients::put_new(&cluster, &cluster.hosts[0]).await;
        ensure(&cluster, is_acknowledged, "four extra nodes took the first three with them");
        check_final_state(&cluster).await;
        (cluster, Duration::ZERO)
    });
}
