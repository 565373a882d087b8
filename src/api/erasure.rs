//! The request and response of `POST /admin/forget`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ident::{NodeName, RecordId};
use crate::record::{Recipient, serialize_shown};

/// Asks the cluster to erase a name.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// The whole name. Case does not matter. `Name <address>` chooses one of several people, and
    /// `Name <>` the one without a mail address.
    #[serde(rename = "for")]
    pub recipient: Recipient,
    /// True if `for` is the text of a record. A name without a mail address then means `Name <>`,
    /// and never a namesake.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact: bool,
    /// True to erase nothing. The response then says what the same request would erase, and its
    /// `complete` is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preview: bool,
}

/// What was erased, and where the name may remain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForgetResponse {
    /// True if `namesakes`, `unconfirmed`, `ids_with_name` and `similar` are empty.
    pub complete: bool,
    /// The recipient that was erased, with the mail address that the records had. Absent if no
    /// record had this recipient.
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "serialize_shown")]
    pub erased: Option<Recipient>,
    /// If the name fits several people, nothing is erased, and this lists up to 100 of them. Repeat
    /// the request with one of these texts.
    pub namesakes: Vec<String>,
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
    /// Each spelling has one record, and recipients come first.
    pub similar: Vec<RecordId>,
    /// Those of `similar` whose recipient is the similar part. The others have a similar title.
    #[serde(default)]
    pub similar_recipients: Vec<RecordId>,
    /// True if there are more spellings than `similar` lists.
    pub more_similar: bool,
}
