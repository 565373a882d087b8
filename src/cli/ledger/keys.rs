//! `stegcluster keys`: lists and rotates the watermark keys.

use std::time::Duration;

use stegcluster_api::codec::Consistency;
use stegcluster_api::keys::{KeyInfo, KeysResponse};

use crate::exit;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::output;

const TIMEOUT: Duration = Duration::from_secs(15);
/// What is left to do after a rotation.
const ADVICE: &str = "earlier backups lack the new key; run `stegcluster backup create` now\n\
    a stolen disk can still get the new key, unless you have replaced the cluster's secret \
    and all tokens. If not, do that and rotate again; see \"Revoke a node\" in SECURITY.md\n";

/// List or rotate the watermark keys
///
/// The active key marks new copies. Retired keys are kept, so that old copies stay traceable. No
/// command prints a key itself.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster keys list
  stegcluster keys rotate")]
pub struct KeysArgs {
    #[command(subcommand)]
    command: KeysCommand,
}

#[derive(Debug, clap::Subcommand)]
enum KeysCommand {
    /// Show the id, creation time and state of each key
    #[command(after_help = "Examples:
  stegcluster keys list
  stegcluster keys list --json")]
    List {
        #[command(flatten)]
        common: CommonArgs,
        /// Read from the first node that responds, even without a quorum (more than half of the
        /// voting nodes). That node may lack the newest changes
        #[arg(long)]
        stale: bool,
    },
    /// Retire the active key, and mark with a new one
    ///
    /// Do this if a node's disk was lost or stolen. Replace the cluster's secret and all tokens
    /// first, or the thief can fetch the new key too. No single command does that, so follow the
    /// steps under "Revoke a node" in SECURITY.md. That file is in the source repository, and the
    /// Debian package installs it in /usr/share/doc/stegcluster. Run this on the machine of a
    /// member, and make a backup afterwards.
    #[command(after_help = "Examples:
  stegcluster keys rotate
  stegcluster keys rotate --json")]
    Rotate(CommonArgs),
}

#[derive(Debug, clap::Args)]
struct CommonArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand, and prints the keys.
pub fn run(args: &KeysArgs) -> anyhow::Result<exit::Code> {
    match &args.command {
        KeysCommand::List { common, stale } => {
            let consistency = if *stale { Consistency::Stale } else { Consistency::Linearizable };
            let keys = common.servers.client(TIMEOUT)?.keys(consistency)?.value;
            output::emit(common.json, &keys, table)?;
        }
        KeysCommand::Rotate(common) => {
            let client = connect(common.servers.ledger_cluster()?.admin_servers()?, TIMEOUT);
            require_quorum(&client)?;
            output::emit(common.json, &client.rotate_key()?, |keys| table(keys) + ADVICE)?;
        }
    }
    Ok(exit::OK)
}

fn table(response: &KeysResponse) -> String {
    if response.keys.is_empty() {
        return "no watermark key yet; the first mark creates one\n".to_owned();
    }
    let row = |key: &KeyInfo| {
        let state = if key.active { "active" } else { "retired" };
        vec![key.id.to_string(), key.created.clone(), state.to_owned()]
    };
    output::table(&["ID", "CREATED", "STATE"], &response.keys.iter().map(row).collect::<Vec<_>>())
}
