//! Invitations, with which a new node joins a cluster whose secret it does not know.
//!
//! An invitation has a public id and a key of 128 bits, which members derive from that id and the
//! cluster's secret. The key replaces the secret in one Noise handshake, so both sides prove that
//! they know it, and neither sends it. The membership table stores only the id and the expiry. A
//! new cluster secret therefore ends all invitations.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::ClusterUuid;

use super::secret::ClusterSecret;
use crate::clock;

/// The lengths of the three parts of an invitation's text, in hex digits.
const CLUSTER_DIGITS: usize = 8;
const ID_DIGITS: usize = 8;
const KEY_DIGITS: usize = 32;

/// The random, public id of an invitation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationId(pub u32);

impl InvitationId {
    fn key(self, secret: &ClusterSecret) -> u128 {
        let key = secret.derive(format!("stegcluster invitation {}", self.0).as_bytes());
        u128::from_be_bytes(*key.first_chunk().expect("a derived key has 32 bytes"))
    }

    /// Returns the secret that a member uses in the handshake with the holder of this invitation.
    pub(super) fn handshake_secret(self, secret: &ClusterSecret) -> ClusterSecret {
        to_secret(self.key(secret))
    }
}

fn to_secret(key: u128) -> ClusterSecret {
    ClusterSecret::from_bytes(&key.to_be_bytes()).expect("128 bits are enough")
}

/// What the membership table knows about an invitation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationTerms {
    /// With the cluster secret, this gives the invitation's key.
    pub id: InvitationId,
    /// In milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}

impl InvitationTerms {
    /// Returns the terms of a new invitation that is valid for `validity`.
    pub fn generate(validity: Duration) -> Self {
        let validity_ms = u64::try_from(validity.as_millis()).unwrap_or(u64::MAX);
        Self {
            id: InvitationId(clock::uuid_v4().as_fields().0),
            expires_at_ms: clock::unix_ms().saturating_add(validity_ms),
        }
    }

    /// Returns true if the invitation has expired by this machine's clock.
    pub fn is_expired(&self) -> bool {
        clock::unix_ms() >= self.expires_at_ms
    }
}

/// An invitation as the new node has it. `Display` writes all of it, and `Debug` only the id.
#[derive(Clone, PartialEq, Eq)]
pub struct Invitation {
    /// The first bits of the cluster's id, by which a node recognises its own data directory.
    cluster_prefix: u32,
    id: InvitationId,
    key: u128,
}

impl Invitation {
    /// Returns the invitation `id` of the cluster that has `secret`.
    pub fn new(cluster: ClusterUuid, secret: &ClusterSecret, id: InvitationId) -> Self {
        Self { cluster_prefix: cluster.0.as_fields().0, id, key: id.key(secret) }
    }

    /// Returns the public id.
    pub fn id(&self) -> InvitationId {
        self.id
    }

    /// Returns true if this is an invitation to `cluster`.
    pub fn is_for(&self, cluster: ClusterUuid) -> bool {
        self.cluster_prefix == cluster.0.as_fields().0
    }

    pub(super) fn handshake_secret(&self) -> ClusterSecret {
        to_secret(self.key)
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invitation").field("id", &self.id).finish_non_exhaustive()
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster_prefix, id: InvitationId(id), key } = self;
        write!(f, "{cluster_prefix:0CLUSTER_DIGITS$x}{id:0ID_DIGITS$x}{key:0KEY_DIGITS$x}")
    }
}

impl FromStr for Invitation {
    type Err = String;

    /// Parses the text that `Display` writes. The error never has a part of `text`.
    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (cluster_prefix, rest) = text.split_at_checked(CLUSTER_DIGITS)?;
            let (id, key) = rest.split_at_checked(ID_DIGITS)?;
            if key.len() != KEY_DIGITS || !text.chars().all(|c| c.is_ascii_hexdigit()) {
                return None;
            }
            Some(Self {
                cluster_prefix: u32::from_str_radix(cluster_prefix, 16).ok()?,
                id: InvitationId(u32::from_str_radix(id, 16).ok()?),
                key: u128::from_str_radix(key, 16).ok()?,
            })
        };
        parse().ok_or_else(|| {
            format!(
                "an invitation has {} hex digits; paste the whole line that `members invite` printed",
                CLUSTER_DIGITS + ID_DIGITS + KEY_DIGITS
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn secret(text: &str) -> ClusterSecret {
        ClusterSecret::from_bytes(text.repeat(16).as_bytes()).unwrap()
    }

    #[test]
    fn text_round_trips_and_only_its_own_id_and_secret_give_its_key() {
        let cluster = ClusterUuid(Uuid::from_u128(7 << 100));
        let id = InvitationId(1);
        let text = Invitation::new(cluster, &secret("a"), id).to_string();
        let parsed: Invitation = text.parse().unwrap();
        assert!(parsed.is_for(cluster) && !parsed.is_for(ClusterUuid(Uuid::nil())));
        assert_eq!(parsed.handshake_secret(), id.handshake_secret(&secret("a")));
        assert_ne!(parsed.handshake_secret(), id.handshake_secret(&secret("b")));
        assert_ne!(parsed.handshake_secret(), InvitationId(2).handshake_secret(&secret("a")));
        assert_eq!(format!("{parsed:?}"), "Invitation { id: InvitationId(1), .. }");
        for wrong in [&text[1..], &format!("{text}0"), &"é".repeat(24), &"x".repeat(48), ""] {
            assert!(wrong.parse::<Invitation>().is_err(), "{wrong}");
        }
    }
}
