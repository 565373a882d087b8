//! Words the result of a trace. The command line and the node share this code, so that both say the
//! same. Begin with [`summary`] for text, and [`Report`] for a web page.

mod page;
mod text;

pub use self::page::{Report, STYLE};
pub use self::text::{Entry, Summary, summary};
