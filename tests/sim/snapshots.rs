//! Tests a snapshot of the ledger on its way to a member that is far behind, with broken
//! connections and slow disks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use serde_json::{Value, json};
use stegcluster::api::cluster::Direction;
use stegcluster::clock;
use stegcluster::consensus::ledger::Command;
use stegcluster::consensus::ledger::export::export;
use stegcluster::consensus::peer::link::{Lane, Links};
use stegcluster::consensus::view::Member;
use stegcluster::host::net::dial::streamed;
use stegcluster::host::net::faults::{Gate, Target};
use stegcluster::host::store::Column;
use stegcluster::node::Replica;
use stegcluster::observe::traffic::Kind;
use stegcluster::record::Durability;
use stegcluster::sim::net::{self, Quality};
use stegcluster::sim::{self, disk, process};
use tokio::sync::mpsc;

use crate::clients;
use crate::cluster::Cluster;
use crate::joining::{NEWCOMER, SMALL_LOG, newcomer_votes, three_and_a_newcomer, until};
use crate::properties::liveness;
use crate::run::scenario;

/// Returns a snapshot of the leader's current ledger.
fn snapshot(core: &Replica) -> Vec<u8> {
    let store = core.store();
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

/// Sends `body` as the leader does, and closes the connection after `within`. If `body` is not the
/// `whole` ledger, the stream ends with an error.
async fn send(core: Replica, to: Member, body: Vec<u8>, whole: bool, within: Duration) {
    // Do not use the leader's own gate, because it blocks the leader's normal messages to this
    // follower.
    let links = Links::new(core.rt.clone(), core.links.sender().clone(), Gate::default());
    let link = links.to_member(to.raft_id, &to.raft_addr, Lane::Snapshot);
    let (sender, mut chunks) = mpsc::channel(2);
    process::spawn(async move {
        for chunk in body.chunks(64 * 1024) {
            if sender.send(Ok(Bytes::copy_from_slice(chunk))).await.is_err() {
                return;
            }
        }
        if !whole {
            sim::pass(Duration::from_millis(20)).await;
            let _ = sender.send(Err(io::ErrorKind::ConnectionReset.into())).await;
        }
    });
    let body = streamed(stream::poll_fn(move |context| chunks.poll_recv(context)));
    let sending = link.call_streaming::<Value>("/raft/snapshot", body, within, || {});
    let _ = tokio::time::timeout(within, sending).await;
}

#[test]
fn a_follower_keeps_its_ledger_when_connections_break_under_snapshots() {
    for again in ["nothing", "a part", "all"] {
        let outcome = scenario(1, None, move |_| async move {
            let cluster = Arc::new(Cluster::new(&[None; 3], Default::default()));
            cluster.hosts.iter().for_each(|host| host.start());
            liveness::await_whole(&cluster).await;
            let leader = Arc::clone(&cluster.hosts[cluster.leader().unwrap()]);
            let behind = Arc::clone(&cluster.hosts[(cluster.leader().unwrap() + 1) % 3]);
            let core = leader.running().unwrap().core;
            let view = core.views.borrow().clone();
            let to = view.members.iter().find(|member| member.name == behind.name).unwrap();
            let target = Target { name: to.name.clone(), raft_addr: to.raft_addr.clone() };
            core.links.gate().shut_some(vec![target], Direction::Both);
            for _ in 0..1500 {
                clients::put_new(&cluster, &leader, Durability::Quorum).await.unwrap();
            }

            let body = snapshot(&core);
            let send_from_leader = async |bytes: &[u8], whole, within| {
                let sending = send(core.clone(), to.clone(), bytes.to_vec(), whole, within);
                process::spawn_on(leader.ip, sending).await.unwrap();
            };
            // The import takes half a second, and so does the installation. The connection ends
            // during the installation.
            disk::slow_down(behind.ip, 500, 500);
            send_from_leader(&body, true, Duration::from_millis(750)).await;
            disk::mend(behind.ip);
            let within = Duration::from_secs(9);
            match again {
                "a part" => send_from_leader(&body[..body.len() / 8], false, within).await,
                "all" => send_from_leader(&body, true, within).await,
                _ => {}
            }
            sim::pass(Duration::from_secs(2)).await;

            core.links.gate().open();
            liveness::await_whole(&cluster).await;
            clients::put_new(&cluster, &behind, Durability::Quorum).await;
            clients::read_once(&cluster, &behind).await;
            let (expected, held) = (clients::ledger_of(&leader), clients::ledger_of(&behind));
            if held != expected {
                let records =
                    |ledger: Option<(u64, Vec<_>)>| ledger.map(|(count, all)| (count, all.len()));
                cluster.checks.violation(format!(
                    "the leader counts and holds {:?} records, the follower {:?}",
                    records(expected),
                    records(held)
                ));
            }
            (cluster, Duration::ZERO)
        });
        assert!(outcome.violations.is_empty(), "{again}: {:#?}", outcome.violations);
    }
}

#[test]
fn a_large_ledger_reaches_a_slow_node_while_writes_go_on() {
    let outcome = scenario(1, None, move |_| async move {
        let cluster = three_and_a_newcomer(SMALL_LOG).await;
        let leader = cluster.leader().unwrap();
        let (host, newcomer) = (Arc::clone(&cluster.hosts[leader]), &cluster.hosts[NEWCOMER]);
        let core = host.running().unwrap().core;
        let consensus = core.late.get().unwrap();
        for batch in 0..20 {
            let put = |number: u32| {
                let id = format!("old-{batch:02}-{number:04}").parse().unwrap();
                Command::Put { record: clients::record(id, "", &host) }
            };
            let commands: Vec<_> = process::enter(host.ip, || (0..1000).map(put).collect());
            let put = consensus.propose_all(commands).await;
            assert!(put.iter().all(Result::is_ok));
        }

        let mut sent = core.links.traffic().watch();
        let snapshots = |sent: Vec<_>| {
            sent.iter()
                .any(|sent: &stegcluster::observe::traffic::Sent| sent.kind == Kind::Snapshot)
        };
        let slow = |ms| {
            net::set_quality(host.ip, newcomer.ip, Quality { delay_ms: (ms, ms), loss_percent: 0 })
        };
        slow(30);
        newcomer.start();
        while !snapshots(sent.news()) {
            sim::pass(Duration::from_millis(1)).await;
        }
        // The connection is open now. From here on, each piece takes long, but arrives.
        sim::pass(Duration::from_millis(40)).await;
        slow(20_000);
        let began = clock::now();
        let held = || clients::ledger_of(newcomer).map_or(0, |(count, _)| count);
        while held() == 0 && began.elapsed() < Duration::from_secs(500) {
            clients::put_new(&cluster, &host, Durability::Quorum).await.unwrap();
            sim::pass(Duration::from_secs(1)).await;
        }
        let took = began.elapsed();
        println!("the ledger was on its way for {took:?}");
        assert!(took > Duration::from_secs(150));
        if held() == 0 {
            cluster.checks.violation("the ledger did not arrive".into());
        }
        slow(1);
        until(|| newcomer_votes(&cluster, leader) == Some(true)).await;
        liveness::await_whole(&cluster).await;
        (cluster, Duration::ZERO)
    });
    assert!(outcome.violations.is_empty(), "{:#?}", outcome.violations);
}
