//! `stegcluster recover`: creates a new cluster from one surviving node after permanent quorum
//! loss.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{bail, ensure};
use console::Term;
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::counted;
use stegcluster_cluster::view::{Member, majority};
use stegcluster_config::datadir::default_copy_path;
use stegcluster_config::ledger::choice::{Choice, Reason};
use stegcluster_config::ledger::current::Current;
use stegcluster_config::ledger::{KnownLedger, LedgerNode};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_ops::client::{Client, Provenance, RetryPolicy, Server, StopSignal};
use stegcluster_platform::net::lookup::lookup;
use stegcluster_platform::process;
use stegcluster_platform::step::{NodeRef, Step};
use stegcluster_server::node::recovery::recover::{self, SurvivingNode, accept_corruption};

use super::start_over::package_advice;
use crate::choice::{for_change, situation};
use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::servers::{AuthArgs, ServersArgs};
use crate::output::term::Style;
use crate::output::{self, term};

/// Make a new cluster from one node, if most nodes are lost
///
/// A cluster can store records only with a quorum: more than half of its voting nodes. Use this
/// command only if so many voting nodes are lost for ever, including their disks, that the rest can
/// never form a quorum. If they are only stopped, start them instead.
///
/// Stop the surviving node before you run this command. Without --majority-is-lost, the command
/// only prints its plan. With that flag, it backs up the data directory, and then makes the node
/// the only member of a new cluster. The node keeps everything that it has stored. Records stored
/// only on the lost nodes are gone. To add another machine of the old cluster again, run
/// `stegcluster start-over` there, and invite it with `stegcluster members invite`. Never start
/// such a machine's node with its old data, which belongs to the old cluster.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster recover --dry-run
  stegcluster recover --majority-is-lost
  stegcluster recover --data-dir data/n1 --accept-corruption")]
pub struct RecoverArgs {
    /// The surviving node's data directory [default: that of your current ledger]
    ///
    /// If several nodes survive, run `recover --dry-run` on each. It shows the last entry of the
    /// node's Raft log. Choose the node with the highest term, and among those the highest entry
    /// number.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Recover now. This confirms that the majority will never come back
    #[arg(long)]
    majority_is_lost: bool,
    /// Make a single-node cluster from a node that has lost its last writes
    ///
    /// Use this only if `serve` reports that the last writes are lost. The lost writes may include
    /// records that the node had confirmed to clients. For any other damage, restore a backup. If
    /// the other nodes have a quorum, just start the node instead, and it repairs its data from
    /// them.
    #[arg(long, conflicts_with_all = ["majority_is_lost", "dry_run"])]
    accept_corruption: bool,
    /// Only print the plan; exits with 0 if recovery is possible
    #[arg(long, conflicts_with = "majority_is_lost")]
    dry_run: bool,
    /// Where to back up the data directory [default: its path, followed by .before-recover- and the
    /// Unix time]
    #[arg(long, value_name = "DIR")]
    backup: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    auth: AuthArgs,
}

/// The output of `--json`.
#[derive(Serialize)]
struct RecoveryReport {
    /// False after `--dry-run`.
    recovered: bool,
    /// The records in the node's ledger.
    records: u64,
    /// The copy of the data directory from before the recovery.
    backup: Option<String>,
}

/// Timeout for checking whether another member is still running.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns what to do with the other nodes after a recovery.
fn other_nodes_advice() -> String {
    format!(
        "If this node replaces a cluster that had other nodes, never start them with their old \
         data; on the machine of each, {}, with its directory if that machine has other nodes. \
         Once the recovered node runs, {}",
        Step::SetAside(NodeRef::default()),
        Step::Invite(None)
    )
}

/// What to do after `--accept-corruption`.
const LOSS_ADVICE: &str = "Acknowledged records may be lost; once the node runs, add your newest backup with \
     `stegcluster backup restore FILE`, and repeat any recent erasure or key rotation";

/// Prints the recovery plan, and executes it if `--majority-is-lost` is set.
pub fn run(args: &RecoverArgs) -> anyhow::Result<exit::Code> {
    process::restrict_umask();
    output::reserve_stdout_for_json(args.json);
    let node = surviving_node(args)?;
    let report = recover(args, &node.dir)?;
    if report.recovered {
        follow_new_id(&node);
    }
    output::emit_json(args.json, &report)?;
    Ok(exit::OK)
}

