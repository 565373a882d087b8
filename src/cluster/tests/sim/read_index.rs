//! Tests that a linearizable read confirms leadership only with messages sent after it started.
//!
//! The leader is real. Its two fake followers accept every request, and the test controls when
//! their responses arrive.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use serde_json::{Value, json};
use stegcluster_api::ident::RaftId;
use stegcluster_cluster::ledger::Command;
use stegcluster_cluster::peer::envelope::LocalPeer;
use stegcluster_cluster::peer::frames::{FrameReader, encode_frame};
use stegcluster_cluster::peer::routes::{Access, Rejection, Routes, streamed};
use stegcluster_cluster::raft::testing::start_leader;
use stegcluster_cluster::view::Member;
use stegcluster_platform::auth::PeerAuth;
use stegcluster_platform::net;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::net::handshake::PortSecurity;
use stegcluster_platform::net::serve::ServeLimits;
use stegcluster_platform::sim::mutation::Bug;
use stegcluster_platform::sim::{self, process};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::disk::SimStore;
use crate::run::scenario;
use crate::scenarios::ensure;

/// Effectively unlimited for this test.
const RESPONSES_MAX: usize = 10_000;

#[derive(Clone)]
struct FakeFollower {
    /// Number of entries received.
    entries: watch::Sender<usize>,
    /// Permits for responses to appends that carry entries.
    appends: Arc<Semaphore>,
    /// Permits for all other responses.
    heartbeats: Arc<Semaphore>,
}

async fn take_permit(permits: &Semaphore) {
    permits.acquire().await.unwrap().forget();
}

impl FakeFollower {
    /// Blocks all responses until permits are added.
    fn pause(&self) {
        self.appends.forget_permits(RESPONSES_MAX);
        self.heartbeats.forget_permits(RESPONSES_MAX);
    }

    async fn append(&self, message: Value) -> Value {
        let entries = message["entries"].as_array().unwrap().len();
        self.entries.send_modify(|all| *all += entries);
        take_permit(if entries > 0 { &self.appends } else { &self.heartbeats }).await;
        json!("Success")
    }

    fn routes(&self) -> Routes {
        let mut routes = Routes::default();
        for path in ["/raft/vote", "/raft/pre-vote"] {
            routes.json(path, Access::Joiners, |_, request: Value| async move {
                let vote = &request["vote"];
                let last = &request["last_log_id"];
                Ok(json!({ "vote": vote, "vote_granted": true, "last_log_id": last }))
            });
        }
        // The leader asks this of a follower whose vote arrives after the victory.
        routes.json("/raft/voter-status", Access::Joiners, |_, (): ()| async {
            let last_log = json!({ "term": 0, "index": 0 });
            Ok(json!({
                "term": 1, "leader": null, "last_log": last_log, "committed": 0,
                "stalled_ms": 0.0, "disk_full": false,
            }))
        });
        let this = self.clone();
        routes.json("/raft/append", Access::Joiners, move |_, message: Value| {
            let this = this.clone();
            async move { Ok(this.append(message).await) }
        });
        let this = self.clone();
        routes.raw("/raft/append-all", Access::Joiners, move |_, body| {
            let state = (FrameReader::new(body.incoming), this.clone());
            let responses = stream::unfold(state, |(mut frames, this)| async move {
                let json = frames.next().await.ok()??;
                let response = this.append(serde_json::from_slice(&json).unwrap()).await;
                Some((Ok(encode_frame(&response).unwrap()), (frames, this)))
            });
            async move { Ok::<_, Rejection>(streamed(responses)) }
        });
        let this = self.clone();
        routes.json("/raft/follows", Access::Joiners, move |_, _: Value| {
            let this = this.clone();
            async move {
                take_permit(&this.heartbeats).await;
                Ok(true)
            }
        });
        routes
    }

