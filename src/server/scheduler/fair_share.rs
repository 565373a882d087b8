//! Decides how clients share the codec threads. Begin with [`ThreadShares`], which does no I/O.
//!
//! A client that is alone may use everything. Between clients, three rules apply. All use measured
//! time, because a file can lie about its cost:
//! 1. The client with the fewest running jobs goes next, and of those the one that used least time.
//! 2. A long job does not count against the threads of other clients. They get a spare thread.
//! 3. If that is not enough, because it holds the memory, it is preempted after a grace period.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use stegcluster_api::ident::TokenName;
use stegcluster_imaging::cancel::CancelFlag;
use stegcluster_platform::clock::Instant;
use stegcluster_platform::net::conn_limit::client_key;

/// A job that has run this long is a long job.
const LONG_JOB: Duration = Duration::from_secs(1);
/// The time that a client has used counts half after this many seconds.
const USAGE_HALF_LIFE_S: f64 = 10.0;
/// After a preemption, the client's long jobs get no grace period for this long.
const PROBATION: Duration = Duration::from_secs(60);
/// The history of a client is deleted this long after its last job.
const HISTORY_LIFETIME: Duration = PROBATION;
/// Maximum number of clients with a history. Further clients count as new.
const HISTORIES_MAX: usize = 4096;

/// The unit of fairness: all requests with one id get one share together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum ClientId {
    /// Work that belongs to no request.
    #[default]
    Node,
    Token(TokenName),
    /// An IPv4 address or an IPv6 /64 network.
    Address(IpAddr),
    /// An operator without a token. Visitors behind a proxy may have the same address.
    Operator(IpAddr),
}

impl ClientId {
    /// Identifies a client by its token, or by its address if it has none.
    pub fn new(token: Option<TokenName>, address: IpAddr) -> Self {
        token.map_or_else(|| Self::Address(client_key(address)), Self::Token)
    }
}

/// Who waits for a job, and how long.
#[derive(Debug, Clone)]
pub struct Ticket {
    pub client: ClientId,
    /// How long the job may wait in the queue.
    pub timeout: Duration,
    /// How long another client's job may block this one, before it is preempted.
    pub grace: Duration,
}

/// Cancels a job on drop, when nobody waits for its result any more.
pub struct CancelOnDrop(pub CancelFlag);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// A job that has a thread.
pub struct RunningJob {
    pub id: u64,
    pub client: ClientId,
    pub is_large: bool,
    pub started: Instant,
    pub flag: CancelFlag,
}

/// What a client's earlier jobs did.
struct History {
    /// Thread time in seconds, as it counted at `updated`.
    used_s: f64,
    updated: Instant,
    preempted: Option<Instant>,
}

impl History {
    fn used_s(&self, now: Instant) -> f64 {
        let age_s = now.saturating_duration_since(self.updated).as_secs_f64();
        self.used_s * (-age_s / USAGE_HALF_LIFE_S).exp2()
    }
}

/// A client's place in a queue. The lowest rank goes first.
#[derive(PartialEq, PartialOrd)]
pub struct Rank {
    running: usize,
    used_s: f64,
}

/// The running jobs, oldest first, and what each client has used recently.
#[derive(Default)]
pub struct ThreadShares {
    running: Vec<RunningJob>,
    histories: HashMap<ClientId, History>,
}

impl ThreadShares {
    /// Returns the running jobs.
    pub fn running(&self) -> &[RunningJob] {
        &self.running
    }

    /// Records that `job` has got a thread.
    pub fn start(&mut self, job: RunningJob) {
        self.running.push(job);
    }

    /// Charges the time of the job `id` to its client.
    pub fn finish(&mut self, id: u64, now: Instant) {
        let Some(index) = self.running.iter().position(|job| job.id == id) else { return };
        let job = self.running.remove(index);
        if let Some(history) = self.history(&job.client, now) {
            history.used_s += now.saturating_duration_since(job.started).as_secs_f64();
        }
    }

    /// Returns the rank of `client`.
    pub fn rank(&self, client: &ClientId, now: Instant) -> Rank {
        Rank {
            running: self.running.iter().filter(|job| job.client == *client).count(),
            used_s: self.histories.get(client).map_or(0.0, |history| history.used_s(now)),
        }
    }

    /// Returns the jobs that count against the threads that `client` may use.
    pub fn counted_for(
        &self,
        client: &ClientId,
        now: Instant,
    ) -> impl Iterator<Item = &RunningJob> {
        self.running.iter().filter(move |job| job.client == *client || now < job.started + LONG_JOB)
    }

