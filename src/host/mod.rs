//! Host resources: sockets (`net`), the database (`store`), the data directory (`datadir`), and
//! runtimes and threads (`rt`). This module is independent of Raft and images.

pub mod datadir;
pub mod net;
pub mod rt;
pub mod store;
