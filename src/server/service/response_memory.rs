//! The memory that a job keeps for its response, after its codec has freed its buffers.

use stegcluster_imaging::cost::JobCost;
use stegcluster_imaging::decode::ImageInfo;

/// Returns the memory for a response with a file of `file_bytes`. A JSON response also holds the
/// file as base64 while it is written.
pub(super) fn response_bytes(file_bytes: u64, as_json: bool) -> u64 {
    if as_json { file_bytes + file_bytes / 3 * 4 + 4096 } else { file_bytes }
}

/// Raises `cost.bytes` to at least the memory that the response needs. Assumes an output file as
/// large as the raster.
pub(super) fn with_response(cost: JobCost, cover: &ImageInfo, as_json: bool) -> JobCost {
    JobCost { bytes: cost.bytes.max(response_bytes(cover.raster_bytes, as_json)), ..cost }
}
