//! Which ledger is the user's. Begin with [`choice::choose`], which decides that for every command.
//!
//! [`current`] is the file that names the user's current ledger, and `conversion` stands in for that
//! file until it exists. [`WayBack`] says what to do about a ledger whose nodes do not run.

pub mod choice;
mod conversion;
pub mod current;
pub(crate) mod known;
mod situation;
mod way_back;

pub use self::known::{DirContent, KnownLedger, LedgerNode};
pub use self::situation::{ServerSource, Situation};
pub use self::way_back::WayBack;
