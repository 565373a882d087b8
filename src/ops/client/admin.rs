//! Sends admin requests, through the node on this host if there is one.

use std::time::Duration;

use stegcluster_api::admin::{
    AdminResponse, FailRequest, InviteRequest, MembersRequest, RestoreRequest, RestoreResponse,
    TransferRequest, WatermarkKeysRequest,
};
use stegcluster_api::backup::{LastBackup, RestoreReferencesResponse};
use stegcluster_api::codec::Consistency;
use stegcluster_api::erasure::{ForgetRequest, ForgetResponse};
use stegcluster_api::ident::NodeName;
use stegcluster_api::keys::{KeysResponse, RotateKeyRequest};
use stegcluster_api::record::ChainHead;
use stegcluster_platform::clock;

use super::bodies::json;
use super::transport::{self, RawRequest, RawResponse};
use super::{AdminRelay, Client, ClientError, ClientResult, RetryResult, Server, Token};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Client {
    /// Injects a fault into `node` at `server`. A crash may result in [`ClientError::NoResponse`].
    pub fn fail(
        &self,
        node: &NodeName,
        server: &Server,
        request: FailRequest,
    ) -> ClientResult<AdminResponse> {
        let request = FailRequest { node: Some(node.clone()), ..request };
        self.admin(Some((node, server)), "/admin/faults", json(&request))
    }

    /// Clears the faults injected by [`Client::fail`].
    pub fn restore(&self, node: &NodeName, server: &Server) -> ClientResult<AdminResponse> {
        let request = RestoreRequest { node: Some(node.clone()) };
        self.admin(Some((node, server)), "/admin/faults/end", json(&request))
    }

    /// Transfers leadership through any member. `RetryPolicy::attempt_timeout` must cover the
    /// whole transfer.
    pub fn transfer(&self, request: &TransferRequest) -> ClientResult<AdminResponse> {
        self.admin(None, "/admin/transfer-leader", json(request))
    }

    /// Changes the membership through any member. `RetryPolicy::attempt_timeout` must cover the
    /// whole change.
    pub fn members(&self, request: &MembersRequest) -> ClientResult<AdminResponse> {
        self.admin(None, "/admin/members", json(request))
    }

    /// Invites a new node through any member.
    pub fn invite(&self, request: &InviteRequest) -> ClientResult<AdminResponse> {
        self.idempotent_admin("/admin/invite", &json(request))
    }

    /// Erases a name through any member. `RetryPolicy::attempt_timeout` must cover the scrub.
    pub fn forget(&self, request: &ForgetRequest) -> ClientResult<ForgetResponse> {
        self.admin(None, "/admin/forget", json(request))
    }

    /// Writes the records of a backup, given as JSON lines, into the ledger. Nodes accept at most
    /// [`RECORDS_PAGE_MAX`](stegcluster_api::limits::RECORDS_PAGE_MAX) records at a time.
    pub fn restore_records(&self, lines: Vec<u8>) -> ClientResult<RestoreResponse> {
        self.idempotent_admin("/admin/backup/restore", &lines)
    }

    /// Gives a member the references of a backup. `parts` is the body of the request. The member
    /// decrypts them if they `are_sealed`.
    pub fn restore_references(
        &self,
        parts: &[u8],
        are_sealed: bool,
    ) -> ClientResult<RestoreReferencesResponse> {
        self.idempotent_admin(&format!("/admin/backup/references?sealed={are_sealed}"), parts)
    }

    /// Tells a member that a backup with this `head` was saved.
    pub fn note_backup(&self, head: ChainHead) -> ClientResult<LastBackup> {
        self.admin(None, "/admin/backup/saved", json(&head))
    }

    /// Adds a backup's watermark keys to the ledger.
    pub fn restore_watermark_keys(
        &self,
        request: &WatermarkKeysRequest,
    ) -> ClientResult<AdminResponse> {
        self.idempotent_admin("/admin/keys/restore", &json(request))
    }

    /// Lists the watermark keys.
    pub fn keys(&self, consistency: Consistency) -> RetryResult<KeysResponse> {
        let request = RawRequest::get(format!("/api/keys?consistency={consistency}"));
        self.send(&request, RawResponse::json)
    }

    /// Replaces the active watermark key once, even if a response is lost.
    pub fn rotate_key(&self) -> ClientResult<KeysResponse> {
        let keys = self.keys(Consistency::Linearizable).map_err(|error| error.last)?.value.keys;
        let retire = Some(keys.iter().filter(|key| key.active).map(|key| key.id).collect());
        self.idempotent_admin("/admin/keys/rotate", &json(&RotateKeyRequest { retire }))
    }

    /// Like [`Self::admin`], but retries during an outage, such as a failover.
    fn idempotent_admin<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        body: &[u8],
    ) -> ClientResult<T> {
        let timeout = self.policy.outage_timeout.unwrap_or(self.policy.total_timeout);
        let mut failed_at = None;
        loop {
            let response = self.admin(None, path, body.to_vec());
            if !response.as_ref().is_err_and(ClientError::is_retryable)
                || failed_at.get_or_insert_with(clock::now).elapsed() >= timeout
                || self.stop.wait(RETRY_INTERVAL)
            {
                return response;
            }
        }
    }

    /// Sends an admin request to the first server that is reachable and authorises it. Nodes on
    /// this host are tried before the trusted servers. In both lists, `target` is tried first to
    /// avoid forwarding.
    fn admin<T: serde::de::DeserializeOwned>(
        &self,
        target: Option<(&NodeName, &Server)>,
        path: &str,
        body: Vec<u8>,
    ) -> ClientResult<T> {
        let (node, address) = target.unzip();
        let mut relays: Vec<&AdminRelay> = self.servers.relays.iter().collect();
        relays.sort_by_key(|relay| Some(&relay.node) != node);
        let others = self.servers.iter().filter(|server| Some(*server) != address);
        let trusted = address.into_iter().chain(others).filter(|server| server.is_trusted());
        let request = RawRequest::post(path, "application/json", body);
        let timeout = self.policy.attempt_timeout + self.servers.slack;
        let send = |server: &Server, token: Option<&Token>| {
            transport::send(&self.agent, server.url(), token, &request, timeout)
        };
        let relayed =
            relays.into_iter().map(|it| it.with_token(|token| send(&it.server, Some(token))));
        let direct = trusted.map(|server| send(server, self.servers.token_for(server)));
        let mut errors = Vec::new();
        for response in relayed.chain(direct) {
            match response {
                Err(error @ ClientError::NotSent { .. }) => errors.push(error),
                Err(error) if error.is_access_denied() => errors.push(error),
                response => return response?.json(),
            }
        }
        Err(ClientError::most_informative(errors))
    }
}
