//! Checks whether a node can start and run on this machine.

use std::collections::BTreeSet;
use std::env::consts::OS;
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use rustix::process::{Resource, getrlimit};
use stegcluster_api::limits;
use stegcluster_api::record::escape_invisible;
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::{self, DataDir, DiskSpace};
use stegcluster_platform::auth::{ClusterSecret, Tls};
use stegcluster_platform::net::tcp_table;

use super::findings::{Findings, Severity};

const MIB: u64 = 1024 * 1024;
/// With less free space than this, RocksDB may be unable to write its next files.
const FREE_BYTES_MIN: u64 = 256 * MIB;
const FREE_BYTES_WARN: u64 = 1024 * MIB;
/// File descriptors needed at full load: all connections, 512 for RocksDB, and 128 in reserve.
const OPEN_FILES: u64 =
    (limits::CLIENT_CONNECTIONS_MAX + limits::PEER_CONNECTIONS_MAX + 512 + 128) as u64;
/// The value of [`OS`] on Linux.
const LINUX: &str = "linux";

/// Checks everything that this node needs to start.
pub fn check(config: &ServeConfig, findings: &mut Findings) {
    let owner = DataDir::lock_holder(&config.data_dir);
    ports(config, owner.as_deref(), findings);
    if owners(&config.data_dir, findings) {
        data_dir(config, owner.as_deref(), findings);
        write_access(&config.data_dir, findings);
    }
    peer_auth(config, findings);
    if let Some(space) = datadir::space(&config.data_dir) {
        free_space("free space", space, findings);
    }
    open_files("open files", OS, getrlimit(Resource::Nofile).current, findings);
}

/// Reports the `refusal` of a start that has found no data directory to use.
pub fn refused(refusal: &str, findings: &mut Findings) {
    findings.warn(
        "data directory",
        "serve would not start with these flags",
        escape_invisible(refusal),
    );
}

/// Checks the owners and permissions of the files in `dir`. Returns true if a node can use them.
fn owners(dir: &Path, findings: &mut Findings) -> bool {
    let Err(error) = datadir::check_owners(dir) else { return true };
    let text = escape_invisible(&error.to_string());
    findings.add(Severity::Problem, format!("data directory {}", escaped(dir)), text);
    false
}

/// Checks the certificates or the secret that nodes use to authenticate each other.
fn peer_auth(config: &ServeConfig, findings: &mut Findings) {
    const SUBJECT: &str = "peer authentication";
    let advice = "the node will not start like this";
    let warnings = match (&config.tls, &config.settings.secret_file) {
        (Some(files), _) => Tls::read(config.id.clone(), files.clone())
            .map(|tls| ("certificates", texts(&tls.warnings()))),
        (None, Some(file)) => ClusterSecret::read(file)
            .map(|(_, warnings)| ("the cluster's secret", texts(&warnings))),
        (None, None) => {
            findings.ok(SUBJECT, "by a secret that the nodes generate at bootstrap");
            return;
        }
    };
    match warnings {
        Err(error) => findings.problem(SUBJECT, error, advice),
        Ok((by, warnings)) if warnings.is_empty() => findings.ok(SUBJECT, format!("by {by}")),
        Ok((_, warnings)) => {
            for warning in warnings {
                findings.add(Severity::Warning, SUBJECT, warning);
            }
        }
    }
}

fn texts(warnings: &[impl ToString]) -> Vec<String> {
    warnings.iter().map(ToString::to_string).collect()
}

