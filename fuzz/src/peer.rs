//! Fuzzes peer messages, including unauthenticated ones.

use http::header::{HeaderMap, HeaderName, HeaderValue};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::admin::{MembersRequest, TransferRequest};
use stegcluster_api::ident::{ClusterUuid, RaftId};
use stegcluster_api::record::Record;
use stegcluster_cluster::bootstrap::message::{
    BootstrapConfig, HelloResponse, JoinRequest, JoinResponse,
};
use stegcluster_cluster::ledger::{Command, Outcome};
use stegcluster_cluster::peer::envelope::LocalPeer;
use stegcluster_cluster::raft::types::{SnapshotHeader, TypeConfig, VoteRequest};

/// Reads a message. The first line contains the headers as `name:value`, separated by tabs, and the
/// rest is the body. The body is read as every type of message.
#[inline]
pub fn message(input: &[u8]) {
    let end = input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len());
    let head = &input[..end];
    let body = input.get(end + 1..).unwrap_or_default();
    let mut headers = HeaderMap::new();
    for pair in head.split(|byte| *byte == b'\t') {
        let at = pair.iter().position(|byte| *byte == b':').unwrap_or(pair.len());
        let value = HeaderValue::from_bytes(pair.get(at + 1..).unwrap_or_default());
        let (Ok(name), Ok(value)) = (HeaderName::from_bytes(&pair[..at]), value) else { continue };
        headers.append(name, value);
    }
    let member = LocalPeer::new("n1".parse().expect("a valid name"));
    member.join(ClusterUuid(uuid::Uuid::from_u128(7)), RaftId(1));
    let fresh = LocalPeer::new("n1".parse().expect("a valid name"));
    for sender in [&fresh, &member] {
        match sender.read_envelope(&headers) {
            // A message must not be accepted from another cluster.
            Ok(envelope) => {
                let both = envelope.cluster.zip(sender.cluster());
                assert!(both.is_none_or(|(theirs, ours)| theirs == ours));
            }
            Err(error) => assert!(!error.to_string().contains(char::is_control)),
        }
    }
    round_trip::<AppendEntriesRequest<TypeConfig>>(body);
    round_trip::<VoteRequest>(body);
    round_trip::<TransferLeaderRequest<TypeConfig>>(body);
    round_trip::<SnapshotHeader>(body);
    round_trip::<Record>(body);
    round_trip::<Command>(body);
    round_trip::<Outcome>(body);
    round_trip::<HelloResponse>(body);
    round_trip::<BootstrapConfig>(body);
    round_trip::<JoinRequest>(body);
    round_trip::<JoinResponse>(body);
    round_trip::<MembersRequest>(body);
    round_trip::<TransferRequest>(body);
    round_trip::<()>(body);
}

/// Checks that a decodable message survives a JSON round trip.
fn round_trip<T: DeserializeOwned + Serialize>(body: &[u8]) {
    let Ok(message) = serde_json::from_slice::<T>(body) else { return };
    let json = serde_json::to_vec(&message).expect("it came as JSON");
    let again: T = serde_json::from_slice(&json).expect("we wrote it");
    assert_eq!(serde_json::to_vec(&again).expect("it came as JSON"), json);
}
