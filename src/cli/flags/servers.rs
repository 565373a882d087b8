//! Setup shared by the client commands: server addresses and credentials.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use anyhow::Context as _;
use itertools::Itertools as _;
use stegcluster_api::shell_word;
use stegcluster_config::Layer;
use stegcluster_config::ledger::ServerSource;
use stegcluster_config::ledger::choice::Purpose;
use stegcluster_config::nodes::client_addresses;
use stegcluster_config::resolve::{self, CONFIG_VARIABLE};
use stegcluster_ops::client::{
    Client, ClientError, Interrupt, RetryPolicy, SILENCE_BEFORE_RETRY, Server, Servers, TestRun,
    Token, WORK_TIMEOUT,
};
use stegcluster_ops::discovery::{Cluster, SeedServers};
use stegcluster_ops::fleet::{Fleet, FleetConfig};
use stegcluster_ops::quorum;
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::step::PACKAGE_CONFIG;
use zeroize::Zeroizing;

use crate::files::{EscapedPath as _, first_line};
use crate::flags::environment;
use crate::flags::help::CONNECTION;
use crate::on_demand::{self, InitArgs, NewLedger};
use crate::{interrupt, output};

/// How long to retry while the cluster is unreachable or has no quorum. Outlasts an election, a
/// restart and the default `solo_after`.
pub const OUTAGE_TIMEOUT: Duration = Duration::from_secs(6);

/// How long to retry an image after its first failure. A busy node rejects it only after its
/// queue's timeout.
const IMAGE_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long temporary nodes may take to form a cluster.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

/// The heading of the flags for temporary nodes.
const LOCAL_NODES: &str = "Local node options";

/// Which servers to use, and how to authenticate.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ServersArgs {
    /// Trusted nodes to connect to, separated by commas
    ///
    /// Each is HOST, HOST:PORT, a URL, or an entry of `serve --peers`. One node is enough: the
    /// command asks it for the other members. Name only nodes that you trust, because the command
    /// may send them your files, passphrases and token.
    ///
    /// Without this flag, the command uses the nodes in --config, in STEGCLUSTER_SERVERS, or in the
    /// file that STEGCLUSTER_CONFIG names. Otherwise it uses a ledger on this machine, as
    /// `stegcluster use --help` explains.
    #[arg(long, value_name = "LIST", help_heading = CONNECTION)]
    servers: Option<Servers>,
    /// A cluster.yaml, which may list the nodes, and name their CA and data directory
    #[arg(long, value_name = "FILE", help_heading = CONNECTION, hide_short_help = true)]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub auth: AuthArgs,
}

/// The token to send, and the CA to trust.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct AuthArgs {
    /// A file whose first line is your token, and nothing else. You need it if the nodes were
    /// started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token
    /// in STEGCLUSTER_TOKEN]
    #[arg(long, value_name = "FILE", value_parser = read_token)]
    #[arg(help_heading = CONNECTION, hide_short_help = true)]
    token_file: Option<Token>,
    /// For nodes with HTTPS: the certificate of the CA (certificate authority), or their
    /// self-signed certificate. Addresses without a scheme then use https:// [default: the
    /// certificate that the config file names, or that the node on this machine uses]
    #[arg(long, value_name = "FILE", env = "STEGCLUSTER_CA", hide_env_values = true)]
    #[arg(help_heading = CONNECTION, hide_short_help = true)]
    ca: Option<PathBuf>,
}

/// Reads the token from the first line of the file at `path`.
fn read_token(path: &str) -> Result<Token, String> {
    let line =
        first_line(&crate::files::parse_path(path.into())).map_err(|error| format!("{error:#}"))?;
    line.parse::<Token>().map_err(|error| error.to_string())
}

/// The environment variable that names the servers if no flag does.
const SERVERS_VARIABLE: &str = "STEGCLUSTER_SERVERS";
/// The environment variable that names the token file if no flag does. Clap does not read it,
/// because it would open that file even if `--token-file` precedes the command.
const TOKEN_FILE_VARIABLE: &str = "STEGCLUSTER_TOKEN_FILE";
/// The environment variable that supplies the token if there is no token file.
const TOKEN_VARIABLE: &str = "STEGCLUSTER_TOKEN";

impl From<AuthArgs> for ServersArgs {
    fn from(auth: AuthArgs) -> Self {
        Self { servers: None, config: None, auth }
    }
}

impl AuthArgs {
    /// Combines the `configured` addresses with the token and CA from these flags.
    pub fn seeds(&self, configured: Option<Servers>) -> anyhow::Result<SeedServers> {
        let roots = self.ca.as_deref().map(RootCerts::read).transpose().context("--ca")?;
        let token = match &self.token_file {
            Some(token) => Some(token.clone()),
            None => token_from_variables()?,
        };
        Ok(SeedServers {
            token,
            roots,
            on_token_exposed: note_exposure,
            ..SeedServers::named(configured)
        })
    }
}

