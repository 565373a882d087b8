//! The groups of flags in `serve --help`.

pub const CLUSTER: &str = "Cluster options";
pub const SECURITY: &str = "Security options";
pub const PROCESS: &str = "Process options";
