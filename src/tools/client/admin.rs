//! Sends admin requests, through the node on this host if there is one.

use super::bodies::json;
use super::transport::Outgoing;
use super::{Asked, Client, ClientError, Relay, Server};
use crate::api::cluster::{
    AdminResponse, FailRequest, FormRequest, MarkKeysRequest, MembersRequest, RestoreRequest,
    RestoreResponse, TransferRequest,
};
use crate::ident::NodeName;

impl Client {
    /// Inflicts a fault on `node`, whose address is `server`. After a crash there may be no answer:
    /// see [`ClientError::NoAnswer`].
    pub fn fail(
        &self,
        node: &NodeName,
        server: &Server,
        request: FailRequest,
    ) -> Asked<AdminResponse> {
        let request = FailRequest { node: Some(node.clone()), ..request };
        self.admin(Some((node, server)), "/admin/fail", json(&request))
    }

    /// Ends faults made by [`Client::fail`].
    pub fn restore(&self, node: &NodeName, server: &Server) -> Asked<AdminResponse> {
        let request = RestoreRequest { node: Some(node.clone()) };
        self.admin(Some((node, server)), "/admin/restore", json(&request))
    }

    /// Hands leadership over. Any member accepts the request. [`Patience::attempt_max`] must be
    /// longer than the transfer takes.
    pub fn transfer(&self, request: &TransferRequest) -> Asked<AdminResponse> {
        self.admin(None, "/admin/transfer-leader", json(request))
    }

    /// Changes the members. Any member accepts the request. [`Patience::attempt_max`] must be
    /// longer than the change takes.
    pub fn members(&self, request: &MembersRequest) -> Asked<AdminResponse> {
        self.admin(None, "/admin/members", json(request))
    }

    /// Forms a cluster although some configured nodes are missing. Any configured node accepts the
    /// request.
    pub fn form(&self, request: &FormRequest) -> Asked<AdminResponse> {
        self.admin(None, "/admin/form", json(request))
    }

    /// Writes the records of a backup, given as JSON lines, into the ledger. Nodes accept at most
    /// [`RECORDS_PAGE_MAX`](crate::limits::RECORDS_PAGE_MAX) records at a time.
    pub fn restore_records(&self, lines: Vec<u8>) -> Asked<RestoreResponse> {
        self.admin(None, "/admin/records", lines)
    }

    /// Adds a backup's keys for invisible marks to the ledger.
    pub fn restore_mark_keys(&self, request: &MarkKeysRequest) -> Asked<AdminResponse> {
        self.admin(None, "/admin/mark-keys", json(request))
    }

    /// Sends an admin request to the relays and then to the other servers, until one is reachable
    /// and authorises it. Within both groups, `target` comes first, which saves the forwarding.
    fn admin<T: serde::de::DeserializeOwned>(
        &self,
        target: Option<(&NodeName, &Server)>,
        path: &str,
        body: Vec<u8>,
    ) -> Asked<T> {
        let (node, address) = target.unzip();
        let mut relays: Vec<&Relay> = self.servers.relays.iter().collect();
        relays.sort_by_key(|relay| Some(&relay.node) != node);
        let relays = relays.into_iter().map(|relay| (&relay.server, Some(&relay.token)));
        let others = self.servers.iter().filter(|server| Some(*server) != address);
        let direct = address.into_iter().chain(others).map(|server| (server, None));
        let mut errors = Vec::new();
        for (server, token) in relays.chain(direct) {
            let mut outgoing = Outgoing::post(path, "application/json", body.clone());
            outgoing.headers.extend(token.map(|token| ("authorization", token.bearer())));
            match self.ask(server, &outgoing, self.patience.attempt_max) {
                Err(
                    error @ (ClientError::NotSent { .. }
                    | ClientError::Refused { status: 401 | 403, .. }),
                ) => errors.push(error),
                response => return response,
            }
        }
        Err(errors
            .into_iter()
            .min_by_key(ClientError::is_unreachable)
            .unwrap_or(ClientError::Stopped))
    }
}
