//! Shares the connections of a port among addresses. Begin with [`ConnTable::admit`].
//!
//! At a limit, a new connection evicts one that only waits: for its handshake, or for a request. So
//! idle connections shut nobody out. A client's request in progress and a connection of a member
//! are never evicted. Instead, one address cannot have all connections.
//!
//! Clients behind a proxy share an address. So a request without a valid token, or beyond one of its
//! [`Share`]s, counts as waiting too: see [`RequestHandle`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::ident::TokenName;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::conn_limit::{ConnLimitError, client_key};
use crate::clock::{self, Instant};

/// One address leaves one eighth of the connections to the others. So does one token, of those of an
/// address.
const RESERVE_DIVISOR: usize = 8;
/// The clients that are no operators leave one sixteenth of the connections to those that are.
const OPERATOR_RESERVE_DIVISOR: usize = 16;
/// A connection that has waited this long may be evicted for any address.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// The open connections of one port.
pub(super) struct ConnTable {
    total_max: usize,
    per_client_max: usize,
    waiting_max: usize,
    state: Mutex<TableState>,
}

#[derive(Default)]
struct TableState {
    conns: BTreeMap<u64, Conn>,
    clients: BTreeMap<IpAddr, Client>,
    /// The number of requests in progress that each share protects from eviction.
    requests: BTreeMap<Share, usize>,
    /// The number of waiting connections of all clients.
    waiting: usize,
    next_id: u64,
}

struct Conn {
    client: IpAddr,
    phase: Phase,
    /// What the request in progress counts for.
    shares: Vec<Share>,
    evicted: CancellationToken,
}

/// A group of requests that together cannot protect all connections from eviction.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Share {
    Token(TokenName),
    /// All clients that are no operators.
    Guests,
    /// Those guests that have this address, which an operator may have too.
    GuestsAt(IpAddr),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting(Wait),
    /// A handler runs, or produces the body of its response.
    Handling,
    /// The response is complete, but not yet sent.
    Flushing,
    /// A member keeps this connection for its next message.
    Protected,
}

/// A waiting connection. The smallest value is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Wait {
    has_served: bool,
    since: Instant,
    id: u64,
}

#[derive(Default)]
struct Client {
    open: usize,
    waiting: BTreeSet<Wait>,
}

impl ConnTable {
    /// Allows `total_max` connections, of which `waiting_max` may wait, and `per_client_max` may
    /// come from one address.
    pub fn new(total_max: usize, per_client_max: usize, waiting_max: usize) -> Arc<Self> {
        let per_client_max = per_client_max.min(total_max - total_max / RESERVE_DIVISOR);
        Arc::new(Self { total_max, per_client_max, waiting_max, state: Mutex::default() })
    }

    /// Adds a connection from `address`, and evicts another one if a limit requires it.
    ///
    /// # Errors
    /// A limit is reached, and no connection may be evicted.
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Result<Arc<ConnEntry>, ConnLimitError> {
        let client = client_key(address);
        let mut state = self.state.lock();
        let own_open = state.clients.get(&client).map_or(0, |own| own.open);
        // A client is about to reuse a connection that has just served a request.
        let is_spare = |wait: &Wait| !wait.has_served || wait.since.elapsed() >= STALE_AFTER;
        if own_open >= self.per_client_max {
            let oldest = state.clients.get(&client).and_then(|own| own.waiting.first().copied());
            state.evict(oldest.filter(is_spare).ok_or(ConnLimitError::PerClient)?);
        } else if state.waiting >= self.waiting_max {
            let victim = state.victim(|_, _, _| true);
            state.evict(victim.ok_or(ConnLimitError::Total)?);
        } else if state.conns.len() >= self.total_max {
            let victim = state.victim(|address, holder, wait| match address == client {
                true => is_spare(wait),
                false => holder.open > own_open || wait.since.elapsed() >= STALE_AFTER,
            });
            state.evict(victim.ok_or(ConnLimitError::Total)?);
        }
        let id = state.next_id;
        state.next_id += 1;
        let evicted = CancellationToken::new();
        let conn =
            Conn { client, phase: Phase::Handling, shares: Vec::new(), evicted: evicted.clone() };
        state.conns.insert(id, conn);
        state.clients.entry(client).or_default().open += 1;
        state.set_phase(id, Phase::Waiting(Wait { has_served: false, since: clock::now(), id }));
        let unflushed = Mutex::default();
        Ok(Arc::new(ConnEntry { table: Arc::clone(self), id, client, evicted, unflushed }))
    }