fn token_from_variables() -> anyhow::Result<Option<Token>> {
    if let Some(path) = std::env::var_os(TOKEN_FILE_VARIABLE)
        && !path.is_empty()
    {
        let line = first_line(Path::new(&path)).context(TOKEN_FILE_VARIABLE)?;
        return Ok(Some(line.parse().context(TOKEN_FILE_VARIABLE)?));
    }
    match std::env::var(TOKEN_VARIABLE).map(Zeroizing::new) {
        Ok(text) if !text.is_empty() => Ok(Some(text.parse().context(TOKEN_VARIABLE)?)),
        // The variable is empty, unset or not UTF-8.
        Ok(_) | Err(_) => Ok(None),
    }
}

/// Warns that requests to `server` can be read on the network, once per command.
fn note_exposure(server: &Server) {
    static NOTED: Once = Once::new();
    NOTED.call_once(|| {
        output::warning(&format!(
            "the connection to {} is not encrypted; a node serves HTTPS with --tls-dir",
            server.address()
        ));
    });
}

fn servers_from_variable() -> anyhow::Result<Option<Servers>> {
    match std::env::var_os(SERVERS_VARIABLE) {
        Some(list) if !list.is_empty() => {
            Ok(Some(list.to_string_lossy().parse().context(SERVERS_VARIABLE)?))
        }
        Some(_) | None => Ok(None),
    }
}

/// Returns the nodes that the configuration in `layer` lists, if it lists any.
fn listed(layer: &Layer) -> anyhow::Result<Option<Servers>> {
    let list = client_addresses(layer.text("nodes").unwrap_or_default()).join(",");
    if list.is_empty() { Ok(None) } else { Ok(Some(list.parse().context("the list `nodes`")?)) }
}

/// Returns the nodes that the package's configuration lists, with the certificates of that file.
fn listed_by_package() -> anyhow::Result<Option<Servers>> {
    if File::open(PACKAGE_CONFIG).is_err() {
        return Ok(None);
    }
    let layer = Layer::from_file(Path::new(PACKAGE_CONFIG))?;
    let Some(servers) = listed(&layer).context(PACKAGE_CONFIG)? else { return Ok(None) };
    Ok(Some(servers.with_roots(layer.root_certs()?)))
}

/// Returns the flags of this command with which another one reaches the same ledger, each after a
/// space.
pub fn connection_flags() -> String {
    const FLAGS: [&str; 4] = ["--servers", "--config", "--token-file", "--ca"];
    let args = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned());
    let flags = args.chain([String::new()]).tuple_windows().filter_map(|(arg, next)| {
        let (flag, value) = arg.split_once('=').unwrap_or((&arg, &next));
        FLAGS.contains(&flag).then(|| format!(" {flag} {}", shell_word(value)))
    });
    flags.collect()
}

impl ServersArgs {
    /// Returns the servers of `--servers`, or else of its variable. `--config` overrides that
    /// variable.
    pub fn named(&self) -> anyhow::Result<Option<Servers>> {
        if self.servers.is_some() || self.config.is_some() {
            return Ok(self.servers.clone());
        }
        servers_from_variable()
    }

    /// Returns true if [`Self::named`] uses `--servers` or its variable, even with an invalid
    /// value.
    pub fn names_servers(&self) -> bool {
        !matches!(self.named(), Ok(None))
    }

    /// Returns the seeds from the flags, the environment or the config file.
    ///
    /// `./cluster.yaml` is deliberately ignored, because an attacker could plant one to capture
    /// tokens, secrets and passphrases.
    pub fn seeds(&self) -> anyhow::Result<SeedServers> {
        let named = self.named()?;
        let mut variables = environment::variables();
        // The variable's file may describe another cluster than the one that the user has named.
        variables.retain(|(name, _)| named.is_none() || name != CONFIG_VARIABLE);
        let layers = resolve::read_layers(Layer::default(), self.config.as_deref(), variables)?;
        let named = match named {
            Some(named) => Some(named),
            None => listed(&layers.file)?.map_or_else(servers_from_variable, |it| Ok(Some(it)))?,
        };
        let (configured, source) = match named {
            Some(named) => {
                let source = if self.servers.is_some() {
                    ServerSource::Flag
                } else {
                    ServerSource::Settings
                };
                (Some(named.with_roots(layers.file.root_certs()?)), Some(source))
            }
            None => (listed_by_package()?, None),
        };
        Ok(SeedServers { source, layers, ..self.auth.seeds(configured)? })
    }

