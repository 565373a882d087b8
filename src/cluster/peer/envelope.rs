//! The envelope of every message between nodes: sender, cluster, wire format, checksum. Begin with
//! [`LocalPeer::write_envelope`] and [`LocalPeer::read_envelope`].
//!
//! Two headers give the oldest and the newest format that the sender speaks. This node speaks only
//! [`FORMAT`], and accepts a peer whose range includes it.
//!
//! Each message has a CRC-32 of its body, because TCP's checksum misses about one corrupt packet in
//! ten thousand, and does not cover corruption in memory.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use http::header::HeaderValue;
use stegcluster_api::ident::{ClusterUuid, FORMAT, NodeName, RaftId};
use stegcluster_platform::auth::KeyKind;

const FROM: &str = "x-stegcluster-from";
const CLUSTER: &str = "x-stegcluster-cluster";
const MEMBER: &str = "x-stegcluster-member";
const TO: &str = "x-stegcluster-to";
const WIRE: &str = "x-stegcluster-wire";
const WIRE_NEWEST: &str = "x-stegcluster-wire-newest";
const CRC: &str = "x-stegcluster-crc32";

/// This node's identity in the peer protocol: its name and its cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LocalPeer {
    name: NodeName,
    member: Arc<OnceLock<(ClusterUuid, RaftId)>>,
}

impl LocalPeer {
    /// Creates the identity of a node that has no cluster yet.
    pub fn new(name: NodeName) -> Self {
        Self { name, member: Arc::default() }
    }

    /// Returns this node's name.
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Sets the cluster and Raft id. Later calls are ignored: a node never changes its cluster.
    pub fn join(&self, cluster: ClusterUuid, me: RaftId) {
        let _ = self.member.set((cluster, me));
    }

    /// Returns this node's cluster, once it has joined one.
    pub fn cluster(&self) -> Option<ClusterUuid> {
        self.member.get().map(|(cluster, _)| *cluster)
    }

    /// Adds this node's newest wire format to the headers.
    pub fn announce(&self, headers: &mut HeaderMap) {
        headers.insert(WIRE_NEWEST, HeaderValue::from(FORMAT));
    }

    /// Writes the envelope of a message. If `to` is given, any other member rejects the message.
    pub fn write_envelope(&self, headers: &mut HeaderMap, to: Option<RaftId>) {
        headers.insert(WIRE, HeaderValue::from(FORMAT));
        self.announce(headers);
        if let Ok(name) = HeaderValue::from_str(self.name.as_str()) {
            headers.insert(FROM, name);
        }
        if let Some(to) = to {
            headers.insert(TO, HeaderValue::from(to.0));
        }
        if let Some((cluster, me)) = self.member.get() {
            headers.insert(MEMBER, HeaderValue::from(me.0));
            let value = HeaderValue::from_str(&cluster.to_string());
            headers.insert(CLUSTER, value.expect("a UUID is plain ASCII"));
        }
    }

    /// Parses and validates the envelope of an incoming message.
    pub fn read_envelope(&self, headers: &HeaderMap) -> Result<Envelope, EnvelopeError> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let wire = text(WIRE).and_then(|wire| wire.parse().ok());
        let (Some(wire), Some(from)) = (wire, text(FROM).and_then(|from| from.parse().ok())) else {
            return Err(EnvelopeError::NotAPeer);
        };
        let newest = text(WIRE_NEWEST).and_then(|newest| newest.parse().ok()).unwrap_or(wire);
        if !(wire..=newest).contains(&FORMAT) {
            return Err(EnvelopeError::WireFormat { from, theirs: wire });
        }
        let crc = get_checksum(headers);
        let theirs = match text(CLUSTER) {
            None => None,
            Some(uuid) => Some(ClusterUuid(uuid.parse().map_err(|_| EnvelopeError::NotAPeer)?)),
        };
        let raft_id = match text(MEMBER) {
            None => None,
            Some(id) => Some(RaftId(id.parse().map_err(|_| EnvelopeError::NotAPeer)?)),
        };
        // A node whose disk was wiped becomes a new member at the same address. It must reject
        // messages to the old member, because it has lost that member's votes and entries.
        if let Some(to) = text(TO) {
            let me = self.member.get().map(|(_, me)| *me);
            let to = to.parse().map(RaftId).map_err(|_| EnvelopeError::NotAPeer)?;
            if me.is_some_and(|me| me != to) {
                return Err(EnvelopeError::WrongMember { from, to });
            }
        }
        match (self.cluster(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                Err(EnvelopeError::WrongCluster { from, ours, theirs })
            }
            _ => Ok(Envelope {
                from,
                cluster: theirs,
                raft_id,
                key: KeyKind::Cluster,
                source: Ipv4Addr::UNSPECIFIED.into(),
                crc,
            }),
        }
    }
}

/// Sets the header with the body's CRC-32.
pub fn put_checksum(headers: &mut HeaderMap, crc: u32) {
    headers.insert(CRC, HeaderValue::from(crc));
}

