//! The request and response of `POST /admin/forget`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ident::{NodeName, RecordId};
use crate::record::Recipient;

/// Asks the cluster to erase a name.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// The whole name. Case does not matter.
    #[serde(rename = "for")]
    pub recipient: Recipient,
}

/// What was erased, and where the name may remain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForgetResponse {
    /// True if `unconfirmed`, `ids_with_name` and `similar` are empty.
    pub complete: bool,
    /// The number of records that had this recipient.
    pub recipients: u64,
    /// The number of titles that contained the name.
    pub titles: u64,
    /// The members whose disks may still have the name, each with the reason. Repeat the request
    /// once that is fixed.
    #[schema(value_type = BTreeMap<String, String>)]
    pub unconfirmed: BTreeMap<NodeName, String>,
    /// Up to 10 erased records whose id, an idempotency key, contains the name. Ids cannot be
    /// erased.
    pub ids_with_name: Vec<RecordId>,
    /// Up to 10 records that keep a title or a recipient which may be another spelling of the name.
    pub similar: Vec<RecordId>,
}
