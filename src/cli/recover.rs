//! `stegcluster recover`: makes a new cluster from one surviving node, after a majority was lost
//! for good.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{bail, ensure};

use super::servers::{ServersArgs, TrustArgs};
use super::{exit, output, term};
use crate::api::cluster::ClusterStatus;
use crate::clock;
use crate::consensus::view::Member;
use crate::node;
use crate::node::recover::Survivor;
use crate::tools::client::{Client, Patience, Server, Stop};

/// Make a new cluster from one surviving node, after a majority was lost for good
///
/// Use this only if more than half of the voters are lost together with their disks. If nodes are
/// merely stopped, just start them. Stop the surviving node first. Without --majority-is-lost, this
/// command only says what it would do. With --majority-is-lost, it copies the data folder, and then
/// makes the node the only member of a new cluster, with all its entries. Records that only the
/// lost nodes had are lost. The lost nodes can join again with empty data folders. Never start them
/// with their old data folders, which belong to the old cluster.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster recover --data-dir data/n1 --dry-run
  stegcluster recover --data-dir data/n1 --majority-is-lost --ca ca.pem --token-file token
  stegcluster recover --data-dir data/n1 --damage-is-accepted")]
pub struct RecoverArgs {
    /// The surviving node's data folder; if several nodes survive, take the one with the newest log
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Recover now. This confirms that the majority will never come back
    #[arg(long)]
    majority_is_lost: bool,
    /// Use this if the folder is damaged: keeps all records that can still be read, and loses the
    /// others. The node becomes a cluster of its own. If other nodes have a quorum, do not use
    /// this: start the node, and it repairs its data from theirs
    #[arg(long, conflicts_with_all = ["majority_is_lost", "dry_run"])]
    damage_is_accepted: bool,
    /// Only say what a recovery would do; the exit code is 0 if a recovery is possible
    #[arg(long, conflicts_with = "majority_is_lost")]
    dry_run: bool,
    /// Where to copy the data folder first [default: DIR.before-recover-SECONDS, in the same place]
    #[arg(long, value_name = "DIR")]
    backup: Option<PathBuf>,
    #[command(flatten)]
    trust: TrustArgs,
}

/// Timeout for asking another member whether it still runs.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Prints the steps of a recovery, and carries them out if a flag confirms that.
///
/// # Errors
/// A recovery would be a mistake, was not confirmed, or failed.
pub fn run(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let folder = &args.data_dir;
    let backup = args.backup.clone().unwrap_or_else(|| beside(folder));
    if args.damage_is_accepted {
        let repaired = node::recover::repair(folder, &backup)?;
        output::print(&format!(
            "copied to {}\n{} records can be read, in cluster {} with this node as its only member; start \
             it as before\n",
            repaired.backup.display(),
            repaired.survey.records,
            repaired.cluster
        ));
        return Ok(ExitCode::from(exit::OK));
    }
    let survivor = Survivor::open(folder)?;
    output::print(&describe(folder, &survivor));
    let others = ask(&survivor, &args.trust)?;
    others.iter().for_each(|(member, status)| output::print(&answer(member, status.as_ref())));
    object(&survivor, &others)?;
    output::print(&plan(&backup, &survivor));
    if args.dry_run {
        output::print("dry run: nothing was changed\n");
        return Ok(ExitCode::from(exit::OK));
    }
    ensure!(
        args.majority_is_lost,
        "nothing was changed; if the others will never come back, use --majority-is-lost"
    );
    let node = survivor.identity.node.clone();
    let recovered = survivor.recover(&backup)?;
    output::print(&format!(
        "copied to {}\n{node} is the only member of cluster {}, with {} records; start it as before\n",
        recovered.backup.display(),
        recovered.cluster,
        recovered.survey.records
    ));
    Ok(ExitCode::from(exit::OK))
}

fn beside(folder: &Path) -> PathBuf {
    let mut name = folder.file_name().unwrap_or_default().to_owned();
    name.push(format!(".before-recover-{}", clock::unix_ms() / 1000));
    folder.with_file_name(name)
}

