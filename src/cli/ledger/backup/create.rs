//! `stegcluster backup create`: downloads a backup, and checks that it restores everything.

use std::borrow::Cow;
use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::Serialize;
use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::counted;
use stegcluster_api::problem::Code;
use stegcluster_cluster::ledger::backup::{self, BackupHeader, BackupSummary};
use stegcluster_ops::client::{Client, ClientError, Server, Servers};
use stegcluster_ops::discovery::{Cluster, STATUS_TIMEOUT};
use stegcluster_platform::auth::{ClusterSecret, SecretText};

use super::verify;
use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::output;
use crate::output::destination::Destination;

/// Back up the ledger and the watermark keys to a file
///
/// The ledger is the cluster's database, with a record of who got each marked copy. The cluster
/// stays online during the backup. Run this on the machine of a member. On another machine, it
/// needs a token with the role admin, from the file of `serve --tokens`.
///
/// The watermark keys in the backup are encrypted with the cluster's secret, so keep that secret
/// too. It is the file cluster.secret in a node's data directory, unless you gave `serve` a
/// --cluster-secret-file. The command also prints the backup's head, a hash of its content. Keep
/// the head for `backup verify --head`.
///
/// Exit code 0 means that the backup has all keys, and all records that the reachable nodes had
/// confirmed as stored. If something is missing, the exit code is 1, and the rest is saved as
/// FILE.incomplete.
///
/// If a node's files were deleted while it runs, you can still back it up, because the node keeps
/// them open. The command saves that node's own ledger, as --stale does. If the cluster's secret
/// was among the deleted files, the command encrypts the keys with a new secret that is only for
/// this backup, and saves that secret beside FILE.
///
/// With `--out -`, only the exit code and the messages show that a backup is incomplete. A new
/// secret, if one is needed, is saved in the working directory.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster backup create --out ledger.jsonl
  stegcluster backup create --stale --servers 10.0.0.2:8081 --out n2.jsonl")]
pub struct CreateArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Where to write the backup; `-` is standard output
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
    /// Overwrite an existing file
    #[arg(long, short)]
    force: bool,
    /// Save the ledger of the first node that responds, even without a quorum (more than half of
    /// the voting nodes). That node may lack the newest records
    #[arg(long)]
    stale: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct CreatedBackup<'a> {
    /// True if the file restores all that the reachable nodes had acknowledged.
    complete: bool,
    file: Cow<'a, str>,
    records: u64,
    bytes: u64,
    /// The value for `backup verify --head`.
    head: String,
    watermark_keys: usize,
    /// The fingerprint of the secret that seals the keys, if there are any.
    secret_fingerprint: Option<&'a str>,
    /// The file of that secret, if it was created for this backup.
    new_secret_file: Option<Cow<'a, str>>,
    /// What an incomplete backup lacks.
    problems: &'a [String],
}

/// If a backup on a pipe needs a new secret, the secret's file is named after this.
const PIPED_NAME: &str = "backup";
/// Timeout for the start of the backup stream.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// A member's state just before the backup.
struct MemberState {
    status: NodeStatus,
    /// `None` if this host does not reach the member, or does not trust it.
    server: Option<Server>,
    secret_file: Option<String>,
}

