//! `stegcluster certs`: creates a private CA and issues certificates.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;
use stegcluster_config::datadir::DataDir;
use stegcluster_config::join::join_value;
use stegcluster_config::nodes::{Endpoint, NodeList};
use stegcluster_config::resolve::{CLUSTER_DEFAULT, quoted};
use stegcluster_config::saved::{SavedMember, SavedSettings};
use stegcluster_config::{ConfigError, Contact, PeerConfig, Source};
use stegcluster_platform::auth::SecretText;
use stegcluster_platform::auth::access::{generate_token, hash_token};
use stegcluster_platform::auth::certificates::{CertInfo, read_chain};
use stegcluster_platform::auth::issue::{
    self, CA_CERT, CA_KEY, CertAuthority, IssueError, IssuedCert, NODE_CERT,
};
use stegcluster_platform::net::lookup::lookup;
use stegcluster_platform::net::own_address::are_own;
use zeroize::Zeroizing;

use super::start_over;
use crate::exit;
use crate::image::failure;
use crate::shared::files::{self, EscapedPath as _};
use crate::shared::{duration, output};

const DEFAULT_DIR: &str = "certs";
/// Ten years, because rotating the CA affects every node and client.
const CA_VALIDITY: &str = "3650d";
/// Node certificates are long-lived because renewal is manual. Nodes warn 30 days before expiry.
const NODE_VALIDITY: &str = "825d";
const NO_MEMBERS: &str =
    "is needed, because this machine is in no cluster that joined by invitation";
const DAYS_MAX: u64 = 36_500;
const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// Create a CA and issue TLS certificates
///
/// Use this for a cluster with TLS. `certs cluster` does all that a cluster needs. Each node
/// gets its own directory, which you copy to the node's machine. Do not copy the CA's key: anybody
/// who has it can add nodes. Existing files are never overwritten, and other users cannot read the
/// keys.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster certs cluster --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  stegcluster certs init
  stegcluster certs node n1 --host 10.0.0.1 --host n1.example
  stegcluster certs show certs/n1/node.pem
  stegcluster serve --id n1 --tls-dir certs/n1 --config cluster.yaml
  stegcluster status --servers 10.0.0.1:8081 --ca certs/ca.pem")]
pub struct CertsArgs {
    /// Print a line of JSON for each certificate, instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: CertsCommand,
}

