//! Records a run's events with their simulated times. Each line includes the RNG state, so
//! comparing two traces detects nondeterminism.

use std::cell::RefCell;

use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::sim::random::{self, Rng};

thread_local! {
    static TRACE: RefCell<(Option<Instant>, Vec<String>)> = const { RefCell::new((None, Vec::new())) };
}

/// Begins the trace of a run.
pub fn begin() {
    TRACE.set((Some(clock::now()), Vec::new()));
}

/// Appends a line: the simulated time in milliseconds, 16 bits of RNG output, and `text`.
pub fn line(text: impl std::fmt::Display) {
    // Peek at the next random number without advancing the generator.
    let drawn = random::draw(|rng: &mut Rng| rng.clone().next_u64() & 0xffff);
    TRACE.with_borrow_mut(|(start, lines)| {
        let ms = start.map_or(0.0, |start| clock::millis(start.elapsed()));
        lines.push(format!("{ms:>9.1} {drawn:04x} {text}"));
    });
}

/// Ends the trace and returns its lines.
pub fn take() -> Vec<String> {
    TRACE.take().1
}