/// Returns the only node of the chosen ledger.
fn surviving_node(args: &RecoverArgs) -> anyhow::Result<LedgerNode> {
    let Choice { reason, ledger, .. } = for_change(&situation(args.data_dir.as_deref())?)?;
    match (reason, &ledger.nodes[..]) {
        (Reason::NamedDir | Reason::Current, [only]) => Ok(only.clone()),
        (Reason::NamedDir | Reason::Current, several) => {
            let dirs = several.iter().map(|node| node.dir.escaped()).join(", ");
            bail!("this machine has several nodes; name one with --data-dir: {dirs}")
        }
        _ => {
            let advice = package_advice(|node| Step::Recover(node, args.mode_flag()));
            let advice = advice.unwrap_or_else(|| "name its data directory with --data-dir".into());
            bail!("nothing was changed: this user has no current ledger; {advice}")
        }
    }
}

/// Makes the current ledger that of the new cluster, if `node` was one of its nodes.
fn follow_new_id(node: &LedgerNode) {
    let recovered = KnownLedger::from(LedgerNode::in_dir(&node.dir));
    let follow = |current: Current| {
        let was_current = current.ledgers().iter().any(|old| old.shares_dir_with(&recovered));
        if was_current { Current::One(recovered) } else { current }
    };
    // After an error, the next command says that the directory has another ledger, and names `use`.
    let _ = Current::update(&UserDirs::of_this_process(), follow);
}

impl RecoverArgs {
    /// Returns the flag that says what to do, after a space.
    fn mode_flag(&self) -> &'static str {
        if self.majority_is_lost {
            " --majority-is-lost"
        } else if self.accept_corruption {
            " --accept-corruption"
        } else if self.dry_run {
            " --dry-run"
        } else {
            ""
        }
    }
}

fn recover(args: &RecoverArgs, dir: &Path) -> anyhow::Result<RecoveryReport> {
    let backup = args.backup.clone().unwrap_or_else(|| default_copy_path(dir));
    if args.accept_corruption {
        let recovered = accept_corruption(dir, &backup)?;
        let report = report_recovery(&recovered, dir);
        output::print_message(LOSS_ADVICE, Style::Plain);
        return Ok(report);
    }
    let survivor = SurvivingNode::open(dir)?;
    output::print(&describe(dir, &survivor));
    let peers = query_peers(&survivor, &args.auth)?;
    peers
        .iter()
        .for_each(|(member, status)| output::print(&describe_peer(member, status.as_ref())));
    check_safety(&survivor, &peers)?;
    output::print(&plan(&backup, &survivor));
    if args.dry_run {
        output::print_message(&other_nodes_advice(), Style::Plain);
        output::print("dry run: nothing was changed\n");
        let records = survivor.summary.records;
        return Ok(RecoveryReport { recovered: false, records, backup: None });
    }
    ensure!(
        args.majority_is_lost,
        "nothing was changed; if the others will never come back, use --majority-is-lost"
    );
    Ok(report_recovery(&survivor.recover(&backup)?, dir))
}

/// Prints the result of a recovery, and returns it for `--json`.
fn report_recovery(recovered: &recover::RecoveryReport, dir: &Path) -> RecoveryReport {
    let recover::RecoveryReport { node, cluster, backup, summary } = recovered;
    output::print(&format!(
        "copied to {}; delete the copy when you no longer need it\n\
         {node} is the only member of cluster {cluster}, with {}\n",
        backup.escaped(),
        counted(summary.records, "record")
    ));
    let survivor = NodeRef::new(node, dir);
    let start = Step::StartWithoutInvitation(survivor);
    output::print_message(&format!("{node} does not run yet; to start it, {start}"), Style::Plain);
    output::print_message(&other_nodes_advice(), Style::Plain);
    let backup = Some(backup.to_string_lossy().into_owned());
    RecoveryReport { recovered: true, records: summary.records, backup }
}

fn describe(dir: &Path, survivor: &SurvivingNode) -> String {
    let identity = &survivor.identity;
    let survey = &survivor.summary;
    let cluster = identity.cluster_uuid.map_or_else(String::new, |uuid| uuid.to_string());
    let members: Vec<&str> = survey.members.iter().map(|m| m.name.as_str()).collect();
    let log = survey.last_log;
    let applied = survey.applied;
    format!(
        "{}: {} of cluster {cluster}, term {}\n\
         its log ends with entry {} of term {}; its ledger has {}, up to entry {}\n\
         members by its log: {}\n",
        dir.escaped(),
        identity.node,
        survey.term,
        log.index,
        log.term,
        counted(survey.records, "record"),
        applied.index,
        members.join(", ")
    )
}

