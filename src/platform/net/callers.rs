//! Remembers who connects to a Raft port, which may show why a node works with no other.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{self, Instant};

/// A member calls a missing peer at least every three seconds. A longer gap ends a series of calls.
const CALL_GAP_MAX: Duration = Duration::from_secs(10);
/// A node that searches for a moved peer calls a wrong address for less than this.
const PERSISTENT_AFTER: Duration = Duration::from_secs(2);

/// What a Raft port has seen of other nodes. **Strangers can cause all of it,** so it may only lead
/// to warnings. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Callers(Arc<Mutex<CallHistory>>);

#[derive(Debug, Default)]
struct CallHistory {
    has_accepted_other_machine: bool,
    foreign: Option<ForeignCalls>,
}

/// A series of calls from the nodes of another cluster.
#[derive(Debug, Clone, Copy)]
struct ForeignCalls {
    first_caller: IpAddr,
    first_at: Instant,
    last_at: Instant,
}

impl Callers {
    /// Records that a node on another machine has completed its handshake.
    pub(super) fn record_other_machine(&self) {
        self.0.lock().has_accepted_other_machine = true;
    }

    /// Returns true if a node on another machine has ever reached this port.
    pub fn has_accepted_other_machine(&self) -> bool {
        self.0.lock().has_accepted_other_machine
    }

    /// Records a call from a node that has another cluster or another secret.
    pub fn record_foreign(&self, caller: IpAddr) {
        let now = clock::now();
        let mut history = self.0.lock();
        history.foreign = Some(match history.foreign {
            Some(calls) if calls.last_at.elapsed() < CALL_GAP_MAX => {
                ForeignCalls { last_at: now, ..calls }
            }
            _ => ForeignCalls { first_caller: caller, first_at: now, last_at: now },
        });
    }

    /// Returns the address of one such node while they keep calling.
    pub fn persistent_foreign(&self) -> Option<IpAddr> {
        let ForeignCalls { first_caller, first_at, last_at } = self.0.lock().foreign?;
        let is_persistent = last_at - first_at >= PERSISTENT_AFTER;
        (is_persistent && last_at.elapsed() < CALL_GAP_MAX).then_some(first_caller)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_calls_that_last_and_go_on_count() {
        let callers = Callers::default();
        let [first, second]: [IpAddr; 2] = [[10, 0, 0, 2].into(), [10, 0, 0, 3].into()];
        callers.record_foreign(first);
        tokio::time::advance(PERSISTENT_AFTER).await;
        assert_eq!(callers.persistent_foreign(), None);
        callers.record_foreign(second);
        assert_eq!(callers.persistent_foreign(), Some(first));
        tokio::time::advance(CALL_GAP_MAX).await;
        assert_eq!(callers.persistent_foreign(), None);
        callers.record_foreign(second);
        assert_eq!(callers.persistent_foreign(), None);
    }
}
