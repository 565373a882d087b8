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
use stegcluster_config::datadir::is_in_a_data_dir;
use stegcluster_ops::client::{Client, ClientError, Server, Servers};
use stegcluster_ops::discovery::{Cluster, STATUS_TIMEOUT};
use stegcluster_platform::auth::{ClusterSecret, SecretFile, SecretText};

use super::{note_backup, verify};
use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::output;
use crate::output::destination::Destination;

/// Back up the ledger, the watermark keys and the references to a file
///
/// The ledger is the cluster's database, with a record of who got each marked copy. The cluster
/// stays online during the backup. Run this on the machine of a member. On another machine, it
/// needs a token with the role admin, from the file of `serve --tokens`.
///
/// By default, the file is all that a restore needs. So whoever has it can forge copies, and gets a
/// reduced version of each unmarked image, its reference. The watermark keys and the references are
/// encrypted only if you give this command or the nodes a --cluster-secret-file. A restore then
/// needs that file too. The command also prints the backup's head, a hash of its content. Keep the
/// head apart from the backup, for `backup verify --head`.
///
/// Exit code 0 means that the backup has all keys, and all records and references that the reachable
/// nodes had. If something is missing, the exit code is 1, and the rest is saved as
/// FILE.incomplete.
///
/// If a node's files were deleted while it runs, you can still back it up, because the node keeps
/// them open. The command saves that node's own ledger, as --stale does.
///
/// With `--out -`, only the exit code and the messages show that a backup is incomplete.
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
    /// Leave out the references, which take about 400 kB for each image. The restored ledger then
    /// needs the originals for small leaks, and for the check for forgeries
    #[arg(long)]
    no_references: bool,
    /// Encrypt the keys and the references with the secret in this file, which you keep elsewhere.
    /// `openssl rand -hex 32` makes a secret [default: the nodes' --cluster-secret-file, if any]
    #[arg(long = "cluster-secret-file", value_name = "FILE")]
    secret_file: Option<PathBuf>,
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
    references: u64,
    /// The marked images that have no reference in the file.
    images_without_reference: u64,
    /// The fingerprint of the secret that a restore needs, if it needs one.
    secret_fingerprint: Option<&'a str>,
    /// What an incomplete backup lacks.
    problems: &'a [String],
}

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
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    let cluster = args.servers.ledger_cluster()?;
    let client = connect(sources(args, &cluster)?, ATTEMPT_TIMEOUT);
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);
    let members = survey(&cluster, &client);
    let is_out = |secret: &Path| {
        let secret = secret.canonicalize().ok();
        let out = args.out.canonicalize().ok();
        out.is_some() && out == secret
    };
    let secret_files = members.iter().flat_map(|member| &member.secret_file).map(Path::new);
    if secret_files.chain(args.secret_file.as_deref()).any(is_out) {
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
    // Without the path of a file, this is the key itself, which fits into a header.
    let secret_text = secret.as_ref().map(|secret| secret.to_text(Path::new("")));
    let copied = download(args, &client, &without_files, secret_text.as_ref(), temporary.file());
    let (server, bytes) = copied.with_context(context)?.map_err(with_advice)?;
    temporary.file().rewind().with_context(context)?;
    let mut reader = BufReader::new(temporary.file());
    let summary =
        backup::read(&mut reader, &mut |_, _| anyhow::Ok(())).context("the backup is corrupt")?;
    let mut problems = summary.problems();
    let BackupSummary { header, references, .. } = summary;
    if let Some((secret, used)) = secret.as_ref().zip(header.secret_fingerprint.as_ref())
        && secret.fingerprint() != *used
    {
        bail!(
            "the node at {} has not used --cluster-secret-file; upgrade it, or leave out that flag",
            server.address()
        );
    }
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
    problems.extend(others.iter().filter_map(|other| missing_records(&other.status, &header)));

    // An incomplete backup is better than none, but must not replace a complete one.
    let is_complete = problems.is_empty();
    let out = if is_complete || out.is_stdout() {
        out
    } else {
        incomplete_destination(&args.out, args.force)?
    };
    out.publish(temporary).with_context(context)?;
    // Standard output may be a pipe or a device, which need not keep the bytes.
    if is_complete && !out.is_stdout() {
        note_backup(&client, header.committed);
    }
    let created = CreatedBackup {
        complete: is_complete,
        file: out.path().to_string_lossy(),
        records: header.state.head.records,
        bytes,
        head: header.saved_head().to_string(),
        watermark_keys: header.key_ids.len(),
        references: references.present,
        images_without_reference: references.missing,
        secret_fingerprint: header.needed_secret(),
        problems: &problems,
    };
    output::emit_json(args.json, &created)?;
    let records = counted(header.state.head.records, "record");
    let head = verify::describe_head(&header);
    let out = out.describe();
    output::print(&format!("{records}, {bytes} bytes, written to {out}; {head}\n"));
    if let Some(line) = verify::describe_references(references) {
        output::print(&format!("{line}\n"));
    }
    print_keys(&header, source.first().copied(), args.secret_file.as_deref());
    if (args.stale || without_files.contains(server)) && !others.is_empty() {
        output::warning(&"this was a stale read, so other nodes may have newer records or keys");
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
/// number of bytes. The servers `without_files` send a stale copy.
fn download<'a>(
    args: &CreateArgs,
    client: &'a Client,
    without_files: &[Server],
    secret: Option<&SecretText>,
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
        let is_stale = args.stale || without_files.contains(server);
        let consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
        let mut sink = Sink { file, error: None };
        let result = client.ledger(server, consistency, secret, !args.no_references, &mut sink);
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
        ClientError::NoResponse { .. } => anyhow::Error::new(error)
            .context("the node did not send its whole ledger, and its log names the cause"),
        _ => error.into(),
    }
}