/// Downloads a backup and verifies it.
pub fn run(args: &CreateArgs) -> Result<exit::Code> {
    let out = open_destination(&args.out, args.force)?;
    output::reserve_stdout_for_json(args.json);
    let cluster = args.servers.cluster()?;
    let client = connect(sources(args, &cluster)?, ATTEMPT_TIMEOUT);
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);
    let members = survey(&cluster, &client);
    let is_out = |secret: &String| {
        let secret = Path::new(secret).canonicalize().ok();
        let out = args.out.canonicalize().ok();
        out.is_some() && out == secret
    };
    if members.iter().flat_map(|member| &member.secret_file).any(is_out) {
        bail!("{} is the cluster's secret; choose another --out", args.out.escaped());
    }
    // Such a node has no quorum, and may have the only copy of the ledger.
    let without_files = members.iter().filter(|member| member.status.is_missing_files());
    let without_files: Vec<Server> = without_files.filter_map(|it| it.server.clone()).collect();
    if !args.stale && without_files.is_empty() {
        require_quorum(&client)?;
    }
    let context = || format!("cannot write {}", args.out.escaped());
    // Write to a temporary file, and rename it only after verification.
    let temporary = out.draft().with_context(context)?;
    let new_secret = SecretText::generate();
    let copied = download(args, &client, &without_files, &new_secret, temporary.file());
    let (server, bytes) = copied.with_context(context)?.map_err(with_advice)?;
    temporary.file().rewind().with_context(context)?;
    let mut reader = BufReader::new(temporary.file());
    let BackupSummary { header, defect } =
        backup::read(&mut reader, &mut |_, _| anyhow::Ok(())).context("the backup is corrupt")?;
    let has_quorum = cluster.best().is_some_and(|status| status.quorum);
    if args.stale && !has_quorum && header.state.head.records == 0 {
        bail!(
            "the node at {} has no records, and no quorum confirms that the ledger is empty; back up \
             another node, on its host or with --servers",
            server.address()
        );
    }
    let (source, others): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| member.server.as_ref() == Some(server));
    let mut problems = Vec::from_iter(defect.map(|defect| defect.to_string()));
    problems.extend(others.iter().filter_map(|other| missing_records(&other.status, &header)));

    // An incomplete backup is better than none, but must not replace a complete one.
    let is_complete = problems.is_empty();
    let out = if is_complete || out.is_stdout() {
        out
    } else {
        Destination::open(&args.out.with_added_extension("incomplete"), true)?
    };
    let name = if out.is_stdout() { Path::new(PIPED_NAME) } else { out.path() };
    let secret_file = save_secret(&new_secret, &header, name)?;
    out.publish(temporary).with_context(context)?;
    let created = CreatedBackup {
        complete: is_complete,
        file: out.path().to_string_lossy(),
        records: header.state.head.records,
        bytes,
        head: verify::saved_head(&header).to_string(),
        watermark_keys: header.key_ids.len(),
        secret_fingerprint: header.secret_fingerprint.as_deref(),
        new_secret_file: secret_file.as_deref().map(Path::to_string_lossy),
        problems: &problems,
    };
    output::emit_json(args.json, &created)?;
    let records = counted(header.state.head.records, "record");
    let head = verify::describe_head(&header);
    let out = out.describe();
    output::print(&format!("{records}, {bytes} bytes, written to {out}; {head}\n"));
    print_secret(&header, source.first().copied(), secret_file.as_deref());
    if (args.stale || without_files.contains(server)) && !others.is_empty() {
        output::eprint(
            "warning: this was a stale read; other nodes may have newer records or keys",
        );
    }
    problems.iter().for_each(|problem| output::error(&format!("incomplete backup: {problem}")));
    Ok(if is_complete { exit::OK } else { exit::FAILED })
}

/// Opens `path` before the download, and checks that a backup would arrive there unchanged.
fn open_destination(path: &Path, force: bool) -> Result<Destination> {
    let out = Destination::open(path, force)?.private();
    if out.is_terminal() {
        bail!(
            "a terminal changes line endings, which corrupts a backup; redirect the output or name a \
             file, and use `docker exec` without -t"
        );
    }
    if out.receives_messages() {
        bail!(
            "this command's messages go to the same place as the backup, and would corrupt it; \
             redirect them elsewhere"
        );
    }
    Ok(out)
}

/// Writes the ledger of the first server that sends one to `file`. Returns that server, and the
/// number of bytes. The servers `without_files` send a stale copy, and may seal it with `secret`.
fn download<'a>(
    args: &CreateArgs,
    client: &'a Client,
    without_files: &[Server],
    secret: &SecretText,
    mut file: &File,
) -> std::io::Result<Result<(&'a Server, u64), ClientError>> {
    // Without tokens, only a member on this host sends its ledger. But a stale backup of a named
    // node must not come from another one.
    let may_skip = !args.stale || !args.servers.names_servers();
    let should_try_next = |error: &ClientError| {
        if error.is_access_denied() { may_skip } else { error.is_retryable() }
    };
    let mut servers: Vec<&Server> = client.servers().iter().collect();
    // Prefer a complete backup to a stale one.
    servers.sort_by_key(|server| !args.stale && without_files.contains(server));
    let mut errors = Vec::new();
    for server in servers {
        file.set_len(0)?;
        file.rewind()?;
        let secret = without_files.contains(server).then_some(secret);
        let is_stale = args.stale || secret.is_some();
        let consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
        let mut sink = Sink { file, error: None };
        let result = client.ledger(server, consistency, secret, &mut sink);
        sink.error.map_or(Ok(()), Err)?;
        match result {
            Ok(bytes) => return Ok(Ok((server, bytes))),
            Err(error) if should_try_next(&error) => errors.push(error),
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Err(ClientError::most_informative(errors)))
}

/// A file that keeps its write error, so that a full disk is not blamed on the node.
struct Sink<'a> {
    file: &'a File,
    error: Option<std::io::Error>,
}

impl std::io::Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let result = self.file.write_all(bytes).map(|()| bytes.len());
        result.map_err(|error| self.error.insert(error).kind().into())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.file.flush()
    }
}

/// Adds what to do after a failed download.
fn with_advice(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Rejected { server, code: Some(Code::NoQuorum), .. } => {
            ClientError::NoQuorum { advice: format!("{server} may lack records") }.into()
        }
        ClientError::NoResponse { .. } => anyhow::Error::new(error).context(
            "the node did not send its whole ledger. Its log names the cause; for damaged files, \
             see operate.md",
        ),
        _ => error.into(),
    }
}

