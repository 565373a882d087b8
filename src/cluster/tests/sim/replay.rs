//! Tests that a seed always gives the same run: two runs must have the same trace, line by line.

use crate::run::{RunOptions, run};

#[test]
fn a_seed_replays_its_run_exactly() {
    for seed in [1, 2, 3, 4, 5, 6] {
        let first = run(seed, RunOptions::default());
        let second = run(seed, RunOptions::default());
        assert!(first.trace.len() > 100, "seed {seed} hardly ran: {:?}", first.violations);
        for (number, (one, other)) in first.trace.iter().zip(&second.trace).enumerate() {
            assert_eq!(one, other, "seed {seed} differs at line {number}");
        }
        assert_eq!(first.trace.len(), second.trace.len(), "seed {seed}");
    }
    assert_ne!(run(1, RunOptions::default()).trace, run(2, RunOptions::default()).trace);
}
