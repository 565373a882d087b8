//! Flags and functions that all client commands share: they find the servers, tokens and
//! certificates, and handle Ctrl-C.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use zeroize::Zeroizing;

use super::discovery::{Cluster, STATUS_TIMEOUT, Seeds};
use super::files::first_line;
use super::output;
use crate::api::codec::Consistency;
use crate::auth::Roots;
use crate::auth::issue::CA_CERT;
use crate::clock;
use crate::config::raw::{Partial, key};
use crate::config::resolve::CONFIG_VARIABLE;
use crate::host::rt::pause_thread;
use crate::limits::READ_MAX;
use crate::tools::client::{
    Client, ClientError, Interrupt, NoToken, Patience, Servers, Stop, Token,
};
use crate::tools::drill::Ground;
use crate::tools::fleet::{Fleet, FleetPlan};

/// How long a command keeps trying while no server accepts its connection or has a quorum. This is
/// longer than an election, a restart, and the default wait before a node serves alone.
pub const REFUSED_MAX: Duration = Duration::from_secs(6);
/// How long a command waits for a node that is just starting, and how often it looks.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);
const STARTUP_POLL: Duration = Duration::from_millis(100);
/// Timeout for proving a quorum. It covers two reads that each wait for a leader in vain.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(12);

/// Which servers to use, and how to authenticate.
#[derive(Debug, Clone, clap::Args)]
pub struct ServersArgs {
    /// One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the
    /// other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of
    /// /etc/stegcluster/cluster.yaml, else the node on this host]
    #[arg(long, value_name = "LIST", env = "STEGCLUSTER_SERVERS", hide_env_values = true)]
    pub servers: Option<Servers>,
    #[command(flatten)]
    pub trust: TrustArgs,
}

/// The token to send, and the CA to trust.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TrustArgs {
    /// Send the token on the first line of this file, if the nodes run with --tokens [default: the
    /// token in STEGCLUSTER_TOKEN, if it is set]
    #[arg(
        long,
        value_name = "FILE",
        value_parser = token_in,
        env = "STEGCLUSTER_TOKEN_FILE",
        hide_env_values = true
    )]
    token_file: Option<Token>,
    /// The certificate of the nodes' CA, if they use TLS. Addresses without http:// then use
    /// https:// [default: tls.ca of the file that names the nodes, or of the node on this host]
    #[arg(long, value_name = "FILE", env = "STEGCLUSTER_CA", hide_env_values = true)]
    ca: Option<PathBuf>,
}

/// Reads the token from the first line of the file at `path`.
fn token_in(path: &str) -> Result<Token, String> {
    let line = first_line(Path::new(path)).map_err(|error| format!("{error:#}"))?;
    line.parse().map_err(|error: NoToken| error.to_string())
}

/// The environment variable that contains the token, for users who have no token file.
const TOKEN_VARIABLE: &str = "STEGCLUSTER_TOKEN";

impl TrustArgs {
    /// Returns the seeds with the token to send, and with the CA of `--ca`, if one is given.
    ///
    /// # Errors
    /// The token is not valid, or the CA's certificate cannot be read.
    pub fn seeds(&self, configured: Option<Servers>) -> anyhow::Result<Seeds> {
        let ca = self.ca.as_deref().filter(|file| !file.as_os_str().is_empty());
        let roots = ca.map(Roots::read).transpose().context("--ca")?;
        let variable = std::env::var(TOKEN_VARIABLE).map(Zeroizing::new);
        let token = match (&self.token_file, variable) {
            (Some(token), _) => Some(token.clone()),
            (None, Ok(text)) if !text.is_empty() => Some(text.parse().context(TOKEN_VARIABLE)?),
            // The variable is empty, unset or not UTF-8.
            (None, Ok(_) | Err(_)) => None,
        };
        Ok(Seeds { configured, token, roots })
    }
}

