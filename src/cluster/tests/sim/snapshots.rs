//! Tests snapshot transfer to a lagging member, with connection resets and slow disks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use serde_json::{Value, json};
use stegcluster_api::admin::Direction;
use stegcluster_api::traffic::RpcKind;
use stegcluster_cluster::ledger::Command;
use stegcluster_cluster::ledger::export::export;
use stegcluster_cluster::peer::link::{Lane, Links};
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::Column;
use stegcluster_cluster::view::Member;
use stegcluster_platform::clock;
use stegcluster_platform::net::dial::streamed;
use stegcluster_platform::net::faults::{FaultGate, IsolatedPeer};
use stegcluster_platform::sim::net::{self, LinkQuality};
use stegcluster_platform::sim::{self, disk, process};
use tokio::sync::mpsc;

use crate::clients;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::joining::{JOINER, SMALL_LOG, cluster_with_joiner, joiner_is_voter, wait_until};
use crate::properties::liveness;
use crate::run::scenario;
use crate::scenarios::{ensure, with_seeds};

/// Returns a snapshot of the leader's current ledger.
fn snapshot(replica: &Replica) -> Vec<u8> {
    let store = replica.store();
    let get = |key: &[u8]| -> Value {
        serde_json::from_slice(&store.get(Column::Meta, key).unwrap().unwrap()).unwrap()
    };
    let applied = get(b"raft/applied");
    let meta =
        json!({ "last_log_id": applied["applied"], "last_membership": applied["membership"] });
    let head = json!({ "vote": get(b"raft/vote"), "meta": meta });
    let mut body = serde_json::to_vec(&head).unwrap();
    body.push(b'\n');
    let reading = store.view(&mut |view| {
        export(view, &mut |chunk| {
            body.extend(chunk);
            true
        })
    });
    reading.unwrap();
    body
}

/// Blocks the leader's traffic with `follower`, and returns that member.
fn cut_off(leader: &Replica, follower: &Host) -> Member {
    let view = leader.views.borrow().clone();
    let member = view.members.iter().find(|member| member.name == follower.name).unwrap();
    let target = IsolatedPeer { name: member.name.clone(), raft_addr: member.raft_addr.clone() };
    leader.links.faults().block_peers(vec![target], Direction::Both);
    member.clone()
}

/// What follows the last byte of a stream.
enum Ending {
    Complete,
    Reset,
    /// The connection stays open, as if the sender had lost its power or its address.
    Silence,
}

/// Sends `body` as a snapshot from the leader, and disconnects after `timeout`.
async fn send(replica: Replica, to: Member, body: Vec<u8>, ending: Ending, timeout: Duration) {
    // Bypass the leader's fault gate, which blocks its traffic to this follower.
    let links =
        Links::new(replica.rt.clone(), replica.links.sender().clone(), FaultGate::default());
    let link = links.to_member(to.raft_id, &to.raft_addr, Lane::Snapshot);
    let (sender, mut chunks) = mpsc::channel(2);
    process::spawn(async move {
        for chunk in body.chunks(64 * 1024) {
            if sender.send(Ok(Bytes::copy_from_slice(chunk))).await.is_err() {
                return;
            }
        }
        match ending {
            Ending::Complete => {}
            Ending::Reset => {
                sim::advance(Duration::from_millis(20)).await;
                let _ = sender.send(Err(io::ErrorKind::ConnectionReset.into())).await;
            }
            Ending::Silence => sender.closed().await,
        }
    });
    let body = streamed(stream::poll_fn(move |context| chunks.poll_recv(context)));
    let sending = link.call_streaming::<Value>("/raft/snapshot", body, timeout, || {}, |_| {});
    let _ = tokio::time::timeout(timeout, sending).await;
}

