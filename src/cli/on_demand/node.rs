//! The process of an on-demand node: the hidden command `_node`, and how a command starts it.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use rustix::process::{Pid, Signal, getpid, kill_process};
use stegcluster_api::ident::NodeName;
use stegcluster_config::{Layer, ServeConfig, claim, on_demand, resolve};
use stegcluster_platform::auth::access::INHERITED_TOKEN_VARIABLE;
use stegcluster_platform::executable;
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_platform::step::{NodeRef, Step};

use crate::exit;
use crate::flags::environment;

/// A signal that arrives before the node handles it may be lost, so it is repeated.
const SIGNAL_INTERVAL: Duration = Duration::from_secs(1);
/// Begins the node's error on its standard error. The command that has started it lays the error out.
const ERROR_PREFIX: &str = "cannot start your node: ";

/// Run a single node while commands have a claim on it
#[derive(Debug, Clone, clap::Args)]
pub struct NodeArgs {
    #[arg(long)]
    pub(super) data_dir: PathBuf,
    /// Begin a ledger with a node of this name, unless the directory has one
    #[arg(long)]
    pub(super) init: Option<NodeName>,
    #[arg(long)]
    pub(super) config: Option<PathBuf>,
}

/// Runs the node with `serve`, until the last claim has ended.
pub fn run(args: &NodeArgs, serve: fn(ServeConfig) -> Result<exit::Code>) -> Result<exit::Code> {
    plan(args).and_then(serve).or_else(|error| {
        write!(io::stderr(), "{ERROR_PREFIX}{error:#}")?;
        Ok(exit::from_error(&error))
    })
}

/// Returns the node's configuration, and begins to watch the claims.
fn plan(args: &NodeArgs) -> Result<ServeConfig> {
    let mut flags = Layer::default();
    if let Some(id) = &args.init {
        flags.assignment(&format!("id={id}"))?;
    }
    let layers = resolve::read_layers(flags, args.config.as_deref(), environment::variables())?;
    layers.runner.adopt();
    let config = on_demand::plan(&layers, Some(&args.data_dir), args.init.is_some())?;
    let dir = config.data_dir.clone();
    let watcher = std::thread::Builder::new().name("claims".into());
    watcher.spawn(move || stop_after_last_claim(&dir)).context("cannot start a thread")?;
    Ok(config)
}

fn stop_after_last_claim(dir: &Path) {
    // After an error, no command can have a claim either.
    let _lock = claim::wait_for_end(dir);
    while kill_process(getpid(), Signal::TERM).is_ok() {
        sleep_blocking(SIGNAL_INTERVAL);
    }
}

/// A node that this command has started. It may outlive the command, if another one uses it too.
pub(super) struct NodeProcess(Child);

impl NodeProcess {
    pub fn start(args: &NodeArgs) -> Result<Self> {
        let mut command = executable::command();
        command.args(["_node", "--data-dir"]).arg(std::path::absolute(&args.data_dir)?);
        command.args(args.init.iter().map(|id| format!("--init={id}")));
        if let Some(config) = &args.config {
            command.arg("--config").arg(config);
        }
        // Ctrl-C and Ctrl-Z must not reach a node that other commands share.
        command.process_group(0).env_remove(INHERITED_TOKEN_VARIABLE);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        Ok(Self(command.spawn().context("cannot start your node")?))
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Returns why the process has exited, or `None` while it runs.
    pub fn failure(&mut self) -> Option<anyhow::Error> {
        let status = self.0.try_wait().ok()??;
        let text = self.0.stderr.take().and_then(|pipe| io::read_to_string(pipe).ok());
        let text = text.unwrap_or_default();
        Some(match text.find(ERROR_PREFIX) {
            Some(start) => anyhow!("{}", &text[start..]),
            None => anyhow!(
                "your node has exited ({status}); to see why, {}",
                Step::StartHere(NodeRef::default())
            ),
        })
    }

    /// Returns true once the process is gone, and reaps it then.
    pub fn has_exited(&mut self) -> bool {
        !matches!(self.0.try_wait(), Ok(None))
    }

    /// Ends a process that does not have the data directory.
    pub fn discard(mut self) {
        // An error means that the process is gone.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