/// The configuration file that packages install. A `cluster.yaml` in the current folder is not
/// used: somebody else may have put it there to receive tokens, secrets and passphrases.
pub const FILE: &str = "/etc/stegcluster/cluster.yaml";

/// Returns the nodes of the configuration file, if there is a file and it lists any.
fn configured() -> anyhow::Result<Option<Servers>> {
    let by_variable = std::env::var_os(CONFIG_VARIABLE).filter(|path| !path.is_empty());
    let file = match &by_variable {
        Some(path) => Path::new(path),
        None if File::open(FILE).is_ok() => Path::new(FILE),
        None => return Ok(None),
    };
    let layer = Partial::from_file(file)?;
    let addresses = layer.client_addresses();
    if addresses.is_empty() {
        return Ok(None);
    }
    let servers = addresses.join(",").parse::<Servers>();
    let servers = servers.with_context(|| format!("{}: nodes", file.display()))?;
    let dir = layer.text_of(key::TLS_DIR).map(|dir| Path::new(dir).join(CA_CERT));
    // Ignore a path that contains `{id}`: it belongs to a single node.
    let ca = layer.text_of(key::TLS_CA).map(PathBuf::from).or(dir);
    let ca = ca.filter(|ca| !ca.to_string_lossy().contains("{id}"));
    with_ca(servers, ca.as_deref()).map(Some)
}

/// Makes `servers` trust the CA of the setting `tls.ca`, if that file exists on this host.
///
/// # Errors
/// The file is not a readable certificate.
pub fn with_ca(servers: Servers, ca: Option<&Path>) -> anyhow::Result<Servers> {
    let Some(ca) = ca.filter(|ca| ca.is_file()) else { return Ok(servers) };
    Ok(servers.trusting(Roots::read(ca).context("tls.ca")?))
}

impl ServersArgs {
    /// Returns the seeds that the flags, the environment or the configuration file name.
    ///
    /// # Errors
    /// The configuration file, the CA or the token cannot be read, or an address is invalid.
    pub fn seeds(&self) -> anyhow::Result<Seeds> {
        self.trust.seeds(if self.servers.is_some() { self.servers.clone() } else { configured()? })
    }

    /// Finds the cluster. Waits a moment if no server responds, because a node may be starting.
    ///
    /// # Errors
    /// The settings are wrong, no server responds, or the seeds lead to several clusters.
    pub fn cluster(&self) -> anyhow::Result<Cluster> {
        let (seeds, started) = (self.seeds()?, clock::now());
        let mut cluster = seeds.discover(STATUS_TIMEOUT);
        while !cluster.responds() && started.elapsed() < STARTUP_TIMEOUT {
            pause_thread(STARTUP_POLL);
            cluster = seeds.discover(STARTUP_TIMEOUT);
        }
        // If the servers refuse the status request, they may still accept the command's requests.
        if !cluster.responds() || !cluster.nodes.is_empty() {
            cluster.status()?;
        }
        Ok(cluster)
    }

    /// Returns a client whose requests end at the first Ctrl-C, and the `Stop` that Ctrl-C trips.
    ///
    /// # Errors
    /// Ctrl-C could not be caught, or see [`Self::cluster`].
    pub fn client(&self, deadline: Duration) -> anyhow::Result<(Client, Stop)> {
        connect(self.cluster()?.servers(), deadline)
    }

    /// Like [`Self::client`], but admin requests go through the node on this host, if there is one.
    ///
    /// # Errors
    /// Ctrl-C could not be caught, or see [`Self::cluster`].
    pub fn admin_client(&self, deadline: Duration) -> anyhow::Result<(Client, Stop)> {
        let cluster = self.seeds()?.discover(STATUS_TIMEOUT);
        cluster.status()?;
        connect(cluster.servers().with_relays(cluster.relays()), deadline)
    }