/// Returns the body's CRC-32, or `None` if the header is missing or invalid.
pub fn get_checksum(headers: &HeaderMap) -> Option<u32> {
    headers.get(CRC).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok())
}

/// The validated metadata of an incoming message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The name that the sender claims.
    pub from: NodeName,
    /// `None` from a node that belongs to no cluster yet.
    pub cluster: Option<ClusterUuid>,
    /// `None` from a node that belongs to no cluster yet.
    pub raft_id: Option<RaftId>,
    /// The kind of key with which the sender has connected.
    pub key: KeyKind,
    /// The address from which the sender has connected.
    pub source: IpAddr,
    crc: Option<u32>,
}

impl Envelope {
    /// Returns true if the sender lacks the cluster secret.
    pub fn is_unauthenticated(&self) -> bool {
        self.key != KeyKind::Cluster
    }

    /// Returns true if `body` matches the sender's checksum.
    pub fn checksum_matches(&self, body: &[u8]) -> bool {
        self.crc == Some(crc32fast::hash(body))
    }
}

/// Why a message was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum EnvelopeError {
    #[error("this is a Raft port, for peers only; clients use the client port")]
    NotAPeer,
    #[error(
        "{from} writes wire format {theirs}, and this node, stegcluster {}, speaks only format \
         {FORMAT}; see \"Upgrade\" in operate.md",
        env!("CARGO_PKG_VERSION")
    )]
    WireFormat { from: NodeName, theirs: u32 },
    #[error(
        "{from} sent this to member {to}, but this node is another member: an address has \
         changed, or its disk was wiped"
    )]
    WrongMember { from: NodeName, to: RaftId },
    #[error(
        "{from} belongs to cluster {theirs}, this node to {ours}; correct the peer addresses, or \
         see \"A second ledger\" in repair.md"
    )]
    WrongCluster { from: NodeName, ours: ClusterUuid, theirs: ClusterUuid },
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn sender(name: &str, cluster: Option<u128>) -> LocalPeer {
        let sender = LocalPeer::new(name.parse().unwrap());
        if let Some(cluster) = cluster {
            sender.join(ClusterUuid(Uuid::from_u128(cluster)), RaftId(1));
        }
        sender
    }

    #[test]
    fn only_members_of_another_cluster_are_rejected() {
        let cases = [
            (None, None, true),
            (None, Some(1), true),
            (Some(1), None, true),
            (Some(1), Some(1), true),
            (Some(1), Some(2), false),
        ];
        for (theirs, ours, accepted) in cases {
            let mut headers = HeaderMap::new();
            sender("n2", theirs).write_envelope(&mut headers, None);
            let result = sender("n1", ours).read_envelope(&headers);
            assert_eq!(result.is_ok(), accepted, "{theirs:?} to {ours:?}: {result:?}");
        }
        assert_eq!(
            sender("n1", None).read_envelope(&HeaderMap::new()),
            Err(EnvelopeError::NotAPeer)
        );
    }

    #[test]
    fn only_a_peer_that_shares_a_format_is_accepted() {
        for (wire, newest, is_accepted) in [
            (3, None, false),
            (4, Some(4), false),
            (4, Some(FORMAT), true),
            (FORMAT, Some(FORMAT), true),
            (FORMAT, Some(FORMAT + 1), true),
            (FORMAT + 1, Some(FORMAT + 2), false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(FROM, HeaderValue::from_static("n2"));
            headers.insert(WIRE, HeaderValue::from(wire));
            if let Some(newest) = newest {
                headers.insert(WIRE_NEWEST, HeaderValue::from(newest));
            }
            let result = sender("n1", None).read_envelope(&headers);
            let rejection = EnvelopeError::WireFormat { from: "n2".parse().unwrap(), theirs: wire };
            assert_eq!(result.err(), if is_accepted { None } else { Some(rejection) });
        }
    }

    #[test]
    fn body_must_match_its_checksum() {
        for (crc, body, is_valid) in
            [(Some("a"), "a", true), (Some("b"), "a", false), (None, "a", false)]
        {
            let mut headers = HeaderMap::new();
            sender("n2", None).write_envelope(&mut headers, None);
            if let Some(text) = crc {
                put_checksum(&mut headers, crc32fast::hash(text.as_bytes()));
            }
            let envelope = sender("n1", None).read_envelope(&headers).unwrap();
            assert_eq!(envelope.checksum_matches(body.as_bytes()), is_valid, "{crc:?} {body}");
        }
    }

    #[test]
    fn message_for_another_raft_id_is_rejected() {
        for (to, accepted) in [(None, true), (Some(1), true), (Some(2), false)] {
            let mut headers = HeaderMap::new();
            sender("n2", Some(1)).write_envelope(&mut headers, to.map(RaftId));
            let result = sender("n1", Some(1)).read_envelope(&headers);
            assert_eq!(result.is_ok(), accepted, "{to:?}: {result:?}");
        }
    }
}
