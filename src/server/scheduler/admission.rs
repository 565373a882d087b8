//! Admission control: limits concurrent requests and the memory of their bodies. Begin with
//! [`AdmissionController::admit`]. A body is read only after admission, so a waiting client
//! costs only its connection. [`crate::scheduler::pool`] limits the memory for image processing.
//!
//! The queues use adaptive LIFO: they are FIFO until the oldest request nears its timeout. The
//! newest request then goes first, because its client is the least likely to give up.
//!
//! Each client has its own queues, and the client that holds the least memory goes first. One client
//! may take all slots and all memory, but others still get their fair share. They get additional
//! slots at once, and memory by evicting a request of the client that holds the most.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{BODY_GROW_TIMEOUT, SMALL_BODY_BYTES_MAX};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::scheduler::fair_share::ClientId;

/// Why a request got no memory for its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    #[error("no memory was free for {timeout:?}")]
    QueueTimeout { timeout: Duration },
    #[error("the body needs {bytes} bytes of memory, and may have {max_bytes}")]
    MemoryLimit { bytes: u64, max_bytes: u64 },
}

/// The sender of one request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Requester {
    pub client: ClientId,
    /// Cancelled when the request must give its memory to another client.
    pub evicted: CancellationToken,
    /// Set when the request is admitted.
    pub slot: Arc<Mutex<Weak<Slot>>>,
}

impl Requester {
    /// Returns the request's slot, if it has one. Work on another thread must hold it, because that
    /// work keeps the body in memory after the client has left.
    pub fn hold_slot(&self) -> Option<Arc<Slot>> {
        self.slot.lock().upgrade()
    }
}

/// Returns the part of `memory_bytes` to set aside for request bodies. The pool gets the rest.
pub fn body_share(memory_bytes: u64) -> u64 {
    (memory_bytes / 4).max(SECRET_BYTES_MAX.min(memory_bytes / 2))
}

/// The kind of work that a request needs, which selects its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkKind {
    /// Work on an image.
    Codec,
    /// Anything else, which never waits for a codec thread.
    Other,
}

/// Large images leave one eighth of the memory to other requests.
const RESERVE_DIVISOR: u64 = 8;
/// All images leave one sixteenth to admin requests. On the smallest node, that holds a page of a backup.
const ADMIN_RESERVE_DIVISOR: u64 = 16;
/// A queue switches to LIFO once its oldest request has waited this fraction of the timeout.
const LIFO_THRESHOLD: f64 = 2.0 / 3.0;
/// How long a client waits for its fair share of the memory before it evicts a request.
const EVICT_AFTER: Duration = Duration::from_secs(2);
/// How often a waiting request then checks whether it must evict one.
const EVICT_INTERVAL: Duration = Duration::from_millis(100);
/// How long a client is limited to its fair share after an eviction. It would otherwise take the
/// freed memory again.
const CAP_DURATION: Duration = Duration::from_secs(10);

/// Requests of one class share a queue and a limit on concurrency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum RequestClass {
    SmallImage,
    LargeImage,
    Other,
}

impl RequestClass {
    /// The classes in the order in which their queues are served.
    const ALL: [Self; 3] = [Self::SmallImage, Self::LargeImage, Self::Other];

    fn of(kind: WorkKind, bytes: u64) -> Self {
        match kind {
            WorkKind::Codec if bytes <= SMALL_BODY_BYTES_MAX => Self::SmallImage,
            WorkKind::Codec => Self::LargeImage,
            WorkKind::Other => Self::Other,
        }
    }

    /// Returns the number of concurrent requests that the clients share.
    fn slots(self) -> usize {
        match self {
            Self::SmallImage => 64,
            Self::LargeImage => 32,
            Self::Other => usize::MAX,
        }
    }
}

/// The admission controller, which issues [`Permit`]s.
#[derive(Debug)]
pub(crate) struct AdmissionController {
    max_bytes: u64,
    timeout: Duration,
    state: Mutex<AdmissionState>,
}

