//! `stegcluster serve --local N`: runs a supervised cluster on this machine, until Ctrl-C.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use stegcluster_api::ident::counted;
use stegcluster_config::datadir::DataDir;
use stegcluster_config::ledger::current::{Current, Occasion};
use stegcluster_config::ledger::{KnownLedger, LedgerNode};
use stegcluster_config::stored::{NodeData, inspect};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_ops::client::StopSignal;
use stegcluster_ops::fleet::{Fleet, FleetConfig, FleetError, FleetKind, NODES_MAX};
use stegcluster_platform::auth::access::LOCAL_TOKEN_FILE;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::process;
use stegcluster_platform::step::{NodeRef, Step};

use crate::exit;
use crate::files::EscapedPath as _;
use crate::{interrupt, output};

/// How long the nodes may take to open their data, and to elect a leader.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node may take to finish its requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `nodes` nodes with `extra_args`, until a signal arrives.
///
/// # Errors
/// `data_dir` has another number of nodes, the cluster did not form, or all of its nodes have
/// exited.
pub fn run(
    nodes: usize,
    data_dir: Option<PathBuf>,
    extra_args: Vec<OsString>,
) -> Result<exit::Code> {
    if let Some(dir) = &data_dir {
        ensure!(
            DataDir::lock_holder(&dir.join("n1")).is_none(),
            "the cluster in {} runs already; to start it anew, first {}",
            dir.escaped(),
            Step::Stop(NodeRef::in_dir(dir))
        );
        let has_node =
            |number: &usize| inspect(&dir.join(format!("n{number}"))).data != NodeData::Empty;
        let existing = (1..=NODES_MAX).take_while(has_node).count();
        ensure!(
            existing == 0 || existing == nodes,
            "{} has a cluster of {}; use --local {existing}, or another --data-dir",
            dir.escaped(),
            counted(existing, "node")
        );
    }
    interrupt::install()?;
    let stop = interrupt::take_over().graceful;
    process::restrict_umask();
    let has_neighbours = !local_node::running().is_empty();
    let kind = FleetKind::Shared { data_dir };
    let mut fleet = Fleet::new(FleetConfig { kind, extra_args, ..FleetConfig::new(nodes) }, &stop)?;
    announce(&fleet);
    let before = Current::load(&UserDirs::of_this_process(), None);
    let started = fleet.start_all().and_then(|()| fleet.wait_formed(START_TIMEOUT, &stop));
    let result = match started {
        Ok(()) => {
            let note = start_notice(&fleet, &before).map(|notice| format!("Note: {notice}.\n"));
            output::print(&(instructions(&fleet, has_neighbours) + &note.unwrap_or_default()));
            watch(&mut fleet, &stop)
        }
        Err(FleetError::Stopped) => Ok(()),
        Err(error) => Err(error.into()),
    };
    // The nodes must be gone before their directory is deleted, also after an error.
    fleet.stop_all(STOP_TIMEOUT);
    result.map(|()| exit::OK)
}

/// Returns what the start of `fleet` means for the current ledger, which was `before`. Its nodes say
/// that only in their logs.
fn start_notice(fleet: &Fleet, before: &Current) -> Option<String> {
    if fleet.is_temporary() {
        return None;
    }
    let mut ledger = KnownLedger::from(LedgerNode::in_dir(&fleet.dir().join("n1")));
    ledger.add_local_members();
    // The nodes may not have written the file yet. They also report an error.
    let current = Current::register(&UserDirs::of_this_process(), &ledger, Occasion::Start).ok()?;
    current.start_notice(before, &ledger)
}

/// Lets `stegcluster stop` find this process.
fn announce(fleet: &Fleet) {
    let address = fleet.servers().nth(0).address();
    let supervisor = LocalNode {
        kind: ProcessKind::Supervisor,
        address: address.to_owned(),
        data_dir: std::path::absolute(fleet.dir()).unwrap_or_default(),
        is_temporary: fleet.is_temporary(),
        ..LocalNode::default()
    };
    if let Ok(address) = address.parse() {
        // Ignore errors: the nodes then fail in the same way, and log it.
        let _ = local_node::announce(supervisor, address, None);
    }
}

/// Waits for `stop`. Reports each node that its supervisor has given up, for example a removed one.
fn watch(fleet: &mut Fleet, stop: &StopSignal) -> Result<()> {
    while !stop.wait(POLL_INTERVAL) {
        if let Err(error) = fleet.check_alive() {
            output::error(&error);
        }
        if (0..fleet.len()).all(|index| fleet.pid(index).is_none()) {
            bail!("all nodes have exited");
        }
    }
    Ok(())
}

/// Says where the cluster runs, and what to try. `has_neighbours` is true if other nodes run on
/// this machine.
fn instructions(fleet: &Fleet, has_neighbours: bool) -> String {
    let first = fleet.servers().nth(0);
    let link = if std::io::stdout().is_terminal() {
        format!("{first}/#token={}", fleet.admin_token())
    } else {
        let file = fleet.dir().join("n1").join(LOCAL_TOKEN_FILE);
        format!("{first}/\nTo control the nodes there, use the token in {}", file.escaped())
    };
    let mut text = format!(
        "A cluster of {} runs on this machine. This link opens its dashboard:\n  {link}\n\n\
         Try this in another terminal:\n",
        counted(fleet.len(), "node")
    );
    if has_neighbours {
        text += &format!("  export STEGCLUSTER_SERVERS={}\n", first.address());
    }
    text += "  stegcluster status\n  stegcluster bench --clients 20 --reqs 200\n";
    if fleet.len() >= 3 {
        text += "  stegcluster kill-leader --wait\n  stegcluster failover-drill --iterations 5\n";
    }
    let fate = if fleet.is_temporary() { "deletes" } else { "keeps" };
    text + &format!(
        "\nThe data and the logs are in {}.\nCtrl-C stops the nodes, and {fate} that directory.\n",
        fleet.dir().escaped()
    )
}
