//! The wording of advice for operators, which the nodes and the commands share.

#![warn(missing_docs)]

pub mod machine;
mod steps;

use stegcluster_platform::step::Step;

/// Gives every [`Step`] of this process its words. Call it before the first message.
pub fn install() {
    Step::word_with(steps::describe);
}
