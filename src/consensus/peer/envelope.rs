//! The envelope of every message between nodes: sender, cluster, wire format, checksum. Begin with
//! [`Sender::seal`] and [`Sender::open`].
//!
//! A node reads a range of wire formats, and announces the newest of them in every message and
//! answer. A node that announces nothing reads only the oldest format. Each node writes the newest
//! format that both nodes can read, or its oldest one until it knows the peer's range. So nodes of
//! two neighbouring versions can work together during an upgrade.
//!
//! Each message has a CRC-32 of its body, because TCP's checksum misses about one damaged packet in
//! ten thousand, and does not cover damage in memory.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use http::header::HeaderValue;

use crate::auth::Proven;
use crate::ident::{ClusterUuid, FORMAT, FORMAT_OLDEST, NodeName, RaftId};

const FROM: &str = "x-stegcluster-from";
const CLUSTER: &str = "x-stegcluster-cluster";
const TO: &str = "x-stegcluster-to";
const WIRE: &str = "x-stegcluster-wire";

const WIRE_NEWEST: &str = "x-stegcluster-wire-newest";
const CRC: &str = "x-stegcluster-crc32";

/// This node's name and, once it has one, its cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Sender {
    name: NodeName,
    member: Arc<OnceLock<(ClusterUuid, RaftId)>>,
    newest: u32,
    /// The oldest format in use. It rises when the whole cluster can read a newer one.
    oldest: Arc<AtomicU32>,
}

impl Sender {
    pub fn new(name: NodeName) -> Self {
        Self::speaking(name, FORMAT)
    }

    /// Creates a sender whose newest wire format is `newest`. Tests use it to act as another
    /// version.
    pub fn speaking(name: NodeName, newest: u32) -> Self {
        let oldest = Arc::new(AtomicU32::new(FORMAT_OLDEST));
        Self { name, member: Arc::default(), newest, oldest }
    }

    /// Refuses formats older than `oldest` from now on.
    pub fn require(&self, oldest: u32) {
        self.oldest.fetch_max(oldest.min(self.newest), Ordering::AcqRel);
    }

    fn oldest(&self) -> u32 {
        self.oldest.load(Ordering::Acquire)
    }

    /// Returns the wire format to write to a peer. `theirs` is the newest format that the peer
    /// reads, or `None` if unknown.
    pub fn format_for(&self, theirs: Option<u32>) -> u32 {
        theirs.unwrap_or(FORMAT_OLDEST).clamp(self.oldest(), self.newest)
    }

    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Notes which cluster the node has joined. Later calls are ignored, because a node never
    /// changes its cluster.
    pub fn join(&self, cluster: ClusterUuid, me: RaftId) {
        let _ = self.member.set((cluster, me));
    }

    pub fn cluster(&self) -> Option<ClusterUuid> {
        self.member.get().map(|(cluster, _)| *cluster)
    }

    /// Adds this node's newest wire format to the headers.
    pub fn announce(&self, headers: &mut HeaderMap) {
        if self.newest > FORMAT_OLDEST {
            headers.insert(WIRE_NEWEST, HeaderValue::from(self.newest));
        }
    }

    /// Writes the envelope for a message in wire format `wire`. If `to` is given, any other member
    /// refuses the message.
    pub fn seal(&self, headers: &mut HeaderMap, to: Option<RaftId>, wire: u32) {
        headers.insert(WIRE, HeaderValue::from(wire));
        self.announce(headers);
        if let Ok(name) = HeaderValue::from_str(self.name.as_str()) {
            headers.insert(FROM, name);
        }
        if let Some(to) = to {
            headers.insert(TO, HeaderValue::from(to.0));
        }
        if let Some(cluster) = self.cluster() {
            let value = HeaderValue::from_str(&cluster.to_string());
            headers.insert(CLUSTER, value.expect("a UUID is plain ASCII"));
        }
    }