#[derive(Debug, Default)]
struct AdmissionState {
    reserved_bytes: u64,
    last_id: u64,
    /// The clients that have a waiting or an admitted request.
    accounts: HashMap<ClientId, Account>,
}

/// The requests of one client.
#[derive(Debug, Default)]
struct Account {
    reserved_bytes: u64,
    /// Set by an eviction.
    cap: Option<MemoryCap>,
    /// The admitted requests, by their id.
    admitted: HashMap<u64, Holding>,
    queues: HashMap<RequestClass, WaitQueue>,
}

#[derive(Debug, Clone, Copy)]
struct MemoryCap {
    bytes: u64,
    until: Instant,
}

/// What an admitted request holds.
#[derive(Debug)]
struct Holding {
    class: RequestClass,
    bytes: u64,
    evicted: CancellationToken,
}

#[derive(Debug, Default)]
struct WaitQueue {
    active: usize,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    id: u64,
    since: Instant,
    bytes: u64,
    evicted: CancellationToken,
    sender: oneshot::Sender<Permit>,
}

impl WaitQueue {
    /// Returns the index of the next request: the oldest, or the newest if that one is `overdue`.
    fn next_index(&self, overdue: Duration) -> Option<usize> {
        let is_overdue = self.waiting.front()?.since.elapsed() > overdue;
        Some(if is_overdue { self.waiting.len() - 1 } else { 0 })
    }
}

impl AdmissionState {
    /// Returns whether `account` may reserve `bytes` more, if all together may have `max_bytes`.
    fn fits(&self, account: &Account, bytes: u64, max_bytes: u64) -> bool {
        let cap = account.cap.filter(|cap| clock::now() < cap.until);
        self.reserved_bytes + bytes <= max_bytes
            && cap.is_none_or(|cap| account.reserved_bytes + bytes <= cap.bytes)
    }

    /// Returns the client whose request of `class` may start now, and that request's index.
    fn choose(
        &self,
        class: RequestClass,
        max_bytes: u64,
        overdue: Duration,
    ) -> Option<(ClientId, usize)> {
        let queues = self.accounts.values().filter_map(|account| account.queues.get(&class));
        let has_free_slot = queues.map(|queue| queue.active).sum::<usize>() < class.slots();
        let fair_slots = (class.slots() / self.accounts.len().max(1)).max(1);
        let ready = self.accounts.iter().filter_map(|(client, account)| {
            let queue = account.queues.get(&class)?;
            let index = queue.next_index(overdue)?;
            let waiter = &queue.waiting[index];
            let has_slot = has_free_slot || queue.active < fair_slots;
            let is_ready = has_slot && self.fits(account, waiter.bytes, max_bytes);
            is_ready.then_some(((account.reserved_bytes, waiter.id), client, index))
        });
        let (_, client, index) = ready.min_by_key(|(rank, ..)| *rank)?;
        Some((client.clone(), index))
    }

    /// Sets the memory of the admitted request `id`.
    fn resize(&mut self, client: &ClientId, id: u64, bytes: u64) {
        let Some(account) = self.accounts.get_mut(client) else { return };
        let Some(holding) = account.admitted.get_mut(&id) else { return };
        account.reserved_bytes = account.reserved_bytes - holding.bytes + bytes;
        self.reserved_bytes = self.reserved_bytes - holding.bytes + bytes;
        holding.bytes = bytes;
    }

    /// Deletes the account of `client` if it has no requests.
    fn close_if_idle(&mut self, client: &ClientId) {
        let is_idle = |account: &Account| {
            account.admitted.is_empty() && account.queues.values().all(|it| it.waiting.is_empty())
        };
        if self.accounts.get(client).is_some_and(is_idle) {
            self.accounts.remove(client);
        }
    }

