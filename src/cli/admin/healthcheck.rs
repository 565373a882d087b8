//! `stegcluster healthcheck`: probes `/readyz`, for containers that have no shell or curl.

use std::time::Duration;

use anyhow::Context as _;
use itertools::Itertools as _;
use stegcluster_ops::client::{Client, Provenance, RetryPolicy, Server, Servers, StopSignal};
use stegcluster_platform::local_node;

use crate::exit;
use crate::flags::servers::AuthArgs;
use crate::output;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Check that the node on this host serves requests
///
/// The check passes if the node is a member, is up to date, and reaches a quorum (more than
/// half of the voting nodes). It sends an HTTP request for the path /readyz, which needs no token.
/// The container image uses this command, with --solo, as its health check. To check the whole
/// cluster, use `status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster healthcheck
  stegcluster healthcheck https://n1.example.com:8081 --ca ca.pem")]
pub struct HealthcheckArgs {
    /// The node to check: HOST:PORT or a URL [default: the nodes on this host]
    #[arg(value_name = "SERVER")]
    server: Option<Servers>,
    /// Also accept a node in solo mode, which has no quorum and stores no new records
    #[arg(long)]
    solo: bool,
    #[command(flatten)]
    auth: AuthArgs,
}

/// Runs the check. Every failure has exit code 1, as Docker requires.
pub fn run(args: &HealthcheckArgs) -> exit::Code {
    match check(args) {
        Ok(()) => exit::OK,
        Err(error) => output::fail(exit::FAILED, &format!("{error:#}")),
    }
}

fn check(args: &HealthcheckArgs) -> anyhow::Result<()> {
    let seeds = args.auth.seeds(args.server.clone())?;
    let servers = if args.server.is_some() {
        seeds.unverified()
    } else {
        let nodes = local_node::running();
        let servers = seeds.for_nodes(&nodes.iter().max_set_by_key(|node| node.is_trusted));
        let servers = servers.context("no node runs on this host")?.with_token(None);
        servers.with_list(servers.iter().map(by_port)).unwrap_or(servers)
    };
    let client = Client::new(servers, RetryPolicy::default(), StopSignal::new());
    for server in client.servers().iter() {
        client.ready(server, args.solo, TIMEOUT)?;
        output::print(&format!("{server} is ready\n"));
    }
    Ok(())
}

/// Returns `server` as other clients reach it, so that its Unix socket does not answer for its port.
/// An own node that has lost its address stays out of reach.
fn by_port(server: &Server) -> Server {
    if server.is_trusted() { server.clone().told_by(Provenance::Hearsay) } else { server.clone() }
}
