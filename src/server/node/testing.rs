//! Fixtures for the tests of a node.

use std::path::Path;
use std::sync::Arc;

use stegcluster_cluster::replica::{NodeContext, Replica};
use stegcluster_cluster::store::MemoryStore;
use stegcluster_config::PeerConfig;
use stegcluster_config::datadir::DataDir;
use stegcluster_config::resolve::{Layers, resolve};
use stegcluster_platform::rt::{ClientRt, RaftRt};

use crate::references::{ReferenceStore, References};

/// Opens the replica of node n1, which belongs to no cluster yet. Its peer n2 has the address
/// `raft_addr`.
pub fn unjoined_replica(dir: &Path, raft_addr: String) -> Replica {
    let mut config = resolve(&Layers::default()).unwrap().config;
    let http_addr = "127.0.0.1:1".to_owned();
    config.start = stegcluster_config::Start::Form;
    config.peers = vec![PeerConfig { name: "n2".parse().unwrap(), http_addr, raft_addr }];
    let datadir = Arc::new(DataDir::open(dir, &config.id).unwrap());
    let rt = RaftRt::new(tokio::runtime::Handle::current());
    Replica::open(&config, rt, Arc::new(MemoryStore::default()), datadir, NodeContext::default())
        .unwrap()
}

/// Returns the references of `replica`, which work on the current runtime.
pub fn references_of(replica: &Replica) -> References {
    let store = ReferenceStore::new(&replica.config.data_dir, 0);
    let rt = ClientRt::new(tokio::runtime::Handle::current());
    References::of(replica, store, Default::default(), rt)
}
