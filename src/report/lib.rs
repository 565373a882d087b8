//! Words the result of a trace, and draws a failover. The command line and the node share this
//! code, so that both show the same. Begin with [`summary`] for the text of a trace, [`Report`] for
//! its web page, and [`diagram()`] for a failover.

#![warn(missing_docs)]

mod diagram;
pub mod frame;
mod page;
pub mod plot;
mod redaction;
mod text;

pub use self::diagram::diagram;
pub use self::page::Report;
pub use self::redaction::possible_recipients;
pub use self::text::{Entry, Summary, summary};
