//! Who is in the cluster. The ledger's [`MembershipTable`] says it, and everything here follows
//! that table.
//!
//! - `table_changes` changes the table on the leader, for an operator or for a joining node. Each
//!   change is one log entry. Begin there.
//! - `converge` runs on each leader, and moves Raft's configuration towards the table. So whatever
//!   one leader leaves unfinished, the next one finishes.
//! - `join` handles the requests of nodes that want a Raft id, or that report to the leader.
//! - `reporter` sends those reports, and makes a node leave when the table says so.
//! - `admission` refuses the requests of former members.
//!
//! [`MembershipTable`]: crate::ledger::membership::MembershipTable

mod admission;
mod converge;
mod join;
mod reporter;
mod table_changes;

pub use admission::authorize;
pub use converge::converge;
pub use join::mount;
pub use reporter::Reporter;
pub use table_changes::{Members, MembersError, REMOVAL_TIMEOUT};