/// Returns where the secret of the backup `file` is, if [`run`] has created one for it.
pub(super) fn own_secret_file(file: &Path, header: &BackupHeader) -> Option<PathBuf> {
    let fingerprint = u32::from_str_radix(header.secret_fingerprint.as_ref()?, 16).ok()?;
    Some(file.with_file_name(format!("backup-{fingerprint:08x}.secret")))
}

/// Saves `secret` beside the backup `file` if it seals that backup's keys, and returns its path.
fn save_secret(secret: &SecretText, header: &BackupHeader, file: &Path) -> Result<Option<PathBuf>> {
    let fingerprint =
        ClusterSecret::from_bytes(secret.expose().as_bytes()).map(|it| it.fingerprint());
    if header.secret_fingerprint != fingerprint {
        return Ok(None);
    }
    let Some(path) = own_secret_file(file, header) else { return Ok(None) };
    let file = Destination::open(&path, false)?.private();
    file.write(format!("{}\n", secret.expose()).as_bytes())?;
    Ok(Some(path))
}

/// Returns the state of each member: from the member itself, or else as its peers last saw it.
fn survey(cluster: &Cluster, client: &Client) -> Vec<MemberState> {
    let last_seen = |status| MemberState { status, server: None, secret_file: None };
    let reachable = cluster.nodes.iter().filter_map(|(server, status)| {
        let status = status.own()?.clone();
        if !cluster.is_source(server) && client.servers().iter().all(|it| it != server) {
            return cluster
                .best()?
                .nodes
                .iter()
                .find(|it| it.id == status.id)
                .cloned()
                .map(last_seen);
        }
        let secret_file =
            client.report(server, STATUS_TIMEOUT).ok().map(|report| report.secret_file);
        Some(MemberState { status, server: Some(server.clone()), secret_file })
    });
    reachable.chain(cluster.unreachable().cloned().map(last_seen)).collect()
}

/// Returns the servers that may send the ledger. A stale backup of a named node must not come from
/// another one, which may lack its records.
fn sources(args: &CreateArgs, cluster: &Cluster) -> Result<Servers> {
    let all = cluster.admin_servers()?;
    let (Some(named), true) = (args.servers.named()?, args.stale) else { return Ok(all) };
    let is_named = |server: &&Server| named.iter().any(|it| it.address() == server.address());
    Ok(all.with_list(cluster.members().iter().filter(is_named).cloned()).unwrap_or(all))
}

/// Describes the records that `other` is known to have, and that the backup lacks.
fn missing_records(other: &NodeStatus, header: &BackupHeader) -> Option<String> {
    let NodeStatus { id, records, .. } = other;
    let committed = header.committed;
    let has_other_head = other.ledger_head.is_some_and(|head| head != committed.hash);
    (*records >= committed.records && has_other_head).then(|| {
        format!(
            "the ledger of {id} has records that the backup lacks; reconnect the nodes, or also back \
             up {id} with --stale and --servers"
        )
    })
}

/// Says which secret to keep. `own_file` has the secret that was created for this backup, if any.
fn print_secret(header: &BackupHeader, source: Option<&MemberState>, own_file: Option<&Path>) {
    if let Some(file) = own_file {
        let keys = counted(header.key_ids.len(), "watermark key");
        let file = file.escaped();
        output::print(&format!(
            "{keys}, sealed with a new secret; keep {file} beside the backup\n"
        ));
    } else if let Some(fingerprint) = &header.secret_fingerprint {
        let file =
            source.and_then(|it| Some(format!("{} on {}", it.secret_file.as_ref()?, it.status.id)));
        output::print(&format!(
            "{}, sealed with the cluster's secret; also keep {} (fingerprint \
             {fingerprint})\n",
            counted(header.key_ids.len(), "watermark key"),
            file.as_deref().unwrap_or("that secret"),
        ));
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::client::TransportError;

    use super::*;

    const SERVER: &str = "http://a:1";

    #[test]
    fn failed_download_says_what_to_do_and_keeps_its_cause() {
        let advice = |error| format!("{:#}", with_advice(error));
        let body = br#"{"error":"x","code":"no_quorum"}"#;
        let no_quorum = advice(ClientError::rejected(SERVER, 503, None, body));
        assert_eq!(no_quorum, format!("no quorum: {SERVER} may lack records"));
        let cause = TransportError::ResponseTimeout;
        let broken = advice(ClientError::NoResponse { server: SERVER.into(), cause });
        assert!(broken.contains("operate.md") && broken.ends_with("timed out"), "{broken}");
        let denied = ClientError::rejected(SERVER, 403, None, b"no token");
        assert_eq!(advice(denied.clone()), denied.to_string());
    }
}
