//! Writes, reads and deletes the test records of a benchmark or drill.

use std::time::Duration;

use serde::de::IgnoredAny;
use stegcluster_api::codec::{EndTestRunResponse, TestRecordsResponse};
use stegcluster_api::ident::RecordId;
use stegcluster_api::percent_encode;
use stegcluster_platform::clock;

use super::bodies::{commit, test_run_path};
use super::transport::RawRequest;
use super::{Client, ClientError, ClientResult, RetryPolicy, Server, Servers, StopSignal};

/// The pause between two renewals. They go to all servers in turn, so a whole round must take less
/// than [`stegcluster_api::limits::TEST_RUN_IDLE_MAX`].
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for one server. A node finishes the write even after the client has disconnected.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The random id of a test run. The cluster keeps the run's records apart from all others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestRun(RecordId);

impl TestRun {
    /// Returns a new id. The run begins with its first record.
    pub fn generate() -> Self {
        Self(clock::uuid_v4().into())
    }

    /// Calls `work`, and meanwhile adds a record every few seconds, so that the run does not
    /// expire.
    pub fn renew_during<T>(&self, servers: &Servers, work: impl FnOnce() -> T) -> T {
        let client = uninterruptible_client(servers);
        let done = StopSignal::new();
        std::thread::scope(|scope| {
            let _guard = done.drop_guard();
            scope.spawn(|| {
                for server in servers.iter().cycle().take_while(|_| !done.wait(RENEW_INTERVAL)) {
                    let request = commit(Some(&self.0), &clock::uuid_v7().into());
                    // Ignore errors: the next server may respond, and no run expires in an outage.
                    drop(client.send_once::<IgnoredAny>(server, &request, TIMEOUT));
                }
            });
            work()
        })
    }

    /// Deletes the run's records. Tries each server once.
    ///
    /// # Errors
    /// No server confirmed the deletion. The run then expires.
    pub fn end(&self, servers: &Servers) -> ClientResult<EndTestRunResponse> {
        let client = uninterruptible_client(servers);
        let path = format!("{}/end", test_run_path(&self.0));
        let request = RawRequest::post(path, "application/json", Vec::new());
        let mut result = Err(ClientError::Stopped);
        for server in servers.iter() {
            result = result.or_else(|_| client.send_once(server, &request, TIMEOUT));
        }
        result
    }
}

/// Returns a client that also works after Ctrl-C.
fn uninterruptible_client(servers: &Servers) -> Client {
    Client::new(servers.clone(), RetryPolicy::default(), StopSignal::new())
}

impl Client {
    /// Makes all embeds, commits and reads of single records use the test records of `run`.
    pub fn with_test_run(self, run: &TestRun) -> Self {
        Self { test_run: Some(run.0.clone()), ..self }
    }

    /// Reads one page of `run` linearizably, from the copy of `server`.
    pub fn test_records(
        &self,
        server: &Server,
        run: &TestRun,
        after: Option<&RecordId>,
    ) -> ClientResult<TestRecordsResponse> {
        let query = after.map(|id| format!("?after={}", percent_encode(id.as_str())));
        let path = format!("{}/records{}", test_run_path(&run.0), query.unwrap_or_default());
        self.send_once(server, &RawRequest::get(path), self.policy.attempt_timeout)
    }
}
