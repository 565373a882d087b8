//! `stegcluster transfer-leader`: hands leadership to another node, and reports how long it took.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use super::files::is_std;
use super::servers::{ServersArgs, require_quorum};
use super::{exit, output};
use crate::api::cluster::{TransferRequest, Transferred};
use crate::ident::NodeName;

/// Hand leadership to another node, without a failed request
///
/// Any node accepts this command and forwards it to the leader. Clients see a pause of a few
/// milliseconds at most. Use it before you stop or examine a machine. A node that is stopped with
/// SIGTERM hands over by itself.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster transfer-leader
  stegcluster transfer-leader --to n2 --json -
  stegcluster transfer-leader --servers 127.0.0.1:8081")]
pub struct TransferLeaderArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The node that should lead [default: the one with the newest log]
    #[arg(long, value_name = "NODE")]
    to: Option<NodeName>,
    /// Write a report as JSON to this file, `-` for standard output
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The report that `--json` writes.
#[derive(Debug, Serialize)]
struct Report<'a> {
    schema: u32,
    #[serde(flatten)]
    transfer: &'a Transferred,
}

/// Requests the transfer and reports the result.
///
/// # Errors
/// No server could be reached, leadership was not handed over, or the report cannot be written.
pub fn run(args: TransferLeaderArgs) -> anyhow::Result<ExitCode> {
    let (client, stop) = args.servers.admin_client(Duration::from_secs(10))?;
    require_quorum(client.servers(), &stop)?;
    let request = TransferRequest { to: args.to };
    let answer = client.transfer(&request)?;
    let transfer = answer.transfer.as_ref().with_context(|| {
        format!("{} answered without saying who leads: {}", answer.node, answer.done)
    })?;
    if !args.json.as_deref().is_some_and(is_std) {
        output::print(&sentence(transfer));
    }
    if let Some(path) = &args.json {
        output::write_json(path, &Report { schema: 1, transfer })?;
    }
    Ok(ExitCode::from(exit::OK))
}

fn sentence(transfer: &Transferred) -> String {
    let Transferred { old_leader, new_leader, term, took_ms } = transfer;
    if old_leader == new_leader {
        return format!("{new_leader} leads already, in term {term}\n");
    }
    let ms = output::ms(Some(*took_ms));
    format!("{old_leader} handed over; {new_leader} leads in term {term} after {ms} ms\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_says_who_led_and_who_leads() {
        let mut transfer = Transferred {
            old_leader: "n1".parse().unwrap(),
            new_leader: "n3".parse().unwrap(),
            term: 4,
            took_ms: 7.25,
        };
        assert_eq!(sentence(&transfer), "n1 handed over; n3 leads in term 4 after 7.2 ms\n");
        transfer.old_leader = transfer.new_leader.clone();
        assert_eq!(sentence(&transfer), "n3 leads already, in term 4\n");
    }
}