#[derive(Debug, clap::Subcommand)]
enum CertsCommand {
    /// Write one ready directory for each machine of a cluster
    ///
    /// Each directory has the node's certificate, the cluster's secret, a tokens file, an admin
    /// token for commands, and a cluster.yaml. If the machines have joined by invitation, run this
    /// on one of them: the cluster then keeps its ledger.
    Cluster {
        /// All nodes and their client addresses, as in serve --peers [default: the members of this
        /// machine's cluster]
        #[arg(long, value_name = "NAME=HOST[:PORT],...")]
        peers: Option<NodeList>,
        /// The directory to create, with the CA and one subdirectory for each node
        #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
        dir: PathBuf,
    },
    /// Create the cluster's CA
    Init {
        /// The directory to create, with ca.pem and ca.key
        #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
        dir: PathBuf,
        /// Cluster name to include in the CA's subject
        #[arg(long, value_name = "NAME", default_value = "stegcluster")]
        name: String,
        /// How long the CA is valid, in whole days
        #[arg(long = "valid-for", value_name = "TIME", default_value = CA_VALIDITY, value_parser = parse_days)]
        days: u32,
    },
    /// Issue a node certificate
    ///
    /// The certificate contains the node's name, as stegcluster://node/NAME, which the other nodes
    /// check. It also contains the host names and addresses that clients use for the node, and
    /// always localhost, 127.0.0.1 and ::1.
    Node(NodeArgs),
    /// Show the subject, hosts and validity of certificates
    Show {
        /// Certificates in PEM format
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
}

#[derive(Debug, clap::Args)]
struct NodeArgs {
    /// The node's name, as in serve --id
    #[arg(value_name = "NAME")]
    name: NodeName,
    /// A host name or an IP address that clients use for this host; may be repeated
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// The directory with ca.pem and ca.key
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
    dir: PathBuf,
    /// Output directory for ca.pem, node.pem and node.key [default: NAME in --dir]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// How long the certificate is valid, in whole days
    #[arg(long = "valid-for", value_name = "TIME", default_value = NODE_VALIDITY, value_parser = parse_days)]
    days: u32,
}

/// Parses a duration, and rounds it up to whole days.
fn parse_days(text: &str) -> Result<u32, String> {
    match duration::parse(text)?.as_secs().div_ceil(SECONDS_PER_DAY) {
        days @ 1..=DAYS_MAX => Ok(days as u32),
        _ => Err(format!("must be between 1d and {DAYS_MAX}d")),
    }
}

/// Runs a `certs` subcommand.
///
/// # Errors
/// A file exists, or cannot be read or written.
pub fn run(args: &CertsArgs) -> anyhow::Result<exit::Code> {
    let mut certificates = Vec::new();
    let text = match &args.action {
        CertsCommand::Cluster { peers, dir } => {
            let own = OwnLedger::find();
            let nodes = match (peers, own.as_ref().and_then(OwnLedger::members)) {
                (Some(peers), _) => peers.peers(),
                (None, Some(members)) => members,
                (None, None) => {
                    let at = Source::Flag("--peers".to_owned());
                    return Err(ConfigError::Syntax { at, cause: NO_MEMBERS.to_owned() }.into());
                }
            };
            certificates.push(dir.join(CA_CERT));
            certificates
                .extend(nodes.iter().map(|node| dir.join(node.name.as_str()).join(NODE_CERT)));
            cluster(&nodes, own.as_ref(), dir)?
        }
        CertsCommand::Init { dir, name, days } => {
            certificates.push(dir.join(CA_CERT));
            init(dir, name, *days)?
        }
        CertsCommand::Node(args) => {
            let out = args.out.clone().unwrap_or_else(|| args.dir.join(args.name.as_str()));
            certificates.push(out.join(NODE_CERT));
            node(args, &out)?
        }
        CertsCommand::Show { files } if args.json => return Ok(print_json(files)),
        CertsCommand::Show { files } => show(files)?,
    };
    if args.json {
        return Ok(print_json(&certificates));
    }
    output::print(&text);
    Ok(exit::OK)
}

/// Prints a line for each certificate in `files`, and returns the exit code.
fn print_json(files: &[PathBuf]) -> exit::Code {
    let print = |file: &Path| {
        files::open(file)?;
        for CertInfo { subject, issuer, nodes, hosts, is_ca, not_before, not_after } in
            read_info(file)?
        {
            let [not_before, not_after] = [not_before, not_after]
                .map(|time| humantime::format_rfc3339_seconds(time).to_string());
            let fields = json!({
                "subject": subject, "issuer": issuer, "nodes": nodes, "hosts": hosts,
                "is_ca": is_ca, "not_before": not_before, "not_after": not_after,
            });
            output::print(&output::json_line(Some(file), None, &fields)?);
        }
        anyhow::Ok(())
    };
    failure::for_each(files, true, print)
}

/// The ledger of this user's node.
struct OwnLedger {
    dir: PathBuf,
    /// `None` for a node that has never been open to other machines.
    member: Option<SavedMember>,
}

impl OwnLedger {
    fn find() -> Option<Self> {
        let dir = start_over::only_data_dir().ok()?;
        DataDir::peek_member(&dir)?;
        Some(Self { member: SavedSettings::load(&dir).ok()?.member, dir })
    }

