//! Caches decoded covers and derived data within one memory budget.
//!
//! `quick_cache` uses a variant of CLOCK-Pro: it first evicts covers that were used only once.

use std::any::{Any, TypeId};
use std::convert::Infallible;
use std::hash::RandomState;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use quick_cache::sync::Cache;
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};
use stegcluster_types::Digest;

/// Added to the size of each entry, so that the budget also bounds the number of tiny entries.
const ENTRY_OVERHEAD_BYTES: u64 = 1024;
/// Estimated number of entries. `quick_cache` uses it to size its history of evicted keys.
const ENTRIES_EXPECTED: usize = 1024;

/// A value that [`CoverCache`] can hold.
pub trait Cacheable: Any + Send + Sync {
    /// Returns the heap memory of the value, in bytes. The result must never change.
    fn bytes(&self) -> usize;
}

impl<T: Copy + Send + Sync + 'static> Cacheable for Vec<T> {
    fn bytes(&self) -> usize {
        size_of_val(self.as_slice())
    }
}

/// The value's type and the file's digest. A file can have several entries, such as its pixels and
/// its DCT coefficients.
type Key = (TypeId, Digest);
type Value = Arc<dyn Cacheable>;

/// The cover cache, shared by steganography and watermarking. Clones refer to the same cache.
#[derive(Debug, Clone)]
pub struct CoverCache {
    entries: Arc<Cache<Key, Value, CacheStatsRecorder, RandomState, CacheStatsRecorder>>,
    recorder: CacheStatsRecorder,
}

/// The cache's current size, and its counters since the last [`CoverCache::take_stats`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheStats {
    /// Lookups that found their value.
    pub hits: u64,
    /// Lookups that had to load their value.
    pub misses: u64,
    /// Includes values that were too large for the cache.
    pub evictions: u64,
    /// The number of cached values.
    pub entries: usize,
    /// The memory of the cached values, with a fixed overhead for each.
    pub bytes: u64,
}

/// Reports entry sizes to `quick_cache`, and counts hits, misses and evictions.
#[derive(Debug, Clone, Default)]
struct CacheStatsRecorder {
    hits: Arc<AtomicU64>,
    misses: Arc<AtomicU64>,
    evictions: Arc<AtomicU64>,
    /// The memory address of the most recently loaded value, which is protected from eviction. 0 if
    /// that value is larger than the cache.
    newest: Arc<AtomicUsize>,
}

impl Weighter<Key, Value> for CacheStatsRecorder {
    fn weight(&self, _: &Key, value: &Value) -> u64 {
        value.bytes() as u64 + ENTRY_OVERHEAD_BYTES
    }
}

impl Lifecycle<Key, Value> for CacheStatsRecorder {
    /// The evicted values. They are freed after the cache has released its lock.
    type RequestState = Vec<Value>;

    /// Pins the newest value. A full cache would otherwise evict each large value immediately, and
    /// retain stale covers instead.
    fn is_pinned(&self, _: &Key, value: &Value) -> bool {
        Arc::as_ptr(value).addr() == self.newest.load(Relaxed)
    }

    fn on_evict(&self, evicted: &mut Vec<Value>, _: Key, value: Value) {
        self.evictions.fetch_add(1, Relaxed);
        evicted.push(value);
    }
}

impl CoverCache {
    /// Creates a cache of at most `limit_bytes`; 0 disables caching. Larger values are never
    /// cached.
    pub fn new(limit_bytes: u64) -> Self {
        // Use one shard: shards split the budget, so a large cover would not fit into any.
        let options = OptionsBuilder::new()
            .shards(1)
            .weight_capacity(limit_bytes)
            .estimated_items_capacity(ENTRIES_EXPECTED)
            .build()
            .expect("all required options are set");
        let recorder = CacheStatsRecorder::default();
        let hasher = RandomState::new();
        let entries = Cache::with_options(options, recorder.clone(), hasher, recorder.clone());
        Self { entries: Arc::new(entries), recorder }
    }

    /// Returns the statistics and resets the counters.
    pub fn take_stats(&self) -> CacheStats {
        CacheStats {
            hits: self.recorder.hits.swap(0, Relaxed),
            misses: self.recorder.misses.swap(0, Relaxed),
            evictions: self.recorder.evictions.swap(0, Relaxed),
            entries: self.entries.len(),
            bytes: self.entries.weight(),
        }
    }

    /// Returns the cached value, if any. Does not wait for a load, and does not count as a use.
    pub fn peek<T: Cacheable>(&self, key: Digest) -> Option<Arc<T>> {
        self.entries.peek(&(TypeId::of::<T>(), key)).map(downcast)
    }