    /// Returns how many requests `share` protects.
    fn requests_max(&self, share: &Share) -> usize {
        let for_guests = |limit: usize| limit - limit.div_ceil(OPERATOR_RESERVE_DIVISOR);
        match share {
            Share::Token(_) => self.per_client_max - self.per_client_max / RESERVE_DIVISOR,
            Share::Guests => for_guests(self.total_max),
            Share::GuestsAt(_) => for_guests(self.per_client_max),
        }
    }
}

impl TableState {
    /// Returns the first waiting connection of the address that has the most of them. Skips the
    /// addresses for which `may_evict` returns false.
    fn victim(&self, may_evict: impl Fn(IpAddr, &Client, &Wait) -> bool) -> Option<Wait> {
        let candidates = self.clients.iter().filter_map(|(address, client)| {
            let wait = client.waiting.first().filter(|wait| may_evict(*address, client, wait))?;
            Some((Reverse(client.waiting.len()), *wait))
        });
        candidates.min().map(|(_, wait)| wait)
    }

    fn evict(&mut self, victim: Wait) {
        if let Some(conn) = self.remove(victim.id) {
            conn.evicted.cancel();
        }
    }

    fn remove(&mut self, id: u64) -> Option<Conn> {
        self.set_phase(id, Phase::Handling);
        self.release_shares(id);
        let conn = self.conns.remove(&id)?;
        let client = self.clients.get_mut(&conn.client)?;
        client.open -= 1;
        if client.open == 0 {
            self.clients.remove(&conn.client);
        }
        Some(conn)
    }

    /// Does nothing if the connection was evicted.
    fn set_phase(&mut self, id: u64, phase: Phase) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let Some(client) = self.clients.get_mut(&conn.client) else { return };
        if let Phase::Waiting(wait) = std::mem::replace(&mut conn.phase, phase) {
            client.waiting.remove(&wait);
            self.waiting -= 1;
        }
        if let Phase::Waiting(wait) = phase {
            client.waiting.insert(wait);
            self.waiting += 1;
            self.release_shares(id);
        }
    }

    /// Counts the request of the connection `id` for `shares`.
    fn charge(&mut self, id: u64, shares: Vec<Share>) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        shares.iter().for_each(|share| *self.requests.entry(share.clone()).or_default() += 1);
        conn.shares = shares;
    }

    fn release_shares(&mut self, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        for share in std::mem::take(&mut conn.shares) {
            let Some(requests) = self.requests.get_mut(&share) else { continue };
            *requests -= 1;
            if *requests == 0 {
                self.requests.remove(&share);
            }
        }
    }
}

/// A connection's entry in the table, removed on drop.
pub(super) struct ConnEntry {
    table: Arc<ConnTable>,
    id: u64,
    client: IpAddr,
    /// Cancelled when the connection must close, because another one has taken its place.
    pub evicted: CancellationToken,
    /// The guards of the responses in hyper's buffer, whose size bounds their number.
    unflushed: Mutex<Vec<WriteGuard>>,
}

impl ConnEntry {
    /// Exempts the connection from eviction.
    pub fn protect(&self) {
        self.table.state.lock().set_phase(self.id, Phase::Protected);
    }

    /// Exempts the connection from eviction until the guard is dropped and the response is sent.
    pub fn begin_request(self: &Arc<Self>) -> RequestGuard {
        self.advance(|phase| (phase != Phase::Protected).then_some(Phase::Handling));
        RequestGuard(Arc::clone(self))
    }