    /// Returns all members where they last were, sorted by name.
    fn members(&self) -> Option<Vec<PeerConfig>> {
        let member = self.member.as_ref()?;
        let (host, _) = split_addr(&member.advertise);
        let mut members = vec![PeerConfig {
            name: member.id.clone(),
            http_addr: member.advertise.clone(),
            raft_addr: Endpoint { host, port: member.raft_listen.port() }.to_string(),
        }];
        for Contact { name, http_addr, raft_addr } in member.members.clone() {
            members.push(PeerConfig { name: name?, http_addr, raft_addr });
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Some(members)
    }

    /// Returns true if `nodes` are this cluster, and not other machines with the same names.
    fn is_cluster_of(&self, nodes: &[PeerConfig]) -> bool {
        let (Some(own), Some(members)) = (&self.member, self.members()) else { return false };
        let is_here = |node: &PeerConfig| {
            node.http_addr == own.advertise || lookup(&node.http_addr).is_ok_and(|it| are_own(&it))
        };
        members.iter().map(|it| &it.name).eq(nodes.iter().map(|it| &it.name))
            && nodes.iter().any(|node| node.name == own.id && is_here(node))
    }
}

fn cluster(nodes: &[PeerConfig], own: Option<&OwnLedger>, dir: &Path) -> anyhow::Result<String> {
    let keeps_ledger = own.is_some_and(|own| own.is_cluster_of(nodes));
    let node_dir = |node: &PeerConfig| dir.join(node.name.as_str());
    if let Some(existing) = nodes.iter().map(node_dir).find(|dir| dir.exists()) {
        return Err(IssueError::Exists(existing).into());
    }
    // Issue everything first, so that an invalid host leaves no file.
    let days = |validity| parse_days(validity).map_err(anyhow::Error::msg);
    let (ca, ca_files) = CertAuthority::new(CLUSTER_DEFAULT, days(CA_VALIDITY)?)?;
    let node_days = days(NODE_VALIDITY)?;
    let sign = |node: &PeerConfig| ca.node(&node.name, &[split_addr(&node.http_addr).0], node_days);
    let certs = nodes.iter().map(sign).collect::<Result<Vec<_>, _>>()?;
    let secret = Zeroizing::new(format!("{}\n", SecretText::generate().expose()));
    let token = generate_token()?;
    let tokens = format!("admin admin {}\n", hash_token(&token));
    let token = Zeroizing::new(format!("{}\n", *token));

    let peers = if keeps_ledger { join_setting(nodes) } else { node_list_setting(nodes) };

    write_ca(dir, &ca_files)?;
    for (node, cert) in nodes.iter().zip(&certs) {
        let dir = node_dir(node);
        issue::write_node(&dir, ca.cert(), cert)?;
        for (name, text) in [("secret", &*secret), ("tokens", &tokens), ("token", &*token)] {
            issue::write_new(&dir.join(name), text.as_bytes(), 0o600)?;
        }
        let config = node_config(&node.name, &peers);
        issue::write_new(&dir.join("cluster.yaml"), config.as_bytes(), 0o644)?;
    }

    let line =
        |node| format!("{}/  for the machine at {}\n", node_dir(node).escaped(), node.http_addr);
    let ledger = match own {
        Some(_) if keeps_ledger => "The cluster keeps its ledger. First stop all of its nodes.\n\
             Afterwards, make a new backup: earlier ones open only with the old\n\
             cluster.secret, so copy that from a data directory now.\n"
            .to_owned(),
        Some(own) => format!(
            "These nodes begin a new, empty ledger. To run one on this machine, first set the ledger in {} aside with \
             `stegcluster start-over`. To secure that ledger instead, run `stegcluster serve --init`, invite any other machines, and run this \
             command without --peers.\n",
            own.dir.escaped()
        ),
        None => String::new(),
    };
    Ok(format!(
        "{}{}  anybody who has it can add nodes; keep it off the nodes; back it up\n\n\
         {ledger}\
         Copy each directory to its machine. There, go into it, and run:\n  \
         export STEGCLUSTER_CONFIG=\"$PWD/cluster.yaml\" STEGCLUSTER_CA=\"$PWD/ca.pem\" \
         STEGCLUSTER_TOKEN_FILE=\"$PWD/token\"\n  \
         stegcluster serve\n\
         Commands in other terminals need the same variables. Back up the file `secret`.\n\
         A node does not read `token`, so delete it where you run no commands.\n",
        nodes.iter().map(line).collect::<String>(),
        dir.join(CA_KEY).escaped()
    ))
}

/// Returns the line of `cluster.yaml` with which existing members find each other.
fn join_setting(nodes: &[PeerConfig]) -> String {
    format!(
        "join: {}  # where to look first\n",
        quoted(&join_value(nodes.iter().map(Contact::from)))
    )
}

/// Returns the lines of `cluster.yaml` that list `nodes`.
fn node_list_setting(nodes: &[PeerConfig]) -> String {
    let entry = |node: &PeerConfig| {
        let name = quoted(node.name.as_str());
        let address = quoted(&node.http_addr);
        if node.has_default_raft_addr() {
            format!("  {name}: {address}\n")
        } else {
            format!("  {name}: {{address: {address}, raft: {}}}\n", quoted(&node.raft_addr))
        }
    };
    format!("nodes:\n{}", nodes.iter().map(entry).collect::<String>())
}

/// Returns the `cluster.yaml` of the node `id`. `peers` is the setting that leads to the others.
fn node_config(id: &NodeName, peers: &str) -> String {
    let id = quoted(id.as_str());
    format!(
        "id: {id}\n\
         {peers}\
         tls: {{dir: .}}        # has ca.pem, node.pem and node.key\n\
         secret_file: secret  # encrypts the keys in backups\n\
         tokens: tokens       # the clients' roles, and the hashes of their tokens\n\
         supervise: true      # restart the node after a crash\n"
    )
}

/// Writes the certificate and the key of a new CA, unless `dir` has one of them.
fn write_ca(dir: &Path, issued: &IssuedCert) -> Result<(), IssueError> {
    let cert = dir.join(CA_CERT);
    let key = dir.join(CA_KEY);
    if let Some(existing) = [&cert, &key].into_iter().find(|file| file.exists()) {
        return Err(IssueError::Exists(existing.clone()));
    }
    issue::create_dir(dir)?;
    issue::write_new(&key, issued.key.as_bytes(), 0o600)?;
    issue::write_new(&cert, issued.cert.as_bytes(), 0o644)
}

fn init(dir: &Path, name: &str, days: u32) -> anyhow::Result<String> {
    write_ca(dir, &CertAuthority::new(name, days)?.1)?;
    let cert = dir.join(CA_CERT).escaped();
    let key = dir.join(CA_KEY).escaped();
    let is_default = dir == Path::new(DEFAULT_DIR);
    let dir_flag = if is_default { String::new() } else { format!(" --dir {}", dir.escaped()) };
    Ok(format!(
        "{cert}  the CA's certificate: for every node and every client\n\
         {key}  its key: anybody who has it can add nodes; keep it off the nodes; back it up\n\n\
         Next, for each node, with every name and address by which clients reach it:\n  \
         stegcluster certs node n1{dir_flag} --host 10.0.0.1 --host n1.example\n"
    ))
}

fn node(args: &NodeArgs, out: &Path) -> anyhow::Result<String> {
    let name = &args.name;
    let authority = CertAuthority::open(&args.dir)
        .with_context(|| format!("no CA in {}; run stegcluster certs init", args.dir.escaped()))?;
    issue::write_node(out, authority.cert(), &authority.node(name, &args.hosts, args.days)?)?;
    let chain = read_info(&out.join(NODE_CERT))?;
    let info = chain.first().context("the new file contains no certificate")?;
    let until = humantime::format_rfc3339_seconds(info.not_after);
    let hosts = info.hosts.join(", ");
    let dir = out.escaped();
    let ca = args.dir.join(CA_CERT);
    let mut text = format!(
        "{dir}/  ca.pem, node.pem and node.key of {name}, valid until {until}\n  for clients: {hosts}\n\n\
         Next, copy the directory to {name}'s machine, and start the node with it:\n  \
         stegcluster serve --id {name} --tls-dir {dir} ...\n\
         Clients need the CA:\n  stegcluster status --ca {} --servers ...\n",
        ca.escaped()
    );
    if args.hosts.is_empty() {
        text += "\nNo --host was given: clients on other machines will not trust this node.\n";
    }
    Ok(text)
}

fn read_info(file: &Path) -> anyhow::Result<Vec<CertInfo>> {
    let chain = read_chain(file)?;
    let infos = chain.iter().map(CertInfo::from_der).collect::<Result<Vec<_>, _>>();
    infos.map_err(|cause| anyhow::anyhow!("{}: {cause}", file.escaped()))
}

fn show(files: &[PathBuf]) -> anyhow::Result<String> {
    let mut text = String::new();
    for file in files {
        for info in read_info(file)? {
            text += &format!("{}: {}\n", file.escaped(), info.subject);
            let mut line = |label: &str, value: &str| text += &format!("  {label:<12} {value}\n");
            let nodes: Vec<&str> = info.nodes.iter().map(NodeName::as_str).collect();
            match (info.is_ca, nodes.is_empty()) {
                (true, _) => line("for", "a CA"),
                (false, true) => line("for", "no node"),
                (false, false) => line("for", &format!("node {}", nodes.join(", "))),
            }
            if !info.hosts.is_empty() {
                line("hosts", &info.hosts.join(", "));
            }
            line("issued by", &info.issuer);
            let date = humantime::format_rfc3339_seconds;
            line("valid", &format!("{} to {}", date(info.not_before), date(info.not_after)));
            if let Some(warning) = info.warning("this") {
                line("WARNING", &warning.to_string());
            }
        }
    }
    Ok(text)
}
