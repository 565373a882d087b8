//! Measures this process's use of CPU and memory.

use std::sync::{Mutex, PoisonError};

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Use in per cent: of one core, and of the machine's memory.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub cpu_pct: f64,
    pub mem_pct: f64,
}

/// Returns this process's memory use, and its CPU use since the last call.
pub fn read_usage() -> Option<Usage> {
    static SYSTEM: Mutex<Option<System>> = Mutex::new(None);
    let mut system = SYSTEM.lock().unwrap_or_else(PoisonError::into_inner);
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
    Some(Usage {
        cpu_pct: f64::from(process.cpu_usage()),
        mem_pct: process.memory() as f64 * 100.0 / total,
    })
}