    /// Like [`Self::client`], but with the timeouts for work on pictures.
    ///
    /// # Errors
    /// Ctrl-C could not be caught, or see [`Self::cluster`].
    pub fn client_for_pictures(&self) -> anyhow::Result<Client> {
        let Patience { attempt_max, deadline, .. } = Patience::for_pictures();
        Ok(self.client(deadline)?.0.with_attempt_max(attempt_max))
    }
}

fn patience(deadline: Duration) -> Patience {
    Patience { deadline, refused_max: Some(REFUSED_MAX), ..Patience::default() }
}

fn connect(servers: Servers, deadline: Duration) -> anyhow::Result<(Client, Stop)> {
    let stop = interrupt()?.clean;
    Ok((Client::new(servers, patience(deadline), stop.clone()).telling(output::say), stop))
}

/// Proves with a linearizable read that the cluster has a quorum. Leaves all other errors to the
/// command's own requests.
///
/// # Errors
/// [`ClientError::NoQuorum`].
pub fn require_quorum(servers: &Servers, stop: &Stop) -> Result<(), ClientError> {
    let patience = Patience { refused_max: Some(READ_MAX), ..patience(QUORUM_TIMEOUT) };
    let client = Client::new(servers.clone(), patience, stop.clone()).telling(output::say);
    match client.records(0, None, 1, Consistency::Linearizable).map_err(|error| error.last) {
        Err(error @ ClientError::NoQuorum { .. }) => Err(error),
        _ => Ok(()),
    }
}

/// Returns the current state of `cluster`, for a command that makes the leader fail.
///
/// # Errors
/// The cluster does not respond, or has no quorum.
pub fn ready_for_faults(cluster: &Cluster) -> anyhow::Result<Cluster> {
    cluster.status()?;
    require_quorum(&cluster.servers(), &Stop::new())?;
    let started = clock::now();
    loop {
        // The earlier statuses may predate a node that has just failed or returned.
        let current = cluster.refresh(STATUS_TIMEOUT).settled(STATUS_TIMEOUT);
        let status = current.status()?;
        // After an election or a restart, a voter counts only once it has acknowledged an entry.
        let is_catching_up =
            status.can_lose == 0 && current.nodes.len() > status.nodes.len() / 2 + 1;
        if !is_catching_up || started.elapsed() >= STARTUP_TIMEOUT {
            return Ok(current);
        }
        pause_thread(STARTUP_POLL);
    }
}

/// The nodes that a test command uses: local nodes that the command starts, or running nodes.
#[derive(Debug, Clone, clap::Args)]
pub struct GroundArgs {
    #[command(flatten)]
    pub servers: ServersArgs,
    /// Start this many temporary nodes on this machine, instead of using the cluster
    #[arg(long, value_name = "N")]
    pub local: Option<usize>,
    /// Give the local nodes certificates, so that all traffic uses TLS
    #[arg(long)]
    tls: bool,
    /// Keep the temporary folder of the local nodes, with their logs, and say where it is
    #[arg(long)]
    keep: bool,
}

impl GroundArgs {
    /// Starts `nodes` temporary nodes. They may not have formed a cluster yet.
    ///
    /// # Errors
    /// The nodes could not be started.
    pub fn start_local(&self, nodes: usize, stop: &Stop) -> anyhow::Result<Ground> {
        let mut fleet = Fleet::new(FleetPlan { tls: self.tls, ..FleetPlan::new(nodes) }, stop)?;
        if self.keep {
            fleet.keep_folder();
            output::say(&format!("the local nodes write to {}", fleet.folder().display()));
        }
        fleet.start_all()?;
        Ok(Ground::Local(Box::new(fleet)))
    }
}

/// Starts to catch Ctrl-C, SIGTERM and the closing of the terminal. Call this function only once.
///
/// # Errors
/// The handler could not be installed.
pub fn interrupt() -> anyhow::Result<Interrupt> {
    let interrupt = Interrupt::default();
    let pressed = interrupt.clone();
    crate::node::signals::on_stop(move || pressed.press(), || {}).context("cannot catch Ctrl-C")?;
    Ok(interrupt)
}
