//! Admission control: limits concurrent requests and the memory of their bodies. Begin with
//! [`AdmissionController::admit`]. A body is read only after admission, so a waiting client
//! costs only its connection. [`crate::pool`] limits the memory for image processing.
//!
//! The queues use adaptive LIFO: they are FIFO until the oldest request nears its timeout. The
//! newest request then goes first, because its client is the least likely to give up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{BODY_GROW_TIMEOUT, SMALL_BODY_BYTES_MAX};
use stegcluster_host::clock::{self, Instant};
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use tokio::sync::oneshot;

use super::{Result, ServiceError};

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
/// A queue switches to LIFO once its oldest request has waited this fraction of the timeout.
const LIFO_THRESHOLD: f64 = 2.0 / 3.0;

/// Requests of one class share a queue and a limit on concurrency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

    /// Returns the maximum number of concurrent requests.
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
    small_images: WaitQueue,
    large_images: WaitQueue,
    others: WaitQueue,
}

impl AdmissionState {
    fn queue(&mut self, class: RequestClass) -> &mut WaitQueue {
        match class {
            RequestClass::SmallImage => &mut self.small_images,
            RequestClass::LargeImage => &mut self.large_images,
            RequestClass::Other => &mut self.others,
        }
    }
}

#[derive(Debug, Default)]
struct WaitQueue {
    active: usize,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    bytes: u64,
    sender: oneshot::Sender<Permit>,
}

