//! Merges the small tables that many short runs of a node leave behind.
//!
//! RocksDB writes a table for each column whenever it opens a store. If their keys only grow, as
//! those of the Raft log do, its compactions move such tables but never merge them. A node that runs
//! for each command would so gain a file with each start, and it keeps all of them open.

use itertools::Itertools as _;
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, LiveFile};
use stegcluster_cluster::store::Column;

/// A table below this size is small. A full write buffer gives a larger one.
const SMALL_BYTES: usize = 512 * 1024;
/// A run of this many small tables with adjacent keys is merged.
pub(super) const RUN_TABLES_MAX: usize = 16;

/// Merges each long run of small tables. After a failure, the tables stay as they are.
pub(super) fn merge(db: &DB) {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    let tables = db.live_files().unwrap_or_default();
    for name in Column::ALL.map(Column::name) {
        let Some(column) = db.cf_handle(name) else { continue };
        // The tables of level 0 overlap, and RocksDB limits their number by itself.
        let sorted =
            tables.iter().filter(|table| table.column_family_name == name && table.level > 0);
        let sorted = sorted.sorted_by_key(|table| (table.level, &table.start_key)).collect_vec();
        let is_small = |table: &LiveFile| table.size < SMALL_BYTES;
        let runs = sorted.chunk_by(|a, b| a.level == b.level && is_small(a) && is_small(b));
        for run in runs.filter(|run| run.len() >= RUN_TABLES_MAX) {
            let (first, last) = (&run[0].start_key, &run[run.len() - 1].end_key);
            db.compact_range_cf_opt(column, first.as_ref(), last.as_ref(), &options);
        }
    }
}
