//! Tests that only messages sent after a linearizable read began can confirm this read.
//!
//! The leader is real. The test plays its two followers: they agree to everything, and the test
//! decides when their answers arrive.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use serde_json::{Value, json};
use stegcluster::auth::PeerTrust;
use stegcluster::consensus::ledger::Command;
use stegcluster::consensus::peer::envelope::Sender;
use stegcluster::consensus::peer::frames::{Frames, frame};
use stegcluster::consensus::peer::routes::{Admit, Refusal, Routes, streamed};
use stegcluster::consensus::raft::testing::lead;
use stegcluster::consensus::view::Member;
use stegcluster::host::net;
use stegcluster::host::net::faults::Gate;
use stegcluster::host::net::handshake::Guard;
use stegcluster::host::net::serve::ServeLimits;
use stegcluster::ident::RaftId;
use stegcluster::sim::{self, mutation::Bug, process};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::disk::SimStore;
use crate::run::scenario;
use crate::scenarios::must;

/// More answers than a follower gives in this test.
const ANSWERS_MAX: usize = 10_000;

#[derive(Clone)]
struct Follower {
    /// Number of entries received.
    entries: watch::Sender<usize>,
    /// Each answer to a message with entries needs one of these permits. Without one, it waits.
    stored: Arc<Semaphore>,
    /// Permits for all other answers.
    heard: Arc<Semaphore>,
}

async fn may_arrive(answers: &Semaphore) {
    answers.acquire().await.unwrap().forget();
}

impl Follower {
    /// Holds back all answers from now on.
    fn hold_back(&self) {
        self.stored.forget_permits(ANSWERS_MAX);
        self.heard.forget_permits(ANSWERS_MAX);
    }

    async fn append(&self, message: Value) -> Value {
        let entries = message["entries"].as_array().unwrap().len();
        self.entries.send_modify(|all| *all += entries);
        may_arrive(if entries > 0 { &self.stored } else { &self.heard }).await;
        json!("Success")
    }

    fn routes(&self) -> Routes {
        let mut routes = Routes::default();
        for path in ["/raft/vote", "/raft/pre-vote"] {
            routes.json(path, Admit::Newcomers, |_, asked: Value| async move {
                let (vote, last) = (&asked["vote"], &asked["last_log_id"]);
                Ok(json!({ "vote": vote, "vote_granted": true, "last_log_id": last }))
            });
        }
        let this = self.clone();
        routes.json("/raft/append", Admit::Newcomers, move |_, message: Value| {
            let this = this.clone();
            async move { Ok(this.append(message).await) }
        });
        let this = self.clone();
        routes.raw("/raft/append-all", Admit::Newcomers, move |_, body| {
            let state = (Frames::new(body), this.clone());
            let answers = stream::unfold(state, |(mut frames, this)| async move {
                let json = frames.next().await.ok()??;
                let answer = this.append(serde_json::from_slice(&json).unwrap()).await;
                Some((Ok(frame(&answer).unwrap()), (frames, this)))
            });
            async move { Ok::<_, Refusal>(streamed(answers)) }
        });
        let this = self.clone();
        routes.json("/raft/follows", Admit::Newcomers, move |_, _: Value| {
            let this = this.clone();
            async move {
                may_arrive(&this.heard).await;
                Ok(true)
            }
        });
        routes
    }

    fn start(ip: IpAddr, name: &str) -> Self {
        let answers = || Arc::new(Semaphore::new(ANSWERS_MAX));
        let this = Self { entries: watch::Sender::new(0), stored: answers(), heard: answers() };
        let sender = Sender::new(name.parse().unwrap());
        let service = this.routes().service_for(sender, Gate::default());
        process::spawn_on(ip, async move {
            let listener = net::listen(SocketAddr::new(ip, 5001), "test").await.unwrap();
            let limits = ServeLimits {
                connections_max: 64,
                connections_per_client_max: 64,
                buffer_bytes: 64 * 1024,
                write_pace: None,
                header_read_max: Duration::from_secs(60),
                linger: Duration::ZERO,
                drain_max: Duration::ZERO,
            };
            let (guard, stop) = (Guard::Peers(PeerTrust::Open), CancellationToken::new());
            net::serve::serve(listener, &Gate::default(), guard, limits, stop, service).await;
        });
        this
    }
}

async fn ms(ms: u64) {
    sim::pass(Duration::from_millis(ms)).await;
}

#[test]
fn an_answer_that_was_under_way_when_a_read_began_does_not_confirm_it() {
    assert_eq!(violations(None), Vec::<String>::new());
    // Random seeds hardly ever find this bug, because other messages must be late in the right
    // order.
    let found = violations(Some(Bug::TrustOldAnswers));
    assert!(found.iter().any(|what| what.contains("a read was answered")), "{found:?}");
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
        let followers = [Follower::start(ips[1], "n2"), Follower::start(ips[2], "n3")];
        let founders: Vec<Member> = (1..=3).map(member).collect();
        let leading = process::spawn_on(ips[0], async move {
            lead(Arc::new(SimStore::default()), &founders).await
        });
        let consensus = leading.await.unwrap();
        let propose = || {
            let consensus = consensus.clone();
            process::spawn_on(ips[0], async move {
                consensus.propose(Command::Upgrade { version: 1 }).await
            })
        };
        let read = || {
            let consensus = consensus.clone();
            process::spawn_on(ips[0], async move { consensus.read_index().await })
        };
        // Let the leader start to send entries to both followers in a steady stream.
        for _ in 0..5 {
            propose().await.unwrap().unwrap();
            ms(5).await;
        }
        assert!(read().await.unwrap().is_ok(), "the followers confirm reads");
        ms(20).await;

        // Both followers receive an entry. Their answers are still on the way.
        let before = followers.each_ref().map(|follower| *follower.entries.borrow());
        followers.iter().for_each(Follower::hold_back);
        let proposing = propose();
        for (follower, before) in followers.iter().zip(before) {
            follower.entries.subscribe().wait_for(|all| *all > before).await.unwrap();
        }
        ms(10).await;
        // Now both followers could elect another leader, which could acknowledge a record. A read
        // that begins now must not be answered with the old data.
        let reading = read();
        ms(10).await;
        // The first answer commits the entry, and the leader tells the other follower.
        followers[0].stored.add_permits(1);
        ms(10).await;
        assert!(proposing.is_finished(), "the entry is committed");
        followers[1].stored.add_permits(1);
        ms(10).await;
        must(&cluster, !reading.is_finished(), || {
            "a read was answered, and no follower had said anything since it began".into()
        });
        followers.iter().for_each(|follower| follower.heard.add_permits(ANSWERS_MAX));
        assert!(reading.await.unwrap().is_ok(), "the followers confirm it now");
        (cluster, Duration::ZERO)
    });
    outcome.violations
}