    /// Keeps `guard` until all that is queued is written, or the connection ends.
    pub fn hold_until_flushed(&self, guard: WriteGuard) {
        self.unflushed.lock().push(guard);
    }

    /// Notes that a response is sent. hyper drops the body earlier, as soon as it has queued the last
    /// chunk.
    pub fn on_flushed(&self) {
        self.unflushed.lock().clear();
        let wait = || Wait { has_served: true, since: clock::now(), id: self.id };
        self.advance(|phase| (phase == Phase::Flushing).then(|| Phase::Waiting(wait())));
    }

    /// Changes the phase, unless `next` returns `None`.
    fn advance(&self, next: impl FnOnce(Phase) -> Option<Phase>) {
        let mut state = self.table.state.lock();
        if let Some(phase) = state.conns.get(&self.id).and_then(|conn| next(conn.phase)) {
            state.set_phase(self.id, phase);
        }
    }
}

impl Drop for ConnEntry {
    fn drop(&mut self) {
        self.table.state.lock().remove(self.id);
    }
}

/// An extension of each request. With it, a service decides whether the request protects its
/// connection from eviction, as it does by default.
#[derive(Clone)]
pub struct RequestHandle(pub(super) Arc<ConnEntry>);

impl RequestHandle {
    /// Lets a new connection evict this one at a limit, until its next request begins.
    pub fn allow_eviction(&self) {
        let wait = Wait { has_served: false, since: clock::now(), id: self.0.id };
        self.0.advance(|phase| (phase == Phase::Handling).then_some(Phase::Waiting(wait)));
    }

    /// Counts the request for its `token`, and for the guests unless it is an operator's. Allows its
    /// eviction if one of these shares is used up.
    pub fn charge(&self, token: Option<&TokenName>, is_operator: bool) {
        let ConnEntry { table, id, client, .. } = &*self.0;
        let mut shares = Vec::from_iter(token.cloned().map(Share::Token));
        if !is_operator {
            shares.extend([Share::Guests, Share::GuestsAt(*client)]);
        }
        let mut state = table.state.lock();
        // A pipelined request begins before the last response is sent.
        state.release_shares(*id);
        let is_below_limit =
            |share: &Share| state.requests.get(share).unwrap_or(&0) < &table.requests_max(share);
        if shares.iter().all(is_below_limit) {
            state.charge(*id, shares);
        } else {
            drop(state);
            self.allow_eviction();
        }
    }
}

/// An extension of a response, with which its handler learns when the response is written.
#[derive(Debug, Clone)]
pub struct WriteGuard {
    _cancel_on_drop: Arc<DropGuard>,
}

impl WriteGuard {
    /// Returns a guard and a future. The future completes once the kernel has the whole response that
    /// carries the guard, or once that response can no longer be sent.
    pub fn new() -> (Self, impl Future<Output = ()>) {
        let token = CancellationToken::new();
        (Self { _cancel_on_drop: Arc::new(token.clone().drop_guard()) }, token.cancelled_owned())
    }
}

