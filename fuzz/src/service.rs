//! The part of the service that reserves memory for a form.

#[path = "../../src/service/admission.rs"]
pub mod admission;

pub use admission::Permit;

/// The reasons to reject a request, as in the product's error type.
#[derive(Debug)]
pub enum ServiceError {
    QueueTimeout { timeout: std::time::Duration },
    MemoryLimit { bytes: u64, max_bytes: u64 },
}

pub type Result<T, E = ServiceError> = std::result::Result<T, E>;
