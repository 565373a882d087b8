//! Confines a decoder's process to computing, and to its pipes.
//!
//! Two mechanisms of Linux overlap. Landlock denies all files, TCP, and access to other processes.
//! A seccomp filter denies every system call that a decoder does not need. Each is applied if the
//! kernel has it.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::UdpSocket;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The mechanisms that confine a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confinement {
    /// True if Landlock denies all files.
    pub landlock: bool,
    /// True if a seccomp filter denies all system calls but those for computing and for the pipes.
    pub seccomp: bool,
}

impl Confinement {
    /// Returns the names of the mechanisms that are not in effect.
    pub fn missing(self) -> Vec<String> {
        let mechanisms = [("Landlock", self.landlock), ("seccomp", self.seccomp)];
        let missing = mechanisms.into_iter().filter(|(_, is_active)| !is_active);
        missing.map(|(name, _)| name.to_owned()).collect()
    }
}

/// What a decoder's process could do when it tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxCheck {
    /// The mechanisms that the kernel accepted.
    pub confinement: Confinement,
    /// True if the process could open the file.
    pub opened_file: bool,
    /// True if it could read the file through a descriptor that it had already.
    pub read_descriptor: bool,
    /// True if it could create a UDP or Unix socket.
    pub opened_socket: bool,
}

/// Confines this process for good. It can still read stdin, and write to stderr and `output`. Call
/// this before any thread starts.
pub(crate) fn enter(output: impl AsFd) -> Confinement {
    let output = output.as_fd().as_raw_fd().unsigned_abs();
    // The filter comes last, because it denies Landlock's system calls.
    let landlock = kernel::apply_landlock();
    Confinement { landlock, seccomp: kernel::apply_seccomp(output.into()) }
}

/// Like [`enter`], and then tries to read the file at `path` and to open a socket.
pub(crate) fn enter_and_check(output: impl AsFd, path: &Path) -> SandboxCheck {
    let held = File::open(path);
    let confinement = enter(output);
    SandboxCheck {
        confinement,
        opened_file: File::open(path).is_ok(),
        read_descriptor: held.and_then(|mut file| file.read(&mut [0])).is_ok(),
        opened_socket: UdpSocket::bind("0.0.0.0:0").is_ok() || UnixDatagram::unbound().is_ok(),
    }
}

/// Makes Linux kill this process when the thread that started it ends. That thread must therefore
/// wait for this process.
pub(crate) fn end_with_parent(output: impl AsFd) -> io::Result<()> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let mut pipes = [PollFd::new(&output, PollFlags::empty())];
    poll(&mut pipes, Some(&Timespec::default()))?;
    if pipes[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
        return Err(io::ErrorKind::BrokenPipe.into());
    }
    Ok(())
}

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod kernel {
    use std::collections::BTreeMap;

    use landlock::{
        ABI, Access as _, AccessFs, AccessNet, Ruleset, RulesetAttr as _, RulesetError,
        RulesetStatus, Scope,
    };
    use seccompiler::SeccompCmpOp::{Eq, Lt, MaskedEq};
    use seccompiler::{
        BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCondition, SeccompFilter,
        SeccompRule,
    };

    /// An older kernel enforces the part of this version that it knows.
    const LANDLOCK_ABI: ABI = ABI::V6;

    /// The system calls that are allowed with any arguments. No decoder starts a thread, so `clone`
    /// is not among them: threads would take kernel memory that no limit counts.
    const ALLOWED: &[i64] = &[
        // The allocators of glibc and jemalloc.
        libc::SYS_brk,
        libc::SYS_mremap,
        libc::SYS_munmap,
        libc::SYS_clock_gettime,
        // Locks, and the seeds of hash maps.
        libc::SYS_futex,
        libc::SYS_sched_yield,
        libc::SYS_getrandom,
        // Panics, aborts, and resuming after a stop.
        libc::SYS_getpid,
        libc::SYS_gettid,
        libc::SYS_rt_sigaction,
        libc::SYS_rt_sigprocmask,
        libc::SYS_rt_sigreturn,
        libc::SYS_restart_syscall,
        // Exiting.
        libc::SYS_close,
        libc::SYS_sigaltstack,
        libc::SYS_exit,
        libc::SYS_exit_group,
    ];

    pub fn apply_landlock() -> bool {
        // A ruleset without rules denies all that it handles.
        let restrict = || -> Result<RulesetStatus, RulesetError> {
            let ruleset = Ruleset::default()
                .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
                .handle_access(AccessNet::from_all(LANDLOCK_ABI))?
                .scope(Scope::from_all(LANDLOCK_ABI))?;
            Ok(ruleset.create()?.restrict_self()?.ruleset)
        };
        restrict().is_ok_and(|status| status != RulesetStatus::NotEnforced)
    }

    pub fn apply_seccomp(output: u64) -> bool {
        filter(output).is_ok_and(|filter| seccompiler::apply_filter(&filter).is_ok())
    }

    fn filter(output: u64) -> Result<BpfProgram, BackendError> {
        let argument = |index, comparison, value| {
            SeccompCondition::new(index, SeccompCmpArgLen::Dword, comparison, value)
        };
        let first_is = |value| SeccompRule::new(vec![argument(0, Eq, value)?]);
        let not_executable = || argument(2, MaskedEq(libc::PROT_EXEC as u64), 0);
        // The data limit does not count shared mappings and stacks.
        let private = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS) as u64;
        let kinds = private | (libc::MAP_SHARED | libc::MAP_GROWSDOWN | libc::MAP_HUGETLB) as u64;
        let counted = argument(3, MaskedEq(kinds), private)?;
        // The advice from this number on can disable the machine's memory.
        let harmless = argument(2, Lt, libc::MADV_HWPOISON as u64)?;

        let mut rules: BTreeMap<_, _> = ALLOWED.iter().map(|call| (*call, Vec::new())).collect();
        rules.extend([
            // Any other descriptor that was inherited is useless.
            (libc::SYS_read, vec![first_is(libc::STDIN_FILENO as u64)?]),
            (libc::SYS_write, vec![first_is(output)?, first_is(libc::STDERR_FILENO as u64)?]),
            (libc::SYS_mmap, vec![SeccompRule::new(vec![not_executable()?, counted])?]),
            (libc::SYS_mprotect, vec![SeccompRule::new(vec![not_executable()?])?]),
            (libc::SYS_madvise, vec![SeccompRule::new(vec![harmless])?]),
            // An abort signals its own process.
            (libc::SYS_tgkill, vec![first_is(std::process::id().into())?]),
        ]);
        // A denied call fails, and does not kill: an allocator may look for a setting in /proc.
        let denied = SeccompAction::Errno(libc::EPERM.unsigned_abs());
        let architecture = std::env::consts::ARCH.try_into()?;
        SeccompFilter::new(rules, denied, SeccompAction::Allow, architecture)?.try_into()
    }
}

#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
mod kernel {
    pub fn apply_landlock() -> bool {
        false
    }

    pub fn apply_seccomp(_output: u64) -> bool {
        false
    }
}