/// Marks a request as in progress. Drop it with the body of the response.
pub(super) struct RequestGuard(Arc<ConnEntry>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.advance(|phase| (phase == Phase::Handling).then_some(Phase::Flushing));
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;

    fn ip(host: u8) -> IpAddr {
        [10, 0, 0, host].into()
    }

    fn open(table: &Arc<ConnTable>, host: u8, count: usize) -> Vec<Arc<ConnEntry>> {
        (0..count).map(|_| table.admit(ip(host)).unwrap()).collect()
    }

    fn evicted(entries: &[Arc<ConnEntry>]) -> usize {
        entries.iter().filter(|entry| entry.evicted.is_cancelled()).count()
    }

    #[test]
    fn flood_evicts_only_its_own_oldest_connections() {
        let table = ConnTable::new(16, 99, usize::MAX);
        let early = open(&table, 1, 3);
        let flood = open(&table, 2, 100);
        let late = open(&table, 3, 3);
        assert_eq!((evicted(&early), evicted(&late)), (0, 0));
        assert_eq!((evicted(&flood[..90]), evicted(&flood[90..])), (90, 0));
        drop((early, flood, late));
        let state = table.state.lock();
        assert_eq!((state.conns.len(), state.clients.len(), state.waiting), (0, 0, 0));
    }

    #[test]
    fn requests_of_one_address_are_not_evicted_and_leave_a_reserve() {
        let table = ConnTable::new(16, 99, usize::MAX);
        let busy = open(&table, 1, 14);
        let _requests: Vec<_> = busy.iter().map(ConnEntry::begin_request).collect();
        assert_eq!(table.admit(ip(1)).err(), Some(ConnLimitError::PerClient));
        let others = open(&table, 2, 2);
        others.iter().for_each(|entry| entry.protect());
        assert_eq!(table.admit(ip(3)).err(), Some(ConnLimitError::Total));
        assert_eq!(evicted(&busy), 0);
    }

    #[test]
    fn one_token_leaves_connections_of_its_address_to_other_tokens() {
        let table = ConnTable::new(99, 16, usize::MAX);
        let begin = |entry: &Arc<ConnEntry>, token: &str| {
            let request = entry.begin_request();
            RequestHandle(Arc::clone(entry)).charge(Some(&token.parse().unwrap()), true);
            request
        };
        let greedy = open(&table, 1, 16);
        let requests: Vec<_> = greedy.iter().map(|entry| begin(entry, "greedy")).collect();
        let others = open(&table, 1, 1);
        let other_request = begin(&others[0], "other");
        let flood = open(&table, 1, 50);
        assert_eq!((evicted(&greedy[..14]), evicted(&greedy[14..]), evicted(&others)), (0, 2, 0));
        drop((requests, other_request));
        greedy[0].on_flushed();
        assert_eq!(table.state.lock().requests.values().sum::<usize>(), 14);
        drop((greedy, others, flood));
        assert!(table.state.lock().requests.is_empty());
    }

    #[test]
    fn requests_of_guests_leave_connections_to_an_operator_at_any_address() {
        for guests in [&[(1, 8)][..], &[(2, 8), (3, 8)]] {
            let table = ConnTable::new(16, 8, usize::MAX);
            let entries: Vec<_> =
                guests.iter().flat_map(|&(host, count)| open(&table, host, count)).collect();
            let _requests: Vec<_> = entries.iter().map(ConnEntry::begin_request).collect();
            entries.iter().for_each(|entry| RequestHandle(Arc::clone(entry)).charge(None, false));
            assert!(table.admit(ip(1)).is_ok());
            assert_eq!(evicted(&entries), 1);
        }
    }

    #[test]
    fn unread_response_of_a_stranger_is_evicted() {
        let table = ConnTable::new(99, 1, usize::MAX);
        let stranger = table.admit(ip(1)).unwrap();
        let request = stranger.begin_request();
        RequestHandle(Arc::clone(&stranger)).allow_eviction();
        drop(request);
        assert!(table.admit(ip(1)).is_ok());
        assert!(stranger.evicted.is_cancelled());
    }

    #[test]
    fn connection_waits_again_only_after_its_response_is_sent() {
        let table = ConnTable::new(1, 1, usize::MAX);
        let entry = table.admit(ip(1)).unwrap();
        let request = entry.begin_request();
        entry.on_flushed();
        assert!(table.admit(ip(2)).is_err());
        drop(request);
        assert!(table.admit(ip(2)).is_err());
        entry.on_flushed();
        assert!(table.admit(ip(2)).is_ok());
        assert!(entry.evicted.is_cancelled());
    }

    #[test]
    fn unauthenticated_peers_are_limited_and_never_evict_members() {
        let table = ConnTable::new(100, 100, 4);
        let member = open(&table, 1, 1);
        member[0].protect();
        drop(member[0].begin_request());
        member[0].on_flushed();
        let flood = open(&table, 1, 50);
        assert_eq!((evicted(&member), evicted(&flood)), (0, 46));
    }
}
