//! `stegcluster transfer-leader`: transfers leadership, and reports the elapsed time.

use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
use stegcluster_api::admin::{TransferReport, TransferRequest};
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::NodeName;
use stegcluster_config::ledger::choice::Purpose;

use crate::exit;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::output;

/// Transfer leadership to another node without failing requests
///
/// Any node accepts this command and forwards it to the leader. Clients see only a short pause. Use
/// it before maintenance on a host. A leader also transfers leadership automatically on SIGTERM.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster transfer-leader
  stegcluster transfer-leader --to n2 --json
  stegcluster transfer-leader --servers 127.0.0.1:8081")]
pub struct TransferLeaderArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The new leader [default: the node that is most up to date]
    #[arg(long, value_name = "NODE")]
    to: Option<NodeName>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The report that `--json` writes.
#[derive(Debug, Serialize)]
struct TransferOutput<'a> {
    schema: u32,
    #[serde(flatten)]
    transfer: &'a TransferReport,
}

/// Requests the transfer and reports the result.
pub fn run(args: TransferLeaderArgs) -> anyhow::Result<exit::Code> {
    let cluster = args.servers.cluster(Purpose::Failover)?;
    crate::choice::name_target(&cluster, args.json);
    let client = connect(cluster.admin_servers()?, Duration::from_secs(10));
    require_quorum(&client)?;
    let request = TransferRequest { to: args.to };
    let response = client.transfer(&request)?;
    let transfer = response.transfer.as_ref().with_context(|| {
        format!("{} did not report the new leader: {}", response.node, response.done)
    })?;
    output::emit(args.json, &TransferOutput { schema: 1, transfer }, |_| summary(transfer))?;
    Ok(exit::OK)
}

fn summary(transfer: &TransferReport) -> String {
    let TransferReport { old_leader, new_leader, term, elapsed_ms } = transfer;
    if old_leader == new_leader {
        return format!("{new_leader} leads already, in term {term}\n");
    }
    let elapsed = format_ms(*elapsed_ms);
    format!("{old_leader} stepped down; {new_leader} leads in term {term} after {elapsed}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_old_and_new_leader() {
        let mut transfer = TransferReport {
            old_leader: "n1".parse().unwrap(),
            new_leader: "n3".parse().unwrap(),
            term: 4,
            elapsed_ms: 7.25,
        };
        assert_eq!(summary(&transfer), "n1 stepped down; n3 leads in term 4 after 7.2 ms\n");
        transfer.old_leader = transfer.new_leader.clone();
        assert_eq!(summary(&transfer), "n3 leads already, in term 4\n");
    }
}
