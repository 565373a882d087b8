//! Reads the drill's records from every node.

use stegcluster_analysis::ledger_check::LedgerDump;
use stegcluster_api::ident::RecordId;

use crate::client::{Client, Server, TestRun};

/// Reads each node's local copy of `run`. The reads are linearizable, so each copy is up to date.
pub(super) fn read_all(client: &Client, run: &TestRun) -> Result<Vec<LedgerDump>, String> {
    client.servers().iter().map(|server| read(client, server, run)).collect()
}

fn read(client: &Client, server: &Server, run: &TestRun) -> Result<LedgerDump, String> {
    let mut entries = Vec::new();
    let mut after: Option<RecordId> = None;
    loop {
        let page = || client.test_records(server, run, after.as_ref());
        // Retry once, because a pooled connection may be stale after the node's restart.
        let response = page().or_else(|_| page()).map_err(|error| error.to_string())?;
        let records = response.records.into_iter().map(|view| view.record);
        entries.extend(records.map(|record| (record.id, record.stego_sha256)));
        match response.next {
            // Stop if `next` does not advance; otherwise this loop would never end.
            Some(next) if after.as_ref() != Some(&next) => after = Some(next),
            _ => break,
        }
    }
    Ok(LedgerDump { node: server.address().to_owned(), entries })
}
