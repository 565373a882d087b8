//! Gives each unset setting its default. Some defaults depend on this machine or on another
//! setting.

use std::ops::RangeInclusive;

use stegcluster_api::limits;
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::error::Result;
use crate::layer::Layer;
use crate::settings::{self, Settings, SnapshotConfig};
use crate::timings::TimingPreset;
use crate::values::SoloAfter;

/// Bounds on the default `memory_mib`. The lower bound fits a 12 MP photo with any method. The
/// upper bound fits a JPEG of 200 MP.
const DEFAULT_MEMORY_MIB: RangeInclusive<u64> = 512..=4096;
/// The default cover cache size, capped at a quarter of `memory_mib`. Holds a JPEG of 100 MP.
const COVER_CACHE_MIB_DEFAULT: u64 = 512;

/// Adds the default of each setting that `layer` leaves unset. Returns
/// [`ServeConfig::spare_mib`](crate::ServeConfig::spare_mib).
pub fn add(layer: &mut Layer) -> Result<u64> {
    let available = AvailableMemory::of_this_process();
    let spare_mib = if layer.has("memory_mib") { 0 } else { available.spare_mib() };
    let memory_mib = layer.parse_or("memory_mib", available.default_mib())?;
    layer.warnings.extend(available.warning(memory_mib));
    layer.set_default("cover_cache_mib", COVER_CACHE_MIB_DEFAULT.min(memory_mib / 4));
    layer.set_default("codec_threads", cores());

    let affordable = (memory_mib * limits::CLIENT_CONNECTIONS_PER_MIB) as usize;
    layer.set_default("connections_max", limits::CLIENT_CONNECTIONS_MAX.min(affordable));

    let preset = layer.parse_or("timings.preset", TimingPreset::default())?;
    layer.set_default("solo_after", SoloAfter::Timeout(preset.solo_after()));
    let snapshots = SnapshotConfig::default();
    layer.set_default("snapshots.every_entries", snapshots.every_entries);
    layer.set_default("snapshots.keep_entries", snapshots.keep_entries);

    for setting in settings::all() {
        let key = setting.get_id().as_str();
        if let [declared] = setting.get_default_values() {
            layer.set_default(key, declared.display());
        } else if !setting.get_action().takes_values() {
            layer.set_default(key, false);
        }
    }
    Ok(spare_mib)
}

impl Default for Settings {
    fn default() -> Self {
        let mut layer = Layer::default();
        add(&mut layer).and_then(|_| layer.parse()).expect("the defaults are valid")
    }
}

/// Returns the default number of codec threads: one per core. They run at low priority, so they do
/// not starve other threads.
fn cores() -> usize {
    std::thread::available_parallelism()
        .map_or(1, |cores| cores.get().min(limits::CODEC_THREADS_MAX))
}

/// How much memory there is for this process. An unknown amount is `u64::MAX`.
#[derive(Clone, Copy)]
struct AvailableMemory {
    host_mib: u64,
    /// The limit of the process's cgroup.
    limit_mib: u64,
}

impl AvailableMemory {
    fn of_this_process() -> Self {
        let Ok(mut system) = System::new() else {
            return Self { host_mib: u64::MAX, limit_mib: u64::MAX };
        };
        system.refresh_memory();
        let pid = Pid::from_u32(std::process::id());
        let this_process = ProcessesToUpdate::Some(&[pid]);
        let details = ProcessRefreshKind::nothing();
        system.refresh_processes_specifics(this_process, false, details);
        // The process's cgroup reflects service limits, such as systemd's `MemoryMax=`.
        let own = system.process(pid).and_then(Process::cgroup_limits);
        // Fall back to the container's limit if the process's cgroup has no memory accounting.
        let group = own.or_else(|| system.cgroup_limits());
        let limit_mib = group.map_or(u64::MAX, |limits| limits.total_memory >> 20);
        Self { host_mib: system.total_memory() >> 20, limit_mib }
    }

    /// Returns the default of `memory_mib`: a quarter of the host's memory, clamped to
    /// [`DEFAULT_MEMORY_MIB`]. The rest is left for the page cache and for other nodes on the host.
    /// Of a container's limit, a node leaves only a quarter.
    fn default_mib(self) -> u64 {
        let on_host =
            (self.host_mib / 4).clamp(*DEFAULT_MEMORY_MIB.start(), *DEFAULT_MEMORY_MIB.end());
        on_host.min(self.limit_mib / 4 * 3).max(limits::MEMORY_MIB_MIN)
    }

    /// Returns three quarters of the memory, minus the default of `memory_mib`. It is 0 if the
    /// memory is unknown.
    fn spare_mib(self) -> u64 {
        match self.host_mib.min(self.limit_mib) {
            u64::MAX => 0,
            total_mib => (total_mib / 4 * 3).saturating_sub(self.default_mib()),
        }
    }

    /// Returns a warning if a node may use more memory than its cgroup allows.
    fn warning(self, memory_mib: u64) -> Option<String> {
        let limit_mib = self.limit_mib;
        (memory_mib > limit_mib).then(|| {
            format!(
                "memory_mib is {memory_mib}, but this process is limited to {limit_mib} MiB, so \
                 the kernel may kill it; raise that limit, or lower memory_mib (its minimum is \
                 {})",
                limits::MEMORY_MIB_MIN
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_memory_follows_the_limit_of_a_container() {
        for (limit_mib, expected) in [(256, 256), (512, 384), (1024, 768), (u64::MAX, 2048)] {
            let available = AvailableMemory { host_mib: 8192, limit_mib };
            assert_eq!(available.default_mib(), expected, "{limit_mib}");
            assert_eq!(available.warning(expected), None);
            assert_eq!(available.spare_mib(), if limit_mib == u64::MAX { 4096 } else { 0 });
        }
    }

    #[test]
    fn memory_above_the_limit_of_a_container_gets_a_warning() {
        let small = AvailableMemory { host_mib: 8192, limit_mib: 128 };
        let warning = small.warning(small.default_mib()).unwrap();
        assert!(warning.contains("memory_mib is 256, but this process is limited to 128 MiB"));
        assert!(AvailableMemory { limit_mib: 600, ..small }.warning(601).is_some());
    }
}
