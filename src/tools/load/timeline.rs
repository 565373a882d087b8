//! The timeline of a load: one row for each second, or for slices of another length.

use std::time::Duration;

use serde::Serialize;

use super::histogram::Latencies;

/// One row: a second of a load, or a slice of another length.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Second {
    /// Start of this row, in seconds since counting began.
    pub t_s: f64,
    pub ok: u64,
    pub failed: u64,
    pub p50_ms: Option<f64>,
    pub p90_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub max_ms: Option<f64>,
    /// The last known leader in this row.
    pub leader: Option<String>,
}

/// Builds the rows. A request counts in the row in which its answer arrived.
#[derive(Debug, Clone)]
pub struct Timeline {
    length: Duration,
    rows_max: usize,
    closed: Vec<Second>,
    open: Second,
    latencies: Latencies,
}

impl Timeline {
    /// Creates a timeline that leaves out everything after `rows_max` rows.
    pub(super) fn new(length: Duration, rows_max: usize) -> Self {
        let latencies = Latencies::new(2);
        let open = Second::default();
        Self { length, rows_max, closed: Vec::new(), open, latencies }
    }

    /// Closes the rows that are over at `elapsed`.
    pub(super) fn advance(&mut self, elapsed: Duration) {
        let current = (elapsed.as_nanos() / self.length.as_nanos().max(1)) as usize;
        while self.closed.len() < current.min(self.rows_max) {
            self.closed.push(self.filled());
            let t_s = self.length.as_secs_f64() * self.closed.len() as f64;
            self.open = Second { t_s, leader: self.open.leader.take(), ..Second::default() };
            self.latencies.clear();
        }
    }

    pub(super) fn success(&mut self, latency: Duration) {
        self.open.ok += 1;
        self.latencies.record(latency);
    }

    pub(super) fn failure(&mut self) {
        self.open.failed += 1;
    }

    pub(super) fn set_leader(&mut self, leader: Option<String>) {
        self.open.leader = leader;
    }

    pub(super) fn leader(&self) -> Option<String> {
        self.open.leader.clone()
    }

    /// Returns the last finished row.
    pub(super) fn last_closed(&self) -> Option<&Second> {
        self.closed.last()
    }

    /// Returns all rows, including the open one unless it is empty.
    pub fn rows(&self) -> Vec<Second> {
        let mut rows = self.closed.clone();
        let room = self.closed.len() < self.rows_max;
        if room && self.open.ok + self.open.failed > 0 {
            rows.push(self.filled());
        }
        rows
    }

    fn filled(&self) -> Second {
        Second {
            p50_ms: self.latencies.quantile_ms(0.5),
            p90_ms: self.latencies.quantile_ms(0.9),
            p99_ms: self.latencies.quantile_ms(0.99),
            max_ms: self.latencies.quantile_ms(1.0),
            ..self.open.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn rows_have_no_holes_and_end_at_rows_max() {
        let mut timeline = Timeline::new(100 * MS, 4);
        timeline.set_leader(Some("n1".into()));
        timeline.success(7 * MS);
        timeline.advance(250 * MS);
        timeline.failure();
        let rows = timeline.rows();
        let counts: Vec<(u64, u64)> = rows.iter().map(|row| (row.ok, row.failed)).collect();
        assert_eq!(counts, [(1, 0), (0, 0), (0, 1)]);
        assert!((rows[2].t_s - 0.2).abs() < 1e-9);
        assert!(rows.iter().all(|row| row.leader.as_deref() == Some("n1")));
        assert!((rows[0].max_ms.unwrap() - 7.0).abs() < 0.1 && rows[1].max_ms.is_none());
        timeline.advance(9000 * MS);
        assert_eq!(timeline.rows().len(), 4);
        assert_eq!(timeline.last_closed().unwrap().ok, 0);
    }
}
