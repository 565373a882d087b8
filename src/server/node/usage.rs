//! Measures this process's use of CPU and memory.

use parking_lot::Mutex;
use stegcluster_host::observe::metrics::Metrics;
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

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