    fn start(ip: IpAddr, name: &str) -> Self {
        let permits = || Arc::new(Semaphore::new(RESPONSES_MAX));
        let this =
            Self { entries: watch::Sender::new(0), appends: permits(), heartbeats: permits() };
        let sender = LocalPeer::new(name.parse().unwrap());
        let service = this.routes().into_service(sender, FaultGate::default());
        process::spawn_on(ip, async move {
            let listener = net::listen(SocketAddr::new(ip, 5001), "test").await.unwrap();
            let limits = ServeLimits {
                connections_max: 64,
                buffer_bytes: 64 * 1024,
                idle_max: Duration::from_secs(60),
                linger: Duration::ZERO,
                drain_max: Duration::ZERO,
                visitor_runtime: None,
            };
            let guard = PortSecurity::Peers(PeerAuth::Open, Default::default());
            let stop = CancellationToken::new();
            net::serve::serve(listener, &FaultGate::default(), guard, limits, stop, service).await;
        });
        this
    }
}

async fn ms(ms: u64) {
    sim::advance(Duration::from_millis(ms)).await;
}

#[test]
fn response_in_flight_before_a_read_does_not_confirm_leadership() {
    assert_eq!(violations(None), Vec::<String>::new());
    // Random seeds rarely find this bug, because it needs a specific message order.
    let found = violations(Some(Bug::TrustOldResponses));
    assert!(found.iter().any(|message| message.contains("a read was served")), "{found:?}");
}

fn violations(bug: Option<Bug>) -> Vec<String> {
    let outcome = scenario(1, bug, |_| async {
        let cluster = Arc::new(Cluster::new(&[None; 3], Default::default()));
        let ips: Vec<IpAddr> = cluster.hosts.iter().map(|host| host.ip).collect();
        let member = |number: usize| Member {
            raft_id: RaftId(number as u64),
            name: format!("n{number}").parse().unwrap(),
            http_addr: format!("{}:8081", ips[number - 1]),
            raft_addr: format!("{}:5001", ips[number - 1]),
            voter: true,
        };
        let followers = [FakeFollower::start(ips[1], "n2"), FakeFollower::start(ips[2], "n3")];
        let founders: Vec<Member> = (1..=3).map(member).collect();
        let leading = process::spawn_on(ips[0], async move {
            start_leader(Arc::new(SimStore::default()), &founders).await
        });
        let consensus = leading.await.unwrap();
        let propose = || {
            let consensus = consensus.clone();
            process::spawn_on(ips[0], async move {
                consensus.propose(Command::EndTestRun { run: "none".parse().unwrap() }).await
            })
        };
        let read = || {
            let consensus = consensus.clone();
            process::spawn_on(ips[0], async move { consensus.read_index().await })
        };
        // Warm up, so that the leader streams entries to both followers.
        for _ in 0..5 {
            propose().await.unwrap().unwrap();
            ms(5).await;
        }
        assert!(read().await.unwrap().is_ok(), "the followers confirm reads");
        ms(20).await;

        // Both followers receive an entry, but their responses are delayed.
        let before = followers.each_ref().map(|follower| *follower.entries.borrow());
        followers.iter().for_each(FakeFollower::pause);
        let proposing = propose();
        for (follower, before) in followers.iter().zip(before) {
            follower.entries.subscribe().wait_for(|all| *all > before).await.unwrap();
        }
        ms(10).await;
        // By now the followers could have elected a new leader and committed a record. The delayed
        // responses must therefore not confirm this read.
        let reading = read();
        ms(10).await;
        // The first response commits the entry, and the leader notifies the other follower.
        followers[0].appends.add_permits(1);
        ms(10).await;
        assert!(proposing.is_finished(), "the entry is committed");
        followers[1].appends.add_permits(1);
        ms(10).await;
        ensure(&cluster, !reading.is_finished(), || {
            "a read was served without a fresh response from any follower".into()
        });
        followers.iter().for_each(|follower| follower.heartbeats.add_permits(RESPONSES_MAX));
        assert!(reading.await.unwrap().is_ok(), "the followers confirm it now");
        (cluster, Duration::ZERO)
    });
    outcome.violations
}
