//! Starts an election when the detector reports that a quorum has lost the leader. Checks
//! first that the report is still current, and tries again if the votes were split.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_config::Timings;
use stegcluster_platform::clock;
use tokio::sync::mpsc;

use super::Consensus;
use super::rpc::ConsensusCell;
use crate::detector::{ElectionRequest, FailureKind, Timeouts};
use crate::observe::events::{EventBus, EventKind};
use crate::observe::metrics::Metrics;
use crate::view::LeaderView;

/// The maximum number of elections after one report of a dead leader. After that, Raft's own
/// election timer takes over.
const ELECTIONS_MAX: u32 = 3;

/// Starts the elections that the failure detector requests, until it stops. Ignores stale requests.
pub async fn run_campaigns(
    mut campaigns: mpsc::Receiver<ElectionRequest>,
    cell: ConsensusCell,
    timings: Timings,
    events: EventBus,
    metrics: Arc<Metrics>,
) {
    let spacing = Duration::from_millis(timings.campaign_spacing_ms);
    let mut last: Option<clock::Instant> = None;
    while let Some(campaign) = campaigns.recv().await {
        let Some(consensus) = cell.get() else { continue };
        let view = consensus.view();
        // Another node may have won an election meanwhile.
        if view.leader != Some(campaign.leader) || view.term != campaign.term {
            continue;
        }
        // Two campaigns in quick succession would only split the votes.
        if last.is_some_and(|last| last.elapsed() < spacing) {
            continue;
        }
        let finding = match campaign.cause {
            FailureKind::Restarted => "has restarted".to_owned(),
            FailureKind::Crashed | FailureKind::Silent => {
                format!("is unreachable ({}+ failed probes)", timings.probe_misses)
            }
        };
        tracing::warn!(
            term = campaign.term.0 + 1, leader = %campaign.leader_name,
            "detected leader {} {finding}, triggering immediate election: a quorum has lost the \
             leader",
            campaign.leader_name
        );
        events.emit(campaign.term, EventKind::Campaigning { node: events.reporter().clone() });
        // Nodes with higher Raft ids wait longer before they retry, to avoid another split vote.
        let timeouts = Timeouts::derive(&timings, consensus.ctx.links.rto_max());
        let timeout = timeouts.campaign_spacing + timeouts.stagger * rank(&view, &campaign);
        for election in 1..=ELECTIONS_MAX {
            last = Some(clock::now());
            metrics.raft_campaigns_total.inc();
            if let Err(error) = consensus.raft.trigger().elect(false).await {
                tracing::error!(cause = %error, "the election could not be started");
                break;
            }
            if wait_for_leader(consensus, &campaign, timeout).await {
                break;
            }
            tracing::warn!(election, "nobody won the election in time; the votes may be split");
        }
    }
}

/// Returns the number of voters with a lower Raft id than this node, excluding the dead leader.
fn rank(view: &LeaderView, campaign: &ElectionRequest) -> u32 {
    let others = view.voters().filter(|voter| voter.raft_id != campaign.leader);
    others.filter(|voter| Some(voter.raft_id) < view.me).count() as u32
}

/// Waits up to `timeout` until a later term has a leader. Returns false after a timeout.
async fn wait_for_leader(
    consensus: &Consensus,
    campaign: &ElectionRequest,
    timeout: Duration,
) -> bool {
    let mut views = consensus.views();
    let elected = views.wait_for(|view| view.term > campaign.term && view.leader.is_some());
    matches!(tokio::time::timeout(timeout, elected).await, Ok(Ok(_)))
}
