//! Measures this process's use of CPU and memory, and the free space for its data.

use std::sync::Arc;

use parking_lot::Mutex;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::replica::Replica;
use stegcluster_config::datadir;
use stegcluster_platform::rt;
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Polls the free space, for the node's health and the gauge `disk_free_bytes`, until the node
/// stops. Uses a thread, because `statvfs` may hang on a stuck disk.
pub fn watch_free_space(replica: &Replica) -> std::io::Result<()> {
    let metrics = Arc::clone(&replica.metrics);
    let disk = replica.disk.clone();
    let dir = replica.config.data_dir.clone();
    let stop = replica.rt.token().clone();
    rt::start_thread("disk-space", move || {
        while !stop.is_cancelled() {
            let free = datadir::free_bytes(&dir);
            if let Some(free) = free {
                metrics.disk_free_bytes.set(i64::try_from(free).unwrap_or(i64::MAX));
            }
            rt::sleep_blocking(disk.record_free_bytes(free.unwrap_or(u64::MAX)));
        }
    })
}

/// Sets the `process_percent` gauges: CPU since the last call (% of one core), and memory (% of
/// host memory). Returns `None` if the OS does not report them.
pub fn update_usage(metrics: &Metrics) -> Option<()> {
    static SYSTEM: Mutex<Option<System>> = Mutex::new(None);
    let mut system = SYSTEM.lock();
    if system.is_none() {
        *system = System::new().ok();
    }
    let system = system.as_mut()?;
    let pid = Pid::from_u32(std::process::id());
    system.refresh_memory();
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&[pid]),
        false,
        ProcessRefreshKind::nothing().with_cpu().with_memory(),
    );
    let process = system.process(pid)?;
    let total = system.total_memory().max(1) as f64;
    let gauge = |resource| metrics.process_percent.with_label_values(&[resource]);
    gauge("cpu").set(process.cpu_usage().into());
    gauge("memory").set(process.memory() as f64 * 100.0 / total);
    Some(())
}