    /// Finds the running cluster for a command with this `purpose`. Waits briefly for a node that is
    /// starting.
    pub fn cluster(&self, purpose: Purpose) -> anyhow::Result<Cluster> {
        let seeds = self.seeds()?;
        Ok(seeds.wait_for(purpose, seeds.choose(purpose)?)?)
    }

    /// Returns the cluster with the user's ledger. Runs the user's single node if it is stopped.
    pub fn ledger_cluster(&self) -> anyhow::Result<Cluster> {
        on_demand::ledger_cluster(&self.seeds()?, self.config.as_deref(), NewLedger::Never)
    }

    /// Like [`Self::ledger_cluster`], but lets the user begin a ledger if the machine has none.
    pub fn ledger_cluster_or_new(&self, init: InitArgs) -> anyhow::Result<Cluster> {
        on_demand::ledger_cluster(&self.seeds()?, self.config.as_deref(), init.into())
    }

    /// Returns a client of the ledger that Ctrl-C cancels.
    pub fn client(&self, timeout: Duration) -> anyhow::Result<Client> {
        Ok(connect(self.ledger_cluster()?.ledger_servers()?, timeout))
    }
}

/// Returns the client of `mark` and `trace`.
pub fn watermark_client(cluster: &Cluster) -> anyhow::Result<Client> {
    Ok(image_client(cluster.watermark_servers()?))
}

/// Returns a client of `servers` that waits as long as a node works on an image.
pub fn image_client(servers: Servers) -> Client {
    connect(servers, IMAGE_RETRY_TIMEOUT)
        .waiting_for_work(WORK_TIMEOUT, SILENCE_BEFORE_RETRY)
        .on_exposed_upload(note_exposure)
}

/// Returns a client of `servers` that Ctrl-C cancels. It is one [session](Client::session).
pub fn connect(servers: Servers, timeout: Duration) -> Client {
    let policy = RetryPolicy {
        total_timeout: timeout,
        outage_timeout: Some(OUTAGE_TIMEOUT),
        ..RetryPolicy::default()
    };
    Client::new(servers, policy, interrupt::cancel_signal())
        .on_slow_request(output::show_slow_request)
        .session()
}

/// Calls [`quorum::require`], and prints a note if the check is slow.
pub fn require_quorum(client: &Client) -> Result<(), ClientError> {
    quorum::require(client.servers(), client.stop_signal(), output::show_slow_request)
}

/// Selects the target of a benchmark or drill: a running cluster, or temporary local nodes.
#[derive(Debug, Clone, clap::Args)]
pub struct TargetArgs {
    #[command(flatten)]
    pub servers: ServersArgs,
    /// Start this many temporary nodes on this machine, instead of using the cluster
    #[arg(long, value_name = "N", conflicts_with_all = ["servers", "config"])]
    pub local: Option<usize>,
    /// Keep the data and logs of the local nodes, and print their directory
    #[arg(long, help_heading = LOCAL_NODES, hide_short_help = true)]
    keep: bool,
}

impl TargetArgs {
    /// Starts `nodes` temporary nodes. Returns once they have formed a cluster.
    pub fn start_local(&self, nodes: usize, interrupt: &Interrupt) -> anyhow::Result<Target> {
        let mut fleet = Fleet::new(FleetConfig::new(nodes), &interrupt.forced)?;
        if self.keep {
            fleet.keep_dir();
            output::eprint(&format!("the local nodes write to {}", fleet.dir().escaped()));
        }
        fleet.start_all()?;
        fleet.wait_formed(BOOTSTRAP_TIMEOUT, &interrupt.graceful)?;
        Ok(Target { servers: fleet.admin_servers(), fleet: Some(fleet) })
    }
}

/// The nodes that a benchmark or drill runs on.
pub struct Target {
    pub servers: Servers,
    /// The processes of temporary nodes. Dropping the fleet stops them.
    pub fleet: Option<Fleet>,
}

/// Calls `work`, and then deletes the records of `run`. Prints a note if the deletion fails.
pub fn in_test_run<T>(run: &TestRun, target: &Target, work: impl FnOnce() -> T) -> T {
    let result = run.renew_during(&target.servers, work);
    // Temporary nodes are deleted anyway, or are kept as evidence.
    if target.fleet.is_none()
        && let Err(error) = run.end(&target.servers)
        // Without a quorum, that is no news: the cluster later deletes old test records by itself.
        && !error.suggests_no_quorum()
    {
        output::warning(&format!(
            "the test records stay for up to a minute, because they cannot be deleted now: {error}"
        ));
    }
    result
}
