//! `stegcluster certs`: makes a CA and certificates, for operators who have no CA.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;

use super::output;
use crate::auth::certificates::{Facts, read_chain};
use crate::auth::issue::{self, Authority, CA_CERT, CA_KEY, Issued, MakeError};
use crate::ident::NodeName;

/// Default folder for the CA and the certificates.
const FOLDER: &str = "certs";
/// Ten years, because a new CA means a new file for every node and client.
const CA_DAYS: u32 = 3650;
/// Long, because operators renew certificates by hand. Nodes warn 30 days before the end.
const NODE_DAYS: u32 = 825;

/// Make a CA, and certificates for nodes
///
/// Use this for a cluster with TLS. Each node gets its own folder, which you copy to the node's
/// machine. Do not copy the CA's key: anybody who has it can add nodes. Existing files are never
/// overwritten, and other users cannot read the keys.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster certs init
  stegcluster certs node n1 --host 10.0.0.1 --host n1.example
  stegcluster certs show certs/n1/node.pem
  stegcluster serve --id n1 --tls-dir certs/n1 --peers ...
  stegcluster status --servers 10.0.0.1:8081 --ca certs/ca.pem")]
pub struct CertsArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Make the CA: once for a cluster
    Init {
        /// The folder to create, with ca.pem and ca.key
        #[arg(long, value_name = "DIR", default_value = FOLDER)]
        dir: PathBuf,
        /// The cluster's name, as part of the CA's name
        #[arg(long, value_name = "NAME", default_value = "stegcluster")]
        name: String,
        /// How long the CA is valid
        #[arg(long, value_name = "DAYS", default_value_t = CA_DAYS, value_parser = days())]
        days: u32,
    },
    /// Make the certificate of a node
    ///
    /// The certificate contains the node's name, as stegcluster://node/NAME, which the other nodes
    /// check. It also contains the host names and addresses that clients use for the node, and
    /// always localhost, 127.0.0.1 and ::1.
    Node {
        /// The node's name, as in serve --id
        #[arg(value_name = "NAME")]
        name: NodeName,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Make the certificate of a host that is not a node, such as a proxy for clients
    ///
    /// Use it for tls.client_cert, or for a proxy in front of the client ports. Raft ports do not
    /// accept it.
    Host {
        /// A name for people and for the folder
        #[arg(value_name = "NAME")]
        name: NodeName,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Show what certificates contain, and how long they are valid
    Show {
        /// Certificates in PEM form
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
}

/// Flags that `certs node` and `certs host` share.
#[derive(Debug, clap::Args)]
struct IssueArgs {
    /// A host name or an IP address that clients use for this host; may be repeated
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// The folder with ca.pem and ca.key
    #[arg(long, value_name = "DIR", default_value = FOLDER)]
    dir: PathBuf,
    /// Where ca.pem, node.pem and node.key go [default: a folder of the given name in --dir]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// How long the certificate is valid
    #[arg(long, value_name = "DAYS", default_value_t = NODE_DAYS, value_parser = days())]
    days: u32,
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

/// Makes or shows certificates.
///
/// # Errors
/// A file exists, or cannot be read or written.
pub fn run(args: &CertsArgs) -> anyhow::Result<ExitCode> {
    output::print(&match &args.action {
        Action::Init { dir, name, days } => init(dir, name, *days)?,
        Action::Node { name, issue } => node(name, issue)?,
        Action::Host { name, issue } => host(name.as_str(), issue)?,
        Action::Show { files } => show(files)?,
    });
    Ok(ExitCode::SUCCESS)
}

fn init(dir: &Path, name: &str, days: u32) -> anyhow::Result<String> {
    let (cert, key) = (dir.join(CA_CERT), dir.join(CA_KEY));
    if let Some(there) = [&cert, &key].into_iter().find(|file| file.exists()) {
        return Err(MakeError::Exists(there.clone()).into());
    }
    let (_, issued) = Authority::new(name, days)?;
    issue::make_folder(dir)?;
    issue::write_new(&key, issued.key.as_bytes(), 0o600)?;
    issue::write_new(&cert, issued.cert.as_bytes(), 0o644)?;
    let (cert, key) = (cert.display(), key.display());
    let again =
        if dir == Path::new(FOLDER) { String::new() } else { format!(" --dir {}", dir.display()) };
    Ok(format!(
        "{cert}  the CA's certificate: for every node and every client\n\
         {key}  its key: anybody who has it can add nodes; keep it off the nodes; back it up\n\n\
         Next, for each node, with every name and address by which clients reach it:\n  \
         stegcluster certs node n1{again} --host 10.0.0.1 --host n1.example\n"
    ))
}

fn node(name: &NodeName, args: &IssueArgs) -> anyhow::Result<String> {
    let issued = issue(args, name.as_str(), |ca| ca.node(name, &args.hosts, args.days))?;
    let Issue { folder, until, hosts } = issued;
    let ca = args.dir.join(CA_CERT);
    let mut text = format!(
        "{folder}/  ca.pem, node.pem and node.key of {name}, valid until {until}\n  for clients: {hosts}\n\n\
         Next, copy the folder to {name}'s machine, and start the node with it:\n  \
         stegcluster serve --id {name} --tls-dir {folder} ...\n\
         Clients name the CA:\n  stegcluster status --ca {} --servers ...\n",
        ca.display()
    );
    if args.hosts.is_empty() {
        text += "\nNo --host was given: clients on other machines will not trust this node.\n";
    }
    Ok(text)
}

fn host(name: &str, args: &IssueArgs) -> anyhow::Result<String> {
    let issued = issue(args, name, |ca| ca.host(name, &args.hosts, args.days))?;
    let Issue { folder, until, hosts } = issued;
    Ok(format!(
        "{folder}/  ca.pem, node.pem and node.key, valid until {until}\n  for: {hosts}\n\n\
         To show this certificate to clients instead of the node's own:\n  \
         stegcluster serve --set tls.client_cert={folder}/node.pem --set tls.client_key={folder}/node.key ...\n"
    ))
}

/// A new certificate: its folder, how long it is valid, and for which hosts.
struct Issue {
    folder: String,
    until: humantime::Rfc3339Timestamp,
    hosts: String,
}

fn issue(
    args: &IssueArgs,
    name: &str,
    make: impl FnOnce(&Authority) -> Result<Issued, MakeError>,
) -> anyhow::Result<Issue> {
    let ca = Authority::open(&args.dir)
        .with_context(|| format!("no CA in {}; run stegcluster certs init", args.dir.display()))?;
    let folder = args.out.clone().unwrap_or_else(|| args.dir.join(name));
    issue::write_node(&folder, ca.cert(), &make(&ca)?)?;
    let facts = facts(&folder.join(issue::NODE_CERT))?;
    let facts = facts.first().context("the new file contains no certificate")?;
    let until = humantime::format_rfc3339_seconds(facts.not_after);
    Ok(Issue { folder: folder.display().to_string(), until, hosts: facts.hosts.join(", ") })
}

fn facts(file: &Path) -> anyhow::Result<Vec<Facts>> {
    let chain = read_chain(file)?;
    let facts = chain.iter().map(Facts::of).collect::<Result<Vec<_>, _>>();
    facts.map_err(|cause| anyhow::anyhow!("{}: {cause}", file.display()))
}

fn show(files: &[PathBuf]) -> anyhow::Result<String> {
    let mut text = String::new();
    for file in files {
        for facts in facts(file)? {
            text += &format!("{}: {}\n", file.display(), facts.subject);
            let mut line = |what: &str, value: &str| text += &format!("  {what:<12} {value}\n");
            let nodes: Vec<&str> = facts.nodes.iter().map(NodeName::as_str).collect();
            match (facts.is_ca, nodes.is_empty()) {
                (true, _) => line("for", "a CA"),
                (false, true) => line("for", "no node"),
                (false, false) => line("for", &format!("node {}", nodes.join(", "))),
            }
            if !facts.hosts.is_empty() {
                line("hosts", &facts.hosts.join(", "));
            }
            line("issued by", &facts.issuer);
            let date = humantime::format_rfc3339_seconds;
            line("valid", &format!("{} to {}", date(facts.not_before), date(facts.not_after)));
            if let Some(warning) = facts.warning("this") {
                line("WARNING", &warning);
            }
        }
    }
    Ok(text)
}