    /// Evicts the largest request of the client that holds the most memory, if `client` lacks
    /// `bytes` that are within its fair share of `max_bytes`.
    fn evict_for(&mut self, client: &ClientId, bytes: u64, max_bytes: u64) {
        let Some(own) = self.accounts.get(client) else { return };
        let share = max_bytes / self.accounts.len() as u64;
        if self.reserved_bytes + bytes <= max_bytes || own.reserved_bytes + bytes > share {
            return;
        }
        let over_share = self.accounts.values_mut().filter(|it| it.reserved_bytes > share);
        let Some(account) = over_share.max_by_key(|it| it.reserved_bytes) else { return };
        // The other requests with a body are admin requests.
        let images = account.admitted.iter().filter(|(_, it)| it.class != RequestClass::Other);
        // Until the victim has ended, it is chosen again.
        if let Some((_, victim)) = images.min_by_key(|(id, it)| (Reverse(it.bytes), Reverse(**id)))
        {
            victim.evicted.cancel();
            account.cap = Some(MemoryCap { bytes: share, until: clock::now() + CAP_DURATION });
        }
    }
}

/// Removes a request from its queue on drop, unless it was admitted.
struct DequeueOnDrop<'a> {
    limiter: &'a Arc<AdmissionController>,
    client: &'a ClientId,
    class: RequestClass,
    id: u64,
}

impl Drop for DequeueOnDrop<'_> {
    fn drop(&mut self) {
        let mut state = self.limiter.state.lock();
        let account = state.accounts.get_mut(self.client);
        if let Some(queue) = account.and_then(|account| account.queues.get_mut(&self.class)) {
            queue.waiting.retain(|waiter| waiter.id != self.id);
        }
        state.close_if_idle(self.client);
        drop(state);
        self.limiter.dispatch();
    }
}

/// An admitted request's concurrency slot and body memory. Released on drop.
#[derive(Debug)]
pub(crate) struct Slot {
    limiter: Arc<AdmissionController>,
    client: ClientId,
    id: u64,
    class: RequestClass,
}

/// A request's right to keep its body in memory. It ends when this value is dropped, and the
/// request's work on other threads has ended.
#[derive(Debug)]
pub struct Permit {
    slot: Arc<Slot>,
    bytes: u64,
    /// How long the request may still wait for a codec thread.
    timeout: Duration,
}

impl AdmissionController {
    /// Allows `max_bytes` for all bodies together. No request waits longer than `timeout`.
    pub fn new(max_bytes: u64, timeout: Duration) -> Arc<Self> {
        Arc::new(Self { max_bytes, timeout, state: Mutex::default() })
    }

    /// Waits until a request with a body of `bytes` may start.
    ///
    /// # Errors
    /// [`AdmissionError::MemoryLimit`] if such a body never fits, [`AdmissionError::QueueTimeout`] if
    /// the wait took too long.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        requester: Requester,
        kind: WorkKind,
        bytes: u64,
    ) -> Result<Permit, AdmissionError> {
        let timeout = self.timeout;
        let class = RequestClass::of(kind, bytes);
        if bytes > self.memory_limit(class) {
            return Err(AdmissionError::MemoryLimit { bytes, max_bytes: self.memory_limit(class) });
        }
        let since = clock::now();
        let (sender, mut receiver) = oneshot::channel();
        let client = &requester.client;
        let id = {
            let mut state = self.state.lock();
            state.last_id += 1;
            let id = state.last_id;
            let waiter = Waiter { id, since, bytes, evicted: requester.evicted.clone(), sender };
            let account = state.accounts.entry(client.clone()).or_default();
            account.queues.entry(class).or_default().waiting.push_back(waiter);
            id
        };
        let _queued = DequeueOnDrop { limiter: self, client, class, id };
        self.dispatch();
        let waiting = async {
            let mut interval = EVICT_AFTER;
            loop {
                if let Ok(permit) = tokio::time::timeout(interval, &mut receiver).await {
                    return permit;
                }
                interval = EVICT_INTERVAL;
                self.state.lock().evict_for(client, bytes, self.memory_limit(class));
                // A cap may have expired.
                self.dispatch();
            }
        };
        let Ok(Ok(mut permit)) = tokio::time::timeout(timeout, waiting).await else {
            return Err(AdmissionError::QueueTimeout { timeout });
        };
        *requester.slot.lock() = Arc::downgrade(&permit.slot);
        permit.timeout = timeout.saturating_sub(since.elapsed());
        Ok(permit)
    }

    /// Returns the memory that all bodies hold now.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.state.lock().reserved_bytes
    }

    /// Returns the total body memory up to which `class` may admit requests.
    fn memory_limit(&self, class: RequestClass) -> u64 {
        match class {
            RequestClass::LargeImage => self.max_bytes - self.max_bytes / RESERVE_DIVISOR,
            RequestClass::SmallImage => self.max_bytes - self.max_bytes / ADMIN_RESERVE_DIVISOR,
            RequestClass::Other => self.max_bytes,
        }
    }

    /// Admits waiting requests until a limit is reached.
    fn dispatch(self: &Arc<Self>) {
        while let Some((sender, permit)) = self.next() {
            // If the request was cancelled, this drops its permit. Dropping a permit takes the
            // lock, so the lock must not be held here.
            drop(sender.send(permit));
        }
    }

    fn next(self: &Arc<Self>) -> Option<(oneshot::Sender<Permit>, Permit)> {
        let mut state = self.state.lock();
        let overdue = self.timeout.mul_f64(LIFO_THRESHOLD);
        let choose = |class| Some((class, state.choose(class, self.memory_limit(class), overdue)?));
        let (class, (client, index)) = RequestClass::ALL.into_iter().find_map(choose)?;
        let account = state.accounts.get_mut(&client)?;
        let queue = account.queues.get_mut(&class)?;
        let Waiter { id, bytes, evicted, sender, .. } = queue.waiting.remove(index)?;
        queue.active += 1;
        account.admitted.insert(id, Holding { class, bytes: 0, evicted });
        state.resize(&client, id, bytes);
        let slot = Arc::new(Slot { limiter: Arc::clone(self), client, id, class });
        Some((sender, Permit { slot, bytes, timeout: self.timeout }))
    }
}