    /// Reads and checks the envelope of an incoming message. `proven` has the node names that the
    /// peer's certificate proved, if it has one.
    ///
    /// # Errors
    /// See [`EnvelopeError`].
    pub fn open(&self, headers: &HeaderMap, proven: &Proven) -> Result<Envelope, EnvelopeError> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let wire = text(WIRE).and_then(|wire| wire.parse().ok());
        let (Some(wire), Some(from)) = (wire, text(FROM).and_then(|from| from.parse().ok())) else {
            return Err(EnvelopeError::NotAPeer);
        };
        if let Some(names) = proven
            && !names.contains(&from)
        {
            let names = names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
            return Err(EnvelopeError::AnotherName { from, names });
        }
        let (oldest, newest) = (self.oldest(), self.newest);
        if !(oldest..=newest).contains(&wire) {
            return Err(EnvelopeError::WireFormat { from, theirs: wire, oldest, newest });
        }
        let crc = checksum_of(headers);
        let theirs = match text(CLUSTER) {
            None => None,
            Some(uuid) => Some(ClusterUuid(uuid.parse().map_err(|_| EnvelopeError::NotAPeer)?)),
        };
        // A node whose disk was wiped becomes a new member at the same address. It must refuse
        // messages to the old member, because it has lost that member's votes and entries.
        if let Some(to) = text(TO) {
            let me = self.member.get().map(|(_, me)| *me);
            let to = to.parse().map(RaftId).map_err(|_| EnvelopeError::NotAPeer)?;
            if me.is_some_and(|me| me != to) {
                return Err(EnvelopeError::AnotherMember { from, to });
            }
        }
        match (self.cluster(), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                Err(EnvelopeError::AnotherCluster { from, ours, theirs })
            }
            _ => Ok(Envelope { from, cluster: theirs, stranger: None, crc }),
        }
    }
}

/// Returns the newest format that the sender of these headers reads.
pub fn newest_of(headers: &HeaderMap) -> u32 {
    let text = headers.get(WIRE_NEWEST).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(FORMAT_OLDEST)
}

pub fn put_checksum(headers: &mut HeaderMap, crc: u32) {
    headers.insert(CRC, HeaderValue::from(crc));
}

pub fn checksum_of(headers: &HeaderMap) -> Option<u32> {
    headers.get(CRC).and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok())
}

/// Who sent a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    pub from: NodeName,
    /// `None` from a node that belongs to no cluster yet.
    pub cluster: Option<ClusterUuid>,
    /// The address of a sender that does not know the cluster's secret.
    pub stranger: Option<IpAddr>,
    crc: Option<u32>,
}

impl Envelope {
    /// Returns true if `body` matches the sender's checksum.
    pub fn fits(&self, body: &[u8]) -> bool {
        self.crc == Some(crc32fast::hash(body))
    }
}