fn ports(config: &ServeConfig, owner: Option<&str>, findings: &mut Findings) {
    let mut ports = vec![("client port", "--listen", config.listen)];
    if config.has_raft_port() {
        ports.push(("Raft port", "--raft-listen", config.raft_listen));
    }
    for (role, flag, address) in ports {
        let subject = format!("{role} {address}");
        match TcpListener::bind(address) {
            Ok(_) if owner.is_some() => findings.warn(
                subject,
                format!("{} runs and does not listen here", config.id),
                "it may still be starting, or it was started with another address",
            ),
            Ok(_) => findings.ok(subject, "free"),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                match port_owner(address, owner) {
                    Some((pid, _)) if owner == Some(pid.to_string().as_str()) => {
                        findings.ok(subject, format!("{} listens here (process {pid})", config.id));
                    }
                    Some((pid, name)) => findings.problem(
                        subject,
                        format!("held by {name} (process {pid})"),
                        format!(
                            "stop that process, or give this node another port with {flag}; if \
                             it is this node's container, run doctor inside that"
                        ),
                    ),
                    None if owner.is_some_and(hides_sockets) => {
                        let id = &config.id;
                        let limit = if OS == LINUX { "; only root can tell" } else { "" };
                        findings.ok(subject, format!("in use, probably by {id}{limit}"));
                    }
                    None if OS != LINUX => findings.problem(
                        subject,
                        "held by another process",
                        format!("find it with `lsof -i :{}`, or give this node another port with {flag}", address.port()),
                    ),
                    None => findings.problem(
                        subject,
                        "held by a process of another user",
                        format!(
                            "check as root (`ss -tlnp`), or give this node another port with {flag}"
                        ),
                    ),
                }
            }
            Err(error) => findings.problem(
                subject,
                format!("cannot be opened: {error}"),
                format!("give {flag} an address of this machine that this user may open"),
            ),
        }
    }
}

fn data_dir(config: &ServeConfig, owner: Option<&str>, findings: &mut Findings) {
    let path = &config.data_dir;
    let subject = format!("data directory {}", escaped(path));
    let id = &config.id;
    if let Some(pid) = owner {
        findings.ok(subject, format!("in use by the node itself (process {pid})"));
        return;
    }
    match DataDir::peek(path) {
        Ok(None) if path.exists() && !is_empty_dir(path) => findings.problem(
            subject,
            "not empty, but not the data directory of a node",
            "choose an empty or a new directory with --data-dir",
        ),
        Ok(None) => findings.ok(subject, "new; created when the node starts"),
        Ok(Some(identity)) if identity.node != *id && identity.cluster_uuid.is_some() => findings
            .problem(
                subject,
                format!("belongs to {}, not to {id}", identity.node),
                "correct --id or --data-dir",
            ),
        Ok(Some(identity)) => {
            let ownership = match identity.cluster_uuid {
                Some(uuid) => format!("of {id}, of the cluster {uuid}"),
                None => format!("of {id}, of no cluster yet"),
            };
            findings.ok(subject, format!("{ownership}; no process uses it"));
        }
        Err(error) => findings.problem(subject, error, "the node would not start"),
    }
}

/// Formats a path for a finding. File names are untrusted.
fn escaped(path: &Path) -> String {
    escape_invisible(&path.to_string_lossy())
}

fn is_empty_dir(path: &Path) -> bool {
    let mut names = fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.file_name());
    names.all(|name| name == datadir::LOCK_FILE || name == "lost+found")
}

/// Checks the free space on a node's disk.
pub(super) fn free_space(subject: &str, space: DiskSpace, findings: &mut Findings) {
    let percent = space.free as f64 * 100.0 / space.total.max(1) as f64;
    let text = format!("{} MiB ({percent:.0} %)", space.free / MIB);
    let advice = "free some space: a node stops when its disk is full";
    if space.free < FREE_BYTES_MIN {
        findings.problem(subject, format!("only {text}"), advice);
    } else if space.free < FREE_BYTES_WARN {
        findings.warn(subject, format!("only {text}"), advice);
    } else {
        findings.ok(subject, text);
    }
}

/// Checks the open file limit of a node on the operating system `os`. `None` means unlimited.
pub(super) fn open_files(subject: &str, os: &str, limit: Option<u64>, findings: &mut Findings) {
    let service = match os {
        LINUX => "LimitNOFILE=8192 in a unit",
        _ => "NumberOfFiles in a launchd agent",
    };
    match limit {
        Some(limit) if limit < OPEN_FILES => findings.warn(
            subject,
            format!("at most {limit}; a fully loaded node needs {OPEN_FILES}"),
            format!("raise the limit: `ulimit -n 8192` in the shell, {service}"),
        ),
        Some(limit) => findings.ok(subject, format!("at most {limit}")),
        None => findings.ok(subject, "no limit"),
    }
}