fn describe(folder: &Path, survivor: &Survivor) -> String {
    let (identity, survey) = (&survivor.identity, &survivor.survey);
    let cluster = identity.cluster_uuid.map_or_else(String::new, |uuid| uuid.to_string());
    let members: Vec<&str> = survey.members.iter().map(|m| m.name.as_str()).collect();
    let (log, applied) = (survey.last_log, survey.applied);
    format!(
        "{}: {} of cluster {cluster}, term {}\n\
         its log ends with entry {} of term {}; its ledger has {} records, up to entry {}\n\
         members by its log: {}\n",
        folder.display(),
        identity.node,
        survey.term,
        log.index,
        log.term,
        survey.records,
        applied.index,
        members.join(", ")
    )
}

type Others = Vec<(Member, Option<ClusterStatus>)>;

/// Asks the other members for their status. `None` means that nothing listens at the member's
/// address, or only a node of another cluster.
///
/// # Errors
/// A member may still run, but does not tell its status.
fn ask(survivor: &Survivor, trust: &TrustArgs) -> anyhow::Result<Others> {
    let seeds = ServersArgs { servers: None, trust: trust.clone() }.seeds()?;
    let client = Client::new(seeds.unverified(), Patience::default(), Stop::new());
    let (identity, members) = (&survivor.identity, &survivor.survey.members);
    let mut others = Vec::new();
    for member in members.iter().filter(|member| Some(member.raft_id) != identity.raft_id) {
        let server = client.servers().securely(member.http_addr.parse()?);
        let status = match client.status(&server, ANSWER_MAX) {
            Ok(status) => Some(status).filter(|it| it.cluster_uuid == identity.cluster_uuid),
            Err(error) if listens(&server) => bail!(
                "{} may still run, but does not tell its status: {error}; if the nodes use TLS, name \
                 their CA with --ca; if they ask for tokens, give one with --token-file",
                member.name
            ),
            Err(_) => None,
        };
        others.push((member.clone(), status));
    }
    Ok(others)
}

/// Returns true if some program accepts connections at the address of `server`.
fn listens(server: &Server) -> bool {
    let mut addresses = server.address().to_socket_addrs().into_iter().flatten();
    addresses.any(|address| TcpStream::connect_timeout(&address, ANSWER_MAX).is_ok())
}

fn answer(member: &Member, status: Option<&ClusterStatus>) -> String {
    let (name, address) = (&member.name, &member.http_addr);
    let log = status.and_then(ClusterStatus::own).map(|own| own.last_log);
    match log {
        Some(log) => format!(
            "{name} at {address}: answers; its log ends with entry {} of term {}\n",
            log.index, log.term
        ),
        None => format!("{name} at {address}: no answer\n"),
    }
}

/// Returns an error if a recovery would be a mistake: the cluster can still have a majority, or
/// another node has a newer log.
fn object(survivor: &Survivor, others: &Others) -> anyhow::Result<()> {
    let voters = survivor.survey.members.iter().filter(|member| member.voter).count();
    let alive = others.iter().filter(|(member, _)| member.voter);
    let alive: Vec<_> =
        alive.filter_map(|(member, status)| Some((member, status.as_ref()?))).collect();
    ensure!(
        alive.len() < voters / 2,
        "{} of {voters} voters answer, and with this node they are a majority: start this node, and \
         the cluster works again",
        alive.len()
    );
    let is_newer = |status: &ClusterStatus| {
        status.own().is_some_and(|own| own.last_log > survivor.survey.last_log)
    };
    if let Some((member, _)) = alive.iter().find(|(_, status)| is_newer(status)) {
        bail!("{} has a newer log than this node: recover that one instead", member.name);
    }
    Ok(())
}

fn plan(backup: &Path, survivor: &Survivor) -> String {
    let (node, unapplied) = (&survivor.identity.node, survivor.survey.unapplied);
    let mut steps = vec![format!("- copy the folder to {}", backup.display())];
    if unapplied > 0 {
        steps.push(format!(
            "- apply the last {unapplied} entries of the log to the ledger, \
             although the lost nodes may not have agreed to them"
        ));
    }
    steps.push(format!("- make {node} the only member of a new cluster"));
    let warning = "Acknowledged records that only the lost nodes have are lost. Never start \
                   the lost nodes with their old data folders again; with empty ones, they can \
                   join.";
    let width = term::columns().unwrap_or(WIDTH);
    let mut lines = vec![String::new(), "this recovery will".to_owned()];
    steps.iter().for_each(|step| lines.extend(term::wrapped(step, width, 2)));
    lines.extend(term::wrapped(warning, width, 0));
    lines.join("\n") + "\n\n"
}

/// Width of the output if it does not go to a terminal.
const WIDTH: usize = 100;