/// Why a message was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    #[error("this is a Raft port, for peers only; clients use the client port")]
    NotAPeer,
    #[error("the sender calls itself {from}, and its certificate is for {names}")]
    AnotherName { from: NodeName, names: String },
    #[error(
        "{from} writes wire format {theirs}, and this node, stegcluster {}, reads {oldest} to \
         {newest}; run a version on {from} that knows one of them",
        env!("CARGO_PKG_VERSION")
    )]
    WireFormat { from: NodeName, theirs: u32, oldest: u32, newest: u32 },
    #[error(
        "{from} sent this to member {to}, but this node is another member: its disk was probably \
         wiped"
    )]
    AnotherMember { from: NodeName, to: RaftId },
    #[error(
        "{from} belongs to cluster {theirs}, this node to {ours}; correct the peer addresses or wipe the data folder of the node that should change"
    )]
    AnotherCluster { from: NodeName, ours: ClusterUuid, theirs: ClusterUuid },
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn sender(name: &str, cluster: Option<u128>) -> Sender {
        let sender = Sender::new(name.parse().unwrap());
        if let Some(cluster) = cluster {
            sender.join(ClusterUuid(Uuid::from_u128(cluster)), RaftId(1));
        }
        sender
    }

    #[test]
    fn only_members_of_another_cluster_are_refused() {
        let cases = [
            (None, None, true),
            (None, Some(1), true),
            (Some(1), None, true),
            (Some(1), Some(1), true),
            (Some(1), Some(2), false),
        ];
        for (theirs, ours, accepted) in cases {
            let mut headers = HeaderMap::new();
            sender("n2", theirs).seal(&mut headers, None, FORMAT_OLDEST);
            let opened = sender("n1", ours).open(&headers, &None);
            assert_eq!(opened.is_ok(), accepted, "{theirs:?} to {ours:?}: {opened:?}");
        }
        assert_eq!(sender("n1", None).open(&HeaderMap::new(), &None), Err(EnvelopeError::NotAPeer));
    }

    #[test]
    fn who_has_proven_another_name_is_refused() {
        let mut headers = HeaderMap::new();
        sender("n2", None).seal(&mut headers, None, FORMAT);
        for (names, accepted) in
            [(vec!["n2"], true), (vec!["n3", "n2"], true), (vec!["n3"], false), (vec![], false)]
        {
            let proven: Proven = Some(names.iter().map(|name| name.parse().unwrap()).collect());
            let opened = sender("n1", None).open(&headers, &proven);
            assert_eq!(opened.is_ok(), accepted, "{names:?}: {opened:?}");
        }
    }

    /// The format of the next version.
    const NEXT: u32 = FORMAT + 1;

    #[test]
    fn a_format_out_of_range_is_refused_and_names_both() {
        let open = |node: &Sender, wire| {
            let mut headers = HeaderMap::new();
            sender("n2", None).seal(&mut headers, None, wire);
            node.open(&headers, &None)
        };
        let next = Sender::speaking("n1".parse().unwrap(), NEXT);
        assert!((FORMAT_OLDEST..=NEXT).all(|wire| open(&next, wire).is_ok()));
        let text = open(&next, NEXT + 1).unwrap_err().to_string();
        assert!(text.contains(&format!("writes wire format {}", NEXT + 1)), "{text}");
        assert!(text.contains(&format!("reads {FORMAT_OLDEST} to {NEXT}")), "{text}");
        next.require(NEXT);
        assert!(open(&next, FORMAT_OLDEST).is_err() && open(&next, NEXT).is_ok());
    }

    #[test]
    fn each_peer_is_written_to_as_it_can_read() {
        let n1 = Sender::speaking("n1".parse().unwrap(), 2);
        assert_eq!([None, Some(1), Some(2), Some(9)].map(|t| n1.format_for(t)), [1, 1, 2, 2]);
        n1.require(2);
        assert_eq!([None, Some(1), Some(2)].map(|theirs| n1.format_for(theirs)), [2, 2, 2]);
        let old = Sender::speaking("n1".parse().unwrap(), 1);
        assert_eq!(old.format_for(Some(2)), 1);
        let mut headers = HeaderMap::new();
        old.announce(&mut headers);
        assert_eq!(newest_of(&headers), 1);
        n1.announce(&mut headers);
        assert_eq!(newest_of(&headers), 2);
    }

    #[test]
    fn a_body_must_have_its_checksum() {
        for (crc, body, fits) in
            [(Some("a"), "a", true), (Some("b"), "a", false), (None, "a", false)]
        {
            let mut headers = HeaderMap::new();
            sender("n2", None).seal(&mut headers, None, FORMAT);
            if let Some(of) = crc {
                put_checksum(&mut headers, crc32fast::hash(of.as_bytes()));
            }
            let envelope = sender("n1", None).open(&headers, &None).unwrap();
            assert_eq!(envelope.fits(body.as_bytes()), fits, "{crc:?} {body}");
        }
    }

    #[test]
    fn a_member_does_not_answer_for_its_former_self() {
        for (to, accepted) in [(None, true), (Some(1), true), (Some(2), false)] {
            let mut headers = HeaderMap::new();
            sender("n2", Some(1)).seal(&mut headers, to.map(RaftId), FORMAT);
            let opened = sender("n1", Some(1)).open(&headers, &None);
            assert_eq!(opened.is_ok(), accepted, "{to:?}: {opened:?}");
        }
    }
}