    /// Cancels the oldest job of another client that has kept `waiter` waiting for `grace`.
    /// `waiter` is blocked, and has waited since `since`.
    pub fn preempt(&mut self, waiter: &ClientId, since: Instant, grace: Duration, now: Instant) {
        if self.is_on_probation(waiter, now) {
            return;
        }
        let is_due = |job: &&RunningJob| match self.is_on_probation(&job.client, now) {
            true => now >= job.started + LONG_JOB,
            false => now >= job.started.max(since) + grace,
        };
        let mut others = self.running.iter().filter(|job| job.client != *waiter);
        let Some(victim) = others.find(is_due) else { return };
        victim.flag.cancel();
        let client = victim.client.clone();
        // A probation is never extended, so that an honest client's ends.
        if !self.is_on_probation(&client, now)
            && let Some(history) = self.history(&client, now)
        {
            history.preempted = Some(now);
        }
    }

    fn is_on_probation(&self, client: &ClientId, now: Instant) -> bool {
        let preempted = self.histories.get(client).and_then(|history| history.preempted);
        preempted.is_some_and(|preempted| now < preempted + PROBATION)
    }

    /// Returns the history of `client`, updated to `now`, or `None` if there are too many.
    fn history(&mut self, client: &ClientId, now: Instant) -> Option<&mut History> {
        if !self.histories.contains_key(client) {
            self.histories.retain(|_, history| now < history.updated + HISTORY_LIFETIME);
            if self.histories.len() >= HISTORIES_MAX {
                return None;
            }
            let history = History { used_s: 0.0, updated: now, preempted: None };
            self.histories.insert(client.clone(), history);
        }
        let history = self.histories.get_mut(client)?;
        history.used_s = history.used_s(now);
        history.updated = now;
        Some(history)
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_platform::clock;

    use super::*;

    const GRACE: Duration = Duration::from_secs(15);

    fn client(token: &str) -> ClientId {
        ClientId::Token(token.parse().unwrap())
    }

    fn start(shares: &mut ThreadShares, id: u64, token: &str, started: Instant) -> CancelFlag {
        let flag = CancelFlag::default();
        let client = client(token);
        shares.start(RunningJob { id, client, is_large: true, started, flag: flag.clone() });
        flag
    }

    #[test]
    fn client_is_a_token_or_else_a_network() {
        let id = |token: Option<&str>, address: &str| {
            ClientId::new(token.map(|name| name.parse().unwrap()), address.parse().unwrap())
        };
        assert_eq!(id(Some("anna"), "10.0.0.1"), id(Some("anna"), "10.0.0.2"));
        assert_ne!(id(Some("anna"), "10.0.0.1"), id(Some("bob"), "10.0.0.1"));
        assert_ne!(id(None, "10.0.0.1"), id(None, "10.0.0.2"));
        assert_eq!(id(None, "2001:db8::1"), id(None, "2001:db8::2"));
    }

    #[test]
    fn one_long_job_outweighs_many_short_ones() {
        let mut shares = ThreadShares::default();
        let mut now = clock::now();
        for (token, duration) in [("eve", GRACE)].into_iter().chain([("anna", LONG_JOB / 10); 20]) {
            start(&mut shares, 1, token, now);
            now += duration;
            shares.finish(1, now);
        }
        assert!(shares.rank(&client("anna"), now) < shares.rank(&client("eve"), now));
    }

    #[test]
    fn grace_period_is_lost_for_a_while_after_a_preemption() {
        let mut shares = ThreadShares::default();
        let anna = client("anna");
        let mut now = clock::now();
        for (pause, allowed) in
            [(Duration::ZERO, GRACE), (LONG_JOB, LONG_JOB), (PROBATION - 2 * LONG_JOB, GRACE)]
        {
            let since = now + pause;
            let flag = start(&mut shares, 1, "eve", since);
            now = since + allowed;
            shares.preempt(&anna, since, GRACE, now - LONG_JOB / 10);
            shares.preempt(&client("eve"), since, GRACE, now);
            assert!(!flag.is_cancelled());
            shares.preempt(&anna, since, GRACE, now);
            assert!(flag.is_cancelled());
            shares.finish(1, now);
        }
        let honest = start(&mut shares, 2, "anna", now);
        shares.preempt(&client("eve"), now, GRACE, now + 2 * GRACE);
        assert!(!honest.is_cancelled(), "a client on probation preempts nobody");
    }
}