    /// Returns the cached value, or loads it. If several threads need the same value, one loads it
    /// and the others block.
    ///
    /// # Errors
    /// The error of `load`, which is not cached.
    pub fn get_or_load<T: Cacheable, E>(
        &self,
        key: Digest,
        load: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let mut counter = &self.recorder.hits;
        let value = self.entries.get_or_insert_with(&(TypeId::of::<T>(), key), || {
            counter = &self.recorder.misses;
            let value = Arc::new(load()?);
            let fits = value.bytes() as u64 + ENTRY_OVERHEAD_BYTES <= self.entries.capacity();
            let address = if fits { Arc::as_ptr(&value).addr() } else { 0 };
            self.recorder.newest.store(address, Relaxed);
            Ok(value)
        });
        counter.fetch_add(1, Relaxed);
        value.map(downcast)
    }

    /// Like [`Self::get_or_load`], for a computation that cannot fail.
    pub fn get_or_compute<T: Cacheable>(&self, key: Digest, f: impl FnOnce() -> T) -> Arc<T> {
        let Ok(value) = self.get_or_load(key, || Ok::<_, Infallible>(f()));
        value
    }
}

fn downcast<T: Cacheable>(value: Value) -> Arc<T> {
    Arc::<dyn Any + Send + Sync>::downcast(value).expect("the key contains the value's type")
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    /// A fake value that reports this size in MiB.
    struct Mib(usize);

    impl Cacheable for Mib {
        fn bytes(&self) -> usize {
            self.0 << 20
        }
    }

    fn is_hit(cache: &CoverCache, number: u8, mib: usize) -> bool {
        let mut is_hit = true;
        cache.get_or_compute(Digest([number; 32]), || {
            is_hit = false;
            Mib(mib)
        });
        is_hit
    }

    #[test]
    fn cover_of_nearly_the_whole_budget_is_cached_after_its_first_use() {
        let cache = CoverCache::new(256 << 20);
        assert!(!is_hit(&cache, 1, 240));
        assert!(is_hit(&cache, 1, 240));
        let bytes = (240 << 20) + ENTRY_OVERHEAD_BYTES;
        let expected = CacheStats { hits: 1, misses: 1, evictions: 0, entries: 1, bytes };
        assert_eq!(cache.take_stats(), expected);
        assert_eq!(cache.take_stats(), CacheStats { hits: 0, misses: 0, ..expected });
    }

    #[test]
    fn cache_without_capacity_still_serves() {
        let cache = CoverCache::new(0);
        assert!(!is_hit(&cache, 1, 0));
        assert!(!is_hit(&cache, 1, 0));
        assert_eq!(cache.take_stats().bytes, 0);
    }

    #[test]
    fn full_cache_evicts_old_covers_for_new_ones() {
        let cache = CoverCache::new(256 << 20);
        for number in 0..20 {
            let hits = [(); 3].map(|()| is_hit(&cache, number, 90));
            assert_eq!(hits, [false, true, true], "{number}");
            let stats = cache.take_stats();
            assert!(stats.bytes <= 256 << 20);
            assert_eq!(stats.evictions > 0, number >= 2);
        }
        let alternating = [(); 8].map(|()| [30, 31].map(|number| is_hit(&cache, number, 90)));
        assert_eq!(alternating[7], [true, true], "{alternating:?}");
    }

    #[test]
    fn oversized_cover_evicts_no_others() {
        let cache = CoverCache::new(256 << 20);
        for expected in [false, true, true] {
            assert_eq!(is_hit(&cache, 1, 10), expected);
            assert!(!is_hit(&cache, 2, 300));
        }
    }

    #[test]
    fn failed_load_is_not_cached() {
        let cache = CoverCache::new(256 << 20);
        assert!(cache.get_or_load::<Mib, _>(Digest([1; 32]), || Err(())).is_err());
        assert_eq!(cache.take_stats().entries, 0);
        assert!(!is_hit(&cache, 1, 1));
    }

    #[test]
    fn concurrent_requests_load_a_cover_once() {
        let (cache, barrier) = (CoverCache::new(256 << 20), Barrier::new(4));
        let slow_load = || Mib(crate::synthetic::dataset(0).unwrap().len() >> 20);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    barrier.wait();
                    cache.get_or_compute(Digest([1; 32]), slow_load)
                });
            }
        });
        assert_eq!(cache.take_stats().misses, 1);
    }
}