/// Reads the secret of `--cluster-secret-file`.
fn read_secret(file: &Path) -> Result<ClusterSecret> {
    if is_in_a_data_dir(file) {
        bail!(
            "{} is in a data directory, and would be lost with it; copy it to a safe place, and \
             name the copy",
            file.escaped()
        );
    }
    Ok(SecretFile::read(file).context("--cluster-secret-file")?.secret)
}

/// Opens `OUT.incomplete`. Without `force`, an earlier one stays, and the name gets a number.
fn incomplete_destination(out: &Path, force: bool) -> Result<Destination> {
    let numbered = (2_u32..).map(|number| format!("{number}.incomplete"));
    let extensions = std::iter::once("incomplete".to_owned()).chain(numbered);
    let mut paths = extensions.map(|extension| out.with_added_extension(extension));
    let path = paths.find(|path| force || !path.exists()).expect("a directory is finite");
    Destination::open(&path, force)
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
    let all = match args.secret_file {
        Some(_) => cluster.private_admin_servers()?,
        None => cluster.admin_servers()?,
    };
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

/// Says who can use the backup's keys. `given` is the file of `--cluster-secret-file`.
fn print_keys(header: &BackupHeader, source: Option<&MemberState>, given: Option<&Path>) {
    if header.key_ids.is_empty() {
        return;
    }
    let keys = counted(header.key_ids.len(), "watermark key");
    let Some(fingerprint) = header.needed_secret() else {
        let images = if header.references { ", and see the unmarked images" } else { "" };
        return output::print(&format!(
            "the file is enough to restore the records and {keys}, so whoever has it can forge \
             copies{images}\n"
        ));
    };
    let of_node = || {
        let source = source?;
        Some(format!("{} on {}", source.secret_file.as_ref()?, source.status.id))
    };
    let file = given.map(Path::escaped).or_else(of_node);
    output::print(&format!(
        "{keys}, sealed with a secret; also keep {} (fingerprint {fingerprint})\n",
        file.as_deref().unwrap_or("the cluster's secret"),
    ));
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
        assert!(
            broken.contains("its log names the cause") && broken.ends_with("timed out"),
            "{broken}"
        );
        let denied = ClientError::rejected(SERVER, 403, None, b"no token");
        assert_eq!(advice(denied.clone()), denied.to_string());
    }
}