/// How often [`Permit::grow_to`] checks for free memory.
const GROW_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Permit {
    /// Waits until the permit covers a body of `bytes` in total. Gives up after
    /// [`BODY_GROW_TIMEOUT`], because other requests need the memory that this body already holds.
    ///
    /// # Errors
    /// The same errors as for [`AdmissionController::admit`].
    pub async fn grow_to(&mut self, bytes: u64) -> Result<(), AdmissionError> {
        let max_bytes = self.slot.limiter.memory_limit(self.slot.class);
        if bytes > max_bytes {
            return Err(AdmissionError::MemoryLimit { bytes, max_bytes });
        }
        let since = clock::now();
        while !self.try_grow_to(bytes) {
            if since.elapsed() > BODY_GROW_TIMEOUT {
                return Err(AdmissionError::QueueTimeout { timeout: BODY_GROW_TIMEOUT });
            }
            if since.elapsed() > EVICT_AFTER {
                self.slot.limiter.state.lock().evict_for(
                    &self.slot.client,
                    bytes - self.bytes,
                    max_bytes,
                );
            }
            tokio::time::sleep(GROW_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Like [`Self::grow_to`], but returns false at once if the memory is not free.
    pub fn try_grow_to(&mut self, bytes: u64) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let mut state = self.slot.limiter.state.lock();
        let max_bytes = self.slot.limiter.memory_limit(self.slot.class);
        let account = state.accounts.get(&self.slot.client);
        let fits = more == 0 || account.is_some_and(|own| state.fits(own, more, max_bytes));
        if fits {
            state.resize(&self.slot.client, self.slot.id, self.bytes + more);
            drop(state);
            self.bytes += more;
        }
        fits
    }

    /// Shrinks the reservation to at most `bytes`.
    pub fn shrink(&mut self, bytes: u64) {
        let excess = self.bytes.saturating_sub(bytes);
        if excess > 0 {
            self.bytes -= excess;
            self.slot.limiter.state.lock().resize(&self.slot.client, self.slot.id, self.bytes);
            self.slot.limiter.dispatch();
        }
    }

    /// Returns the memory that this permit holds.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns how long the request may still wait for a codec thread.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.limiter.state.lock();
        state.resize(&self.client, self.id, 0);
        if let Some(account) = state.accounts.get_mut(&self.client) {
            account.admitted.remove(&self.id);
            account.queues.entry(self.class).and_modify(|queue| queue.active -= 1);
        }
        state.close_if_idle(&self.client);
        drop(state);
        self.limiter.dispatch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);
    const MIB: u64 = 1 << 20;

    fn from(token: &str) -> Requester {
        Requester { client: ClientId::Token(token.parse().unwrap()), ..Requester::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn one_client_gets_all_slots_and_another_still_its_share() {
        for (bytes, slots) in [(1000, 64), (MIB, 32)] {
            let admission = AdmissionController::new(100 * MIB, TIMEOUT);
            let mut permits = Vec::new();
            for (token, expected) in [("eve", slots), ("anna", slots / 2)] {
                let before = permits.len();
                while let Ok(permit) = admission.admit(from(token), WorkKind::Codec, bytes).await {
                    permits.push(permit);
                }
                assert_eq!(permits.len() - before, expected);
            }
            drop(permits);
            assert!(admission.state.lock().accounts.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn memory_above_the_fair_share_is_taken_back() {
        for is_growing in [false, true] {
            let admission = AdmissionController::new(16 * MIB, TIMEOUT);
            let eve = from("eve");
            let hoard = admission.admit(eve.clone(), WorkKind::Codec, 13 * MIB).await.unwrap();
            let mut more = Box::pin(admission.admit(from("eve"), WorkKind::Codec, 13 * MIB));
            assert!(futures_util::poll!(&mut more).is_pending());
            let greedy = admission.admit(from("bob"), WorkKind::Codec, 10 * MIB).await;
            assert!(greedy.is_err() && !eve.evicted.is_cancelled(), "that is more than a share");
            let honest = async {
                let first = if is_growing { MIB } else { 4 * MIB };
                admission.admit(from("anna"), WorkKind::Codec, first).await?.grow_to(4 * MIB).await
            };
            let ending = async {
                tokio::time::timeout(TIMEOUT, eve.evicted.cancelled()).await.unwrap();
                drop(hoard);
            };
            tokio::join!(honest, ending).0.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn body_waits_for_memory_until_the_timeout() {
        let admission = AdmissionController::new(16 * MIB, Duration::from_millis(50));
        let first = admission.admit(from("anna"), WorkKind::Codec, 8 * MIB).await.unwrap();
        let mut second = Box::pin(admission.admit(from("anna"), WorkKind::Codec, 8 * MIB));
        assert!(futures_util::poll!(&mut second).is_pending());
        // Large bodies leave some memory to other requests.
        let small = admission.admit(from("anna"), WorkKind::Codec, 1000).await.unwrap();
        let other = admission.admit(from("anna"), WorkKind::Other, MIB).await.unwrap();
        drop(first);
        assert_eq!(second.await.unwrap().bytes(), 8 * MIB);
        drop((small, other));
        assert_eq!(admission.reserved_bytes(), 0);
        // Nor can a large body grow into the memory that is reserved for other requests.
        let mut large = admission.admit(from("anna"), WorkKind::Codec, 8 * MIB).await.unwrap();
        let other = admission.admit(from("anna"), WorkKind::Other, 5 * MIB).await.unwrap();
        assert!(!large.try_grow_to(10 * MIB) && large.try_grow_to(9 * MIB));
        drop((large, other));
        let _all = admission.admit(from("anna"), WorkKind::Other, 16 * MIB).await.unwrap();
        assert!(matches!(
            admission.admit(from("anna"), WorkKind::Other, 1).await,
            Err(AdmissionError::QueueTimeout { .. })
        ));
        let too_large = admission.admit(from("anna"), WorkKind::Codec, 15 * MIB).await;
        assert!(matches!(too_large, Err(AdmissionError::MemoryLimit { .. })), "{too_large:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn small_images_of_many_clients_leave_memory_to_an_admin_request() {
        let admission = AdmissionController::new(16 * MIB, Duration::from_millis(50));
        let mut held = Vec::new();
        let visitor = |number: usize| from(&format!("visitor{number}"));
        while let Ok(permit) =
            admission.admit(visitor(held.len()), WorkKind::Codec, SMALL_BODY_BYTES_MAX).await
        {
            held.push(permit);
        }
        assert!(admission.admit(from("owner"), WorkKind::Other, MIB).await.is_ok());
    }

    #[tokio::test]
    async fn a_permit_grows_and_shrinks() {
        let admission = AdmissionController::new(10 * MIB, TIMEOUT);
        let mut permit = admission.admit(from("anna"), WorkKind::Other, 8 * MIB).await.unwrap();
        permit.shrink(MIB);
        permit.shrink(2 * MIB);
        assert_eq!((permit.bytes(), admission.reserved_bytes()), (MIB, MIB));
        permit.grow_to(3 * MIB).await.unwrap();
        assert_eq!(admission.reserved_bytes(), 3 * MIB);
        assert!(matches!(permit.grow_to(11 * MIB).await, Err(AdmissionError::MemoryLimit { .. })));
        drop(permit);
        assert_eq!(admission.reserved_bytes(), 0);
    }

    /// Returns the order in which four requests are admitted, after all of them have waited for
    /// `waited`.
    async fn order(timeout: Duration, waited: Duration) -> Vec<usize> {
        let admission = AdmissionController::new(8 * MIB, timeout);
        let mut permits =
            vec![admission.admit(from("anna"), WorkKind::Codec, 7 * MIB).await.unwrap()];
        let mut waiting: Vec<_> = (0..4)
            .map(|_| Some(Box::pin(admission.admit(from("anna"), WorkKind::Codec, 7 * MIB))))
            .collect();
        for request in waiting.iter_mut().flatten() {
            assert!(futures_util::poll!(request).is_pending());
        }
        tokio::time::sleep(waited).await;
        let mut order = Vec::new();
        for _ in 0..4 {
            permits.clear();
            for (number, slot) in waiting.iter_mut().enumerate() {
                let Some(request) = slot else { continue };
                if let std::task::Poll::Ready(permit) = futures_util::poll!(request) {
                    permits.push(permit.unwrap());
                    order.push(number);
                    *slot = None;
                }
            }
        }
        order
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_first_in_first_out_until_overload() {
        assert_eq!(order(TIMEOUT, Duration::ZERO).await, [0, 1, 2, 3]);
        let (timeout, waited) = (Duration::from_millis(600), Duration::from_millis(450));
        assert_eq!(order(timeout, waited).await, [3, 2, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn timed_out_requests_do_not_trigger_lifo() {
        let timeout = Duration::from_millis(600);
        let admission = AdmissionController::new(8 * MIB, timeout);
        let all = admission.admit(from("anna"), WorkKind::Codec, 7 * MIB).await.unwrap();
        assert!(
            admission.admit(from("anna"), WorkKind::Codec, 7 * MIB).await.is_err(),
            "it waited too long"
        );
        let mut older = Box::pin(admission.admit(from("anna"), WorkKind::Codec, 7 * MIB));
        let mut newer = Box::pin(admission.admit(from("anna"), WorkKind::Codec, 7 * MIB));
        assert!(futures_util::poll!(&mut older).is_pending());
        assert!(futures_util::poll!(&mut newer).is_pending());
        drop(all);
        assert!(futures_util::poll!(&mut newer).is_pending());
        assert!(futures_util::poll!(&mut older).is_ready());
    }

    #[tokio::test]
    async fn cancelled_request_frees_its_memory() {
        let admission = AdmissionController::new(10 * MIB, TIMEOUT);
        let first = admission.admit(from("anna"), WorkKind::Codec, 8 * MIB).await.unwrap();
        let mut second = Box::pin(admission.admit(from("anna"), WorkKind::Codec, 8 * MIB));
        let mut third = Box::pin(admission.admit(from("anna"), WorkKind::Codec, 8 * MIB));
        assert!(futures_util::poll!(&mut second).is_pending());
        assert!(futures_util::poll!(&mut third).is_pending());
        drop(second);
        drop(first);
        drop(third.await.unwrap());
        assert_eq!(admission.reserved_bytes(), 0);
    }
}