#[test]
fn follower_ledger_survives_interrupted_snapshots() {
    for resend in ["nothing", "a part", "all"] {
        let outcome = scenario(1, None, move |_| async move {
            let cluster = Arc::new(Cluster::new(&[None; 3], Default::default()));
            cluster.hosts.iter().for_each(|host| host.start());
            liveness::await_healthy(&cluster).await;
            let leader = Arc::clone(&cluster.hosts[cluster.leader().unwrap()]);
            let behind = Arc::clone(&cluster.hosts[(cluster.leader().unwrap() + 1) % 3]);
            let replica = leader.running().unwrap().replica;
            let to = cut_off(&replica, &behind);
            for _ in 0..1500 {
                assert!(clients::put_new(&cluster, &leader).await);
            }

            let body = snapshot(&replica);
            let send_from_leader = async |bytes: &[u8], ending, timeout| {
                let sending = send(replica.clone(), to.clone(), bytes.to_vec(), ending, timeout);
                process::spawn_on(leader.ip, sending).await.unwrap();
            };
            // Import and installation take 500 ms each. Disconnect during the installation.
            disk::slow_down(behind.ip, 500, 500);
            send_from_leader(&body, Ending::Complete, Duration::from_millis(750)).await;
            disk::repair(behind.ip);
            let timeout = Duration::from_secs(9);
            match resend {
                "a part" => send_from_leader(&body[..body.len() / 8], Ending::Reset, timeout).await,
                "all" => send_from_leader(&body, Ending::Complete, timeout).await,
                _ => {}
            }
            sim::advance(Duration::from_secs(2)).await;

            replica.links.faults().restore();
            liveness::await_healthy(&cluster).await;
            clients::put_new(&cluster, &behind).await;
            clients::read_once(&cluster, &behind).await;
            let expected = clients::ledger_of(&leader);
            let stored = clients::ledger_of(&behind);
            if stored != expected {
                let records =
                    |ledger: Option<(u64, Vec<_>)>| ledger.map(|(count, all)| (count, all.len()));
                cluster.checks.violation(format!(
                    "the leader counts and holds {:?} records, the follower {:?}",
                    records(expected),
                    records(stored)
                ));
            }
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{resend}: {:#?}", outcome.violations);
    }
}

#[test]
fn silent_snapshot_gives_way_to_the_next() {
    with_seeds(1, 3, |cluster, leader| async move {
        let [leader, behind] = [leader, (leader + 1) % 3].map(|index| &cluster.hosts[index]);
        let replica = leader.running().unwrap().replica;
        let to = cut_off(&replica, behind);
        assert!(clients::put_new(&cluster, leader).await);
        sim::advance(Duration::from_secs(1)).await;

        let body = snapshot(&replica);
        let part = body[..body.len() - 1].to_vec();
        let silent =
            send(replica.clone(), to.clone(), part, Ending::Silence, Duration::from_secs(60));
        process::spawn_on(leader.ip, silent);
        sim::advance(Duration::from_secs(1)).await;
        assert!(clients::ledger_of(behind) != clients::ledger_of(leader));
        let receiver = behind.running().unwrap().replica;
        let snapshot_bytes = || receiver.consensus.get().unwrap().snapshot_bytes();
        assert!(snapshot_bytes() > 0);

        let next = send(replica, to, body, Ending::Complete, Duration::from_secs(6));
        process::spawn_on(leader.ip, next).await.unwrap();
        let is_installed = clients::ledger_of(behind) == clients::ledger_of(leader);
        ensure(&cluster, is_installed, || "the silent snapshot blocks the next".into());
        assert_eq!(snapshot_bytes(), 0);
    });
}

#[test]
fn large_snapshot_reaches_a_slow_node_during_writes() {
    /// The initial window of 16 KiB alone takes 375 ms on this link.
    const SMOOTHED_DELAY_MAX: Duration = Duration::from_millis(600);
    let outcome = scenario(1, None, move |_| async move {
        let cluster = cluster_with_joiner(SMALL_LOG).await;
        let leader = cluster.leader().unwrap();
        let host = Arc::clone(&cluster.hosts[leader]);
        let newcomer = &cluster.hosts[JOINER];
        let replica = host.running().unwrap().replica;
        let consensus = replica.consensus.get().unwrap();
        for batch in 0..20 {
            let put = |number: u32| {
                let id = format!("old-{batch:02}-{number:04}").parse().unwrap();
                Command::Put { record: clients::record(id, "", &host) }
            };
            let commands: Vec<_> = process::enter(host.ip, || (0..1000).map(put).collect());
            let put = consensus.propose_all(commands).await;
            assert!(put.iter().all(Result::is_ok));
        }

        let mut sent = replica.links.traffic().watch();
        let snapshots = |sent: Vec<_>| {
            sent.iter()
                .any(|sent: &stegcluster_api::traffic::TrafficDelta| sent.kind == RpcKind::Snapshot)
        };
        let limit = |kbit_per_s| {
            let quality = LinkQuality { kbit_per_s, ..LinkQuality::default() };
            net::set_quality(host.ip, newcomer.ip, quality);
        };
        limit(Some(350));
        newcomer.start();
        while !snapshots(sent.take_deltas()) {
            sim::advance(Duration::from_millis(1)).await;
        }
        let started = clock::now();
        let stored = || clients::ledger_of(newcomer).map_or(0, |(count, _)| count);
        while stored() == 0 && started.elapsed() < Duration::from_secs(500) {
            assert!(clients::put_new(&cluster, &host).await);
            sim::advance(Duration::from_secs(1)).await;
            // Without pacing, the queue of this link would grow to many seconds.
            let view = replica.views.borrow().clone();
            let links =
                view.members.iter().filter_map(|it| replica.links.round_trip(&it.raft_addr));
            let delay = links.map(|link| link.smoothed).max().unwrap();
            assert!(delay < SMOOTHED_DELAY_MAX, "the snapshot delays messages by {delay:?}");
        }
        let elapsed = started.elapsed();
        println!("the snapshot transfer took {elapsed:?}");
        assert!(elapsed > Duration::from_secs(150));
        if stored() == 0 {
            cluster.checks.violation("the ledger did not arrive".into());
        }
        limit(None);
        wait_until(|| joiner_is_voter(&cluster, leader) == Some(true)).await;
        liveness::await_healthy(&cluster).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{:#?}", outcome.violations);
}
