//! Installs the Debian package's files on simulated machines.
//!
//! By default, `fake_systemd.sh` imitates systemd. If `STEGCLUSTER_TEST_DEBIAN` names a directory from
//! debootstrap, each machine boots that system instead, with systemd-nspawn.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use stegcluster_api::shell_word;
use stegcluster_fixtures::known_command;

use crate::support::machines::{FOUNDERS, Machines, index_of};
use crate::support::{TIMEOUT, poll};

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging");
const FAKE_SYSTEMD: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/support/fake_systemd.sh");

/// The systems of the [`FOUNDERS`]. Dropping this stops their services.
pub struct Services(Vec<System>);

enum System {
    /// This home directory has what the machine sees as `/etc` and `/var/lib`.
    Imitated(PathBuf),
    /// The process of systemd-nspawn, and the id of the systemd that it has booted.
    Booted(Child, i32),
}

impl Services {
    /// Gives each machine the package as it comes, and starts no node.
    pub fn install(machines: &Machines) -> Self {
        let mut services = Self(Vec::new());
        for machine in FOUNDERS {
            services.0.push(match std::env::var_os("STEGCLUSTER_TEST_DEBIAN") {
                None => imitate(&machines.home(machine)),
                Some(debian) => boot(machines, machine, Path::new(&debian)),
            });
            if matches!(services.0.last(), Some(System::Booted(..))) {
                machines.wait(machine, &services.script(machine, INSTALL), 0, &[]);
            }
        }
        services
    }

    /// Returns a script that runs `script` as root, in the system of `machine`.
    pub fn script(&self, machine: &str, script: &str) -> String {
        let script = shell_word(script);
        match &self.0[index_of(machine)] {
            System::Imitated(_) => format!(
                "PATH=~/bin:$PATH unshare --mount bash -ec \
                 'mount --bind etc /etc; mount --bind lib /var/lib; eval \"$0\"' {script}"
            ),
            System::Booted(_, systemd) => format!(
                "nsenter --target {systemd} --mount --pid --uts --ipc --cgroup env --chdir /home/n \
                 HOME=/root TMPDIR=/tmp PATH=/usr/sbin:/usr/bin bash -ec {script}"
            ),
        }
    }
}

/// Does in a booted system what `dpkg --install` does.
const INSTALL: &str = "systemctl is-active multi-user.target
    install /mnt/stegcluster /usr/bin
    cd /media/systemd
    install -D -m 644 cluster.yaml /etc/stegcluster/cluster.yaml
    install -m 644 stegcluster@.service /usr/lib/systemd/system
    install -m 644 stegcluster.sysusers /usr/lib/sysusers.d/stegcluster.conf
    sh ../debian/postinst configure";

fn imitate(home: &Path) -> System {
    for dir in ["etc/stegcluster", "lib/stegcluster", "bin"] {
        fs::create_dir_all(home.join(dir)).unwrap();
    }
    let files = Path::new(PACKAGING).join("systemd");
    fs::copy(files.join("cluster.yaml"), home.join("etc/stegcluster/cluster.yaml")).unwrap();
    fs::copy(files.join("stegcluster@.service"), home.join("etc/stegcluster@.service")).unwrap();
    for command in ["sudo", "systemctl", "journalctl"] {
        symlink(FAKE_SYSTEMD, home.join("bin").join(command)).unwrap();
    }
    System::Imitated(home.to_owned())
}

fn boot(machines: &Machines, machine: &str, debian: &Path) -> System {
    let home = machines.home(machine);
    let root = home.join("debian");
    assert!(known_command("cp").arg("-a").args([debian, &root]).status().unwrap().success());
    let mut nspawn = known_command("systemd-nspawn");
    nspawn.args(["--boot", "--register=no", "--keep-unit", "--console=passive", "--directory"]);
    nspawn.arg(&root).arg(format!("--machine={machine}-{}", std::process::id()));
    let netns = &machines.lan().spokes[index_of(machine)];
    nspawn.arg(format!("--network-namespace-path=/run/netns/{netns}"));
    nspawn.arg(format!("--bind={}:/home/n", home.display()));
    nspawn.arg(format!("--bind-ro={}:/mnt", home.parent().unwrap().display()));
    let nspawn = nspawn.arg(format!("--bind-ro={PACKAGING}:/media")).stdout(Stdio::null());
    let nspawn = nspawn.spawn().unwrap();

    let children = format!("/proc/{0}/task/{0}/children", nspawn.id());
    let is_systemd = |pid: &&str| {
        fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "systemd\n")
    };
    let systemd = poll(TIMEOUT, || {
        fs::read_to_string(&children).ok()?.split(' ').find(is_systemd)?.parse().ok()
    });
    System::Booted(nspawn, systemd.expect("systemd starts"))
}

impl Drop for Services {
    #[allow(clippy::print_stderr, reason = "shown by the test harness, for a failed test only")]
    fn drop(&mut self) {
        for system in &mut self.0 {
            match system {
                System::Imitated(home) => {
                    if std::thread::panicking() {
                        eprintln!(
                            "{}",
                            fs::read_to_string(home.join("lib/service.log")).unwrap_or_default()
                        );
                    }
                    let stop = "mount --bind lib /var/lib; bin/systemctl stop";
                    let mut unshare = known_command("unshare");
                    let _ = unshare.args(["--mount", "sh", "-ec", stop]).current_dir(home).status();
                }
                System::Booted(nspawn, systemd) => {
                    // An orderly halt hangs where the container may not reboot.
                    let _ = Pid::from_raw(*systemd).map(|pid| kill_process(pid, Signal::KILL));
                    let _ = nspawn.wait();
                }
            }
        }
    }
}