/// Reports the sandbox of the image decoders on the operating system `os`. `lacks` names the
/// mechanisms that are not in effect.
pub fn sandbox(subject: &str, os: &str, lacks: &[String], findings: &mut Findings) {
    if os != LINUX {
        // The user cannot change this, so it is no warning.
        return findings
            .ok(subject, "none on this operating system: decoders have the node's rights");
    }
    if lacks.is_empty() {
        return findings.ok(subject, "Landlock and seccomp");
    }
    findings.warn(
        subject,
        format!("no {}; images are decoded with less protection", lacks.join(" and no ")),
        "use Linux 5.13 or later, with `landlock` in /sys/kernel/security/lsm; a container or \
         systemd unit must allow the system calls seccomp and landlock_*",
    );
}

/// Checks that this user can create a file in `dir`, or in the directory in which `dir` will be created.
fn write_access(dir: &Path, findings: &mut Findings) {
    if let Some(existing) = dir.ancestors().find(|dir| dir.is_dir())
        && let Err(error) = tempfile::tempfile_in(existing)
    {
        findings.problem(
            "write access",
            format!("a file in {} cannot be written: {error}", escaped(existing)),
            "make the directory writable for this user, or name another with --data-dir",
        );
    }
}

/// Returns the pid and name of the process listening on `address`'s port, if visible in `/proc`.
/// If several processes share the port, as a node and its supervisor do, prefers the pid `first`.
fn port_owner(address: SocketAddr, first: Option<&str>) -> Option<(u32, String)> {
    let inodes = tcp_table::listener_inodes(address.port());
    if inodes.is_empty() {
        return None;
    }
    let pids = fs::read_dir("/proc").ok()?.flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let first = first.and_then(|pid| pid.parse().ok());
    let pid = first.into_iter().chain(pids).find(|pid| owns_socket(*pid, &inodes))?;
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some((pid, name.trim().to_owned()))
}

/// Returns true if this user cannot list the sockets of process `pid`. A node hides them even from
/// its own user, because it forbids core dumps.
fn hides_sockets(pid: &str) -> bool {
    fs::read_dir(format!("/proc/{pid}/fd")).is_err()
}

fn owns_socket(pid: u32, inodes: &BTreeSet<u64>) -> bool {
    // This fails for another user's process.
    let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files.flatten().filter_map(|file| fs::read_link(file.path()).ok()).any(|link| {
        let link = link.to_string_lossy();
        let inode = link.strip_prefix("socket:[").and_then(|rest| rest.strip_suffix(']'));
        inode.and_then(|inode| inode.parse().ok()).is_some_and(|inode| inodes.contains(&inode))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_sandbox_is_a_warning() {
        let mut findings = Findings::new("machine");
        sandbox("sandbox", LINUX, &[], &mut findings);
        sandbox("sandbox", LINUX, &["Landlock".into(), "seccomp".into()], &mut findings);
        let [complete, missing] = &findings.list[..] else { panic!("{:?}", findings.list) };
        assert_eq!((complete.level, missing.level), (Severity::Ok, Severity::Warning));
        assert!(missing.text.starts_with("no Landlock and no seccomp;"), "{}", missing.text);
    }

    #[test]
    fn a_mac_gets_no_advice_for_linux() {
        let mut findings = Findings::new("machine");
        sandbox("sandbox", "macos", &["Landlock".into(), "seccomp".into()], &mut findings);
        open_files("open files", "macos", Some(256), &mut findings);
        let [sandbox, files] = &findings.list[..] else { panic!("{:?}", findings.list) };
        assert_eq!((sandbox.level, files.level), (Severity::Ok, Severity::Warning));
        let text = format!("{:?}", findings.list);
        assert!(
            ["Linux", "Landlock", "LimitNOFILE"].iter().all(|word| !text.contains(word)),
            "{text}"
        );
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn finds_the_owner_of_a_port() {
        if !stegcluster_fixtures::has_kernel_file("/proc/net/tcp") {
            return;
        }
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (pid, _) = port_owner(listener.local_addr().unwrap(), None).unwrap();
        assert_eq!(pid, std::process::id());
    }
}
