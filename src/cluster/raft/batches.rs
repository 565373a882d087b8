//! Splits an `AppendEntries` request into batches of limited size. openraft limits only the number
//! of entries.

use std::collections::VecDeque;
use std::io;

use openraft::entry::RaftEntry;

use super::types::{AppendRequest, Entry};

/// The part of a request that has not been sent yet.
pub(super) struct Batches {
    /// The next batch without its entries. `None` after the last batch.
    header: Option<AppendRequest>,
    entries: VecDeque<Entry>,
}

impl Batches {
    pub fn new(mut request: AppendRequest) -> Self {
        let entries = std::mem::take(&mut request.entries).into();
        Self { header: Some(request), entries }
    }

    /// Returns true after the last batch.
    pub fn is_empty(&self) -> bool {
        self.header.is_none()
    }

    /// Returns the next entries, with at most `bytes_max` bytes of JSON. A larger entry is a batch
    /// of its own. A request without entries gives one empty batch.
    pub fn next_batch(&mut self, bytes_max: usize) -> Option<AppendRequest> {
        let header = self.header.take()?;
        let count = match self.entries.len() {
            count @ (0 | 1) => count,
            _ => fitting(&self.entries, bytes_max).max(1),
        };
        let entries: Vec<Entry> = self.entries.drain(..count).collect();
        if !self.entries.is_empty() {
            let prev_log_id = entries.last().map(RaftEntry::log_id);
            self.header = Some(AppendRequest { prev_log_id, entries: Vec::new(), ..header });
        }
        Some(AppendRequest { entries, ..header })
    }
}

/// Returns how many of the first entries have at most `bytes_max` bytes of JSON together.
fn fitting(entries: &VecDeque<Entry>, bytes_max: usize) -> usize {
    let mut counter = ByteCounter(0);
    let fits = |entry: &&Entry| {
        serde_json::to_writer(&mut counter, entry).is_ok() && counter.0 <= bytes_max
    };
    entries.iter().take_while(fits).count()
}

struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::append_request;

    fn split(request: AppendRequest, bytes_max: usize) -> Vec<AppendRequest> {
        let mut batches = Batches::new(request);
        std::iter::from_fn(|| batches.next_batch(bytes_max)).collect()
    }

    #[test]
    fn batches_are_consecutive_and_within_the_limit() {
        let request = append_request(7, 100);
        let batches = split(request.clone(), 500);
        assert!(batches.len() > 5);
        let mut prev = request.prev_log_id;
        for batch in &batches {
            assert_eq!(batch.prev_log_id, prev);
            let bytes = |entry| serde_json::to_vec(entry).unwrap().len();
            assert!(batch.entries.iter().map(bytes).sum::<usize>() <= 500);
            prev = batch.entries.last().map(RaftEntry::log_id);
        }
        assert_eq!(batches.iter().map(|batch| batch.entries.len()).sum::<usize>(), 100);
    }

    #[test]
    fn oversized_entry_and_empty_request_are_still_sent() {
        assert_eq!(split(append_request(7, 3), 1).len(), 3);
        assert_eq!(split(append_request(7, 0), 1).len(), 1);
    }
}