type PeerStatuses = Vec<(Member, Option<ClusterStatus>)>;

/// Fetches the status of the other members. A status is `None` if nothing listens at the member's
/// address, or if the node there belongs to another cluster.
///
/// # Errors
/// A member accepts connections, but its status request fails.
fn query_peers(survivor: &SurvivingNode, auth: &AuthArgs) -> anyhow::Result<PeerStatuses> {
    let seeds = ServersArgs::from(auth.clone()).seeds()?;
    let client = Client::new(seeds.unverified(), RetryPolicy::default(), StopSignal::new());
    let identity = &survivor.identity;
    let members = &survivor.summary.members;
    let mut peers = Vec::new();
    for member in members.iter().filter(|member| Some(member.raft_id) != identity.raft_id) {
        let server = client.servers().default_to_https(member.http_addr.parse()?);
        // Without TLS, any device may have this address. What it claims can
        // only prevent the recovery. It gets no token, and none of its text is shown.
        let server = server.told_by(Provenance::Hearsay);
        let status = match client.status(&server, STATUS_TIMEOUT) {
            Ok(status) => Some(status).filter(|it| it.cluster_uuid == identity.cluster_uuid),
            Err(_) if is_listening(&server) => bail!(
                "{} may still run: something listens at {}, but does not report a status; stop \
                 that node, or give its --ca and a --token-file. If another device has its \
                 address, leave this network until you are done",
                member.name,
                server.address()
            ),
            Err(_) => None,
        };
        peers.push((member.clone(), status));
    }
    Ok(peers)
}

/// Returns true if `server` accepts TCP connections.
fn is_listening(server: &Server) -> bool {
    let mut addresses = lookup(server.address()).into_iter().flatten();
    addresses.any(|address| TcpStream::connect_timeout(&address, STATUS_TIMEOUT).is_ok())
}

fn describe_peer(member: &Member, status: Option<&ClusterStatus>) -> String {
    let name = &member.name;
    let address = &member.http_addr;
    let Some(own) = status.and_then(ClusterStatus::own) else {
        return format!("{name} at {address}: no node of this cluster responds\n");
    };
    format!(
        "{name} at {address}: responds; its log ends with entry {} of term {}\n",
        own.last_log.index, own.last_log.term
    )
}

/// Fails if a quorum is still possible, or if another member has a newer log.
fn check_safety(survivor: &SurvivingNode, peers: &PeerStatuses) -> anyhow::Result<()> {
    let voters = || survivor.summary.members.iter().filter(|member| member.voter);
    let alive: Vec<_> =
        peers.iter().filter_map(|(member, status)| Some((member, status.as_ref()?))).collect();
    let alive_voters = alive.iter().filter(|(member, _)| member.voter).count();
    let is_voter = voters().any(|voter| Some(voter.raft_id) == survivor.identity.raft_id);
    let voters = voters().count();
    ensure!(
        alive_voters + usize::from(is_voter) < majority(voters),
        "{alive_voters} of {voters} voters respond, and with this node they are a majority; start \
         this node, and the cluster should work again. If it does not, another device may have a \
         member's address: leave this network, and try again"
    );
    let is_newer = |status: &ClusterStatus| {
        status.own().is_some_and(|own| own.last_log > survivor.summary.last_log)
    };
    if let Some((member, _)) = alive.iter().find(|(_, status)| is_newer(status)) {
        bail!("{} has a newer log than this node: recover that one instead", member.name);
    }
    Ok(())
}

fn plan(backup: &Path, survivor: &SurvivingNode) -> String {
    let node = &survivor.identity.node;
    let unapplied = survivor.summary.unapplied;
    let mut steps = vec![format!("- copy the directory to {}", backup.escaped())];
    if unapplied > 0 {
        steps.push(format!(
            "- apply the end of the log ({}) to the ledger, although the lost nodes may not have \
             agreed to it",
            counted(unapplied, "entry")
        ));
    }
    steps.push(format!("- make {node} the only member of a new cluster"));
    let warning = "Acknowledged records that only the lost nodes have are lost.";
    let width = term::width(&Term::stdout());
    let mut lines = vec![String::new(), "this recovery will".to_owned()];
    steps.iter().for_each(|step| lines.extend(term::wrapped(step, width, 2)));
    lines.extend(term::wrapped(warning, width, 0));
    lines.join("\n") + "\n\n"
}
