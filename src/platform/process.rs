//! Stops other processes, and hardens this one. Begin with [`terminate_all`].

use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit, test_kill_process,
};

use crate::clock;
use crate::rt::sleep_blocking;

/// A node that does not stop kills itself before this time.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A node that restarts in place forgets that it should stop, so the signal is repeated.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(500);
const STOP_POLL: Duration = Duration::from_millis(2);

/// Returns true if this is process 1 of its namespace, as in a container. Such a process must not
/// be the node.
///
/// Linux drops a SIGKILL or SIGSTOP that is sent to process 1 from its own namespace
/// (`pid_namespaces(7)`). So that node could not crash or freeze in a drill, nor kill itself when
/// its disk hangs.
pub fn is_process_1() -> bool {
    getpid().is_init()
}

/// Asks a node or a supervisor to stop.
pub fn terminate(node: Pid) {
    // Ignore errors: the node may have just exited.
    let _ = kill_process(node, Signal::TERM);
    // A frozen node handles the signal only once it runs again.
    let _ = kill_process(node, Signal::CONT);
}

/// Stops the `processes` in their order, and waits until they are gone. Returns one that survives.
pub fn terminate_all(mut processes: Vec<Pid>) -> Option<Pid> {
    let started = clock::now();
    let mut signalled: Option<clock::Instant> = None;
    while !processes.is_empty() && started.elapsed() < STOP_TIMEOUT {
        if signalled.is_none_or(|at| at.elapsed() >= SIGNAL_INTERVAL) {
            processes.iter().copied().for_each(terminate);
            signalled = Some(clock::now());
        }
        sleep_blocking(STOP_POLL);
        processes.retain(|pid| !has_exited(*pid));
    }
    processes.first().copied()
}

/// Returns true once the process has closed its files, even if its parent has not reaped it yet.
pub fn has_exited(pid: Pid) -> bool {
    // A pidfd becomes readable when the last thread has ended, whatever `/proc` hides
    // (`pidfd_open(2)`).
    #[cfg(target_os = "linux")]
    if let Ok(process) = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()) {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let mut processes = [PollFd::new(&process, PollFlags::IN)];
        return poll(&mut processes, Some(&Timespec::default())) == Ok(1);
    }
    test_kill_process(pid) == Err(Errno::SRCH)
}

/// Waits until `has_stopped` returns true, but no longer than a node may take to stop after work
/// of at most `work_time`.
pub fn wait_until(work_time: Duration, mut has_stopped: impl FnMut() -> bool) {
    let started = clock::now();
    while !has_stopped() && started.elapsed() < work_time + STOP_TIMEOUT {
        sleep_blocking(STOP_POLL);
    }
}

/// Arranges for this process to receive SIGTERM when its parent dies. Linux only.
pub fn exit_with_parent() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::TERM)) {
        tracing::warn!(
            machine_lacks = "prctl", cause = %error,
            "the node would outlive a killed supervisor"
        );
    }
}

/// Disables core dumps, and stops non-root processes from tracing this one or reading its memory
/// (prctl(2), `PR_SET_DUMPABLE`). `exec` resets that flag. Failures are logged as warnings.
pub fn disable_core_dumps() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{DumpableBehavior, set_dumpable_behavior};
        if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
            tracing::warn!(
                machine_lacks = "prctl", cause = %error,
                "this process's memory can be dumped"
            );
        }
    }
    // `RLIMIT_CORE` also covers platforms without `PR_SET_DUMPABLE`.
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }) {
        tracing::warn!(
            machine_lacks = "setrlimit", cause = %error,
            "core dumps cannot be turned off"
        );
    }
}

/// Disables transparent huge pages, unless the system gives them only to memory that asks for them.
/// Our allocator asks only for large buffers. Anywhere else, one written byte could make 2 MiB
/// resident, and no limit could count that memory.
pub fn restrict_huge_pages() {
    #[cfg(target_os = "linux")]
    {
        let setting = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
        if setting.is_ok_and(|modes| modes.contains("[madvise]")) {
            return;
        }
        if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
            tracing::warn!(
                machine_lacks = "prctl", cause = %error,
                "huge pages stay on, so this node may exceed memory_mib"
            );
        }
    }
}

/// Sets the umask to 077, so that new files are private to this user.
pub fn restrict_umask() {
    use rustix::fs::Mode;
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Raises the soft limit on open files to the hard limit.
pub fn raise_fd_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(
            machine_lacks = "setrlimit", cause = %error,
            "cannot raise the limit of open files"
        );
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::{DumpableBehavior, dumpable_behavior};

    use super::*;

    #[test]
    fn core_dumps_are_disabled() {
        disable_core_dumps();
        assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
        assert_eq!(getrlimit(Resource::Core).maximum, Some(0));
    }
}