/// An admitted request's concurrency slot and body memory. Released on drop.
#[derive(Debug)]
pub struct Permit {
    limiter: Arc<AdmissionController>,
    class: RequestClass,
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
    /// [`ServiceError::MemoryLimit`] if such a body never fits, [`ServiceError::QueueTimeout`] if
    /// the wait took too long.
    pub(crate) async fn admit(self: &Arc<Self>, kind: WorkKind, bytes: u64) -> Result<Permit> {
        let timeout = self.timeout;
        let class = RequestClass::of(kind, bytes);
        if bytes > self.memory_limit(class) {
            return Err(ServiceError::MemoryLimit { bytes, max_bytes: self.memory_limit(class) });
        }
        let since = clock::now();
        let (sender, receiver) = oneshot::channel();
        self.state.lock().queue(class).waiting.push_back(Waiter { since, bytes, sender });
        self.dispatch();
        let Ok(Ok(mut permit)) = tokio::time::timeout(timeout, receiver).await else {
            return Err(ServiceError::QueueTimeout { timeout });
        };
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
            RequestClass::SmallImage | RequestClass::Other => self.max_bytes,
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
        for class in RequestClass::ALL {
            // Drop cancelled requests, whose age would otherwise keep the queue in LIFO mode.
            let waiting = &mut state.queue(class).waiting;
            while waiting.front().is_some_and(|first| first.sender.is_closed()) {
                waiting.pop_front();
            }
            while state.queue(class).active < class.slots() {
                let waiting = &mut state.queue(class).waiting;
                let newest_first =
                    waiting.front().is_some_and(|first| first.since.elapsed() > overdue);
                let next = if newest_first { waiting.pop_back() } else { waiting.pop_front() };
                let Some(next) = next else { break };
                if next.sender.is_closed() {
                    continue;
                }
                if state.reserved_bytes + next.bytes > self.memory_limit(class) {
                    let waiting = &mut state.queue(class).waiting;
                    if newest_first {
                        waiting.push_back(next)
                    } else {
                        waiting.push_front(next)
                    }
                    break;
                }
                state.reserved_bytes += next.bytes;
                state.queue(class).active += 1;
                let limiter = Arc::clone(self);
                let permit = Permit { limiter, class, bytes: next.bytes, timeout: self.timeout };
                return Some((next.sender, permit));
            }
        }
        None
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
    pub async fn grow_to(&mut self, bytes: u64) -> Result<()> {
        let max_bytes = self.limiter.memory_limit(self.class);
        if bytes > max_bytes {
            return Err(ServiceError::MemoryLimit { bytes, max_bytes });
        }
        let since = clock::now();
        while !self.try_grow_to(bytes) {
            if since.elapsed() > BODY_GROW_TIMEOUT {
                return Err(ServiceError::QueueTimeout { timeout: BODY_GROW_TIMEOUT });
            }
            tokio::time::sleep(GROW_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Like [`Self::grow_to`], but returns false at once if the memory is not free.
    pub(super) fn try_grow_to(&mut self, bytes: u64) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let mut state = self.limiter.state.lock();
        let fits =
            more == 0 || state.reserved_bytes + more <= self.limiter.memory_limit(self.class);
        if fits {
            state.reserved_bytes += more;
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
            self.limiter.state.lock().reserved_bytes -= excess;
            self.limiter.dispatch();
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

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.limiter.state.lock();
        state.reserved_bytes -= self.bytes;
        state.queue(self.class).active -= 1;
        drop(state);
        self.limiter.dispatch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);
    const MIB: u64 = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn body_waits_for_memory_until_the_timeout() {
        let admission = AdmissionController::new(16 * MIB, Duration::from_millis(50));
        let first = admission.admit(WorkKind::Codec, 8 * MIB).await.unwrap();
        let mut second = Box::pin(admission.admit(WorkKind::Codec, 8 * MIB));
        assert!(futures_util::poll!(&mut second).is_pending());
        // Large bodies leave some memory to other requests.
        let small = admission.admit(WorkKind::Codec, 1000).await.unwrap();
        let other = admission.admit(WorkKind::Other, MIB).await.unwrap();
        drop(first);
        assert_eq!(second.await.unwrap().bytes(), 8 * MIB);
        drop((small, other));
        assert_eq!(admission.reserved_bytes(), 0);
        // Nor can a large body grow into the memory that is reserved for other requests.
        let mut large = admission.admit(WorkKind::Codec, 8 * MIB).await.unwrap();
        let other = admission.admit(WorkKind::Other, 5 * MIB).await.unwrap();
        assert!(!large.try_grow_to(10 * MIB) && large.try_grow_to(9 * MIB));
        drop((large, other));
        let _all = admission.admit(WorkKind::Other, 16 * MIB).await.unwrap();
        assert!(matches!(
            admission.admit(WorkKind::Other, 1).await,
            Err(ServiceError::QueueTimeout { .. })
        ));
        let too_large = admission.admit(WorkKind::Codec, 15 * MIB).await;
        assert!(matches!(too_large, Err(ServiceError::MemoryLimit { .. })), "{too_large:?}");
    }

    #[tokio::test]
    async fn a_permit_grows_and_shrinks() {
        let admission = AdmissionController::new(10 * MIB, TIMEOUT);
        let mut permit = admission.admit(WorkKind::Other, 8 * MIB).await.unwrap();
        permit.shrink(MIB);
        permit.shrink(2 * MIB);
        assert_eq!((permit.bytes(), admission.reserved_bytes()), (MIB, MIB));
        permit.grow_to(3 * MIB).await.unwrap();
        assert_eq!(admission.reserved_bytes(), 3 * MIB);
        assert!(matches!(permit.grow_to(11 * MIB).await, Err(ServiceError::MemoryLimit { .. })));
        drop(permit);
        assert_eq!(admission.reserved_bytes(), 0);
    }

    /// Returns the order in which four requests are admitted, after all of them have waited for
    /// `waited`.
    async fn order(timeout: Duration, waited: Duration) -> Vec<usize> {
        let admission = AdmissionController::new(8 * MIB, timeout);
        let mut permits = vec![admission.admit(WorkKind::Codec, 7 * MIB).await.unwrap()];
        let mut waiting: Vec<_> =
            (0..4).map(|_| Some(Box::pin(admission.admit(WorkKind::Codec, 7 * MIB)))).collect();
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
        let all = admission.admit(WorkKind::Codec, 7 * MIB).await.unwrap();
        assert!(admission.admit(WorkKind::Codec, 7 * MIB).await.is_err(), "it waited too long");
        let mut older = Box::pin(admission.admit(WorkKind::Codec, 7 * MIB));
        let mut newer = Box::pin(admission.admit(WorkKind::Codec, 7 * MIB));
        assert!(futures_util::poll!(&mut older).is_pending());
        assert!(futures_util::poll!(&mut newer).is_pending());
        drop(all);
        assert!(futures_util::poll!(&mut newer).is_pending());
        assert!(futures_util::poll!(&mut older).is_ready());
    }

    #[tokio::test]
    async fn cancelled_request_frees_its_memory() {
        let admission = AdmissionController::new(10 * MIB, TIMEOUT);
        let first = admission.admit(WorkKind::Codec, 8 * MIB).await.unwrap();
        let mut second = Box::pin(admission.admit(WorkKind::Codec, 8 * MIB));
        let mut third = Box::pin(admission.admit(WorkKind::Codec, 8 * MIB));
        assert!(futures_util::poll!(&mut second).is_pending());
        assert!(futures_util::poll!(&mut third).is_pending());
        drop(second);
        drop(first);
        drop(third.await.unwrap());
        assert_eq!(admission.reserved_bytes(), 0);
    }
}
