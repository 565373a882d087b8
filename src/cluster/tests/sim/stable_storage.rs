//! Tests that a record is acknowledged only after a majority has it on stable storage.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_platform::clock;
use stegcluster_platform::sim::{self, disk, process};

use crate::clients;
use crate::faults::Fault;
use crate::scenarios::{ensure, with_cluster};
use crate::tasks::spawn;

const FSYNC_MS: u64 = 400;

#[test]
fn campaigning_follower_acknowledges_no_unsynced_entry() {
    // A 300 ms freeze triggers an election; a 100 ms freeze does not.
    for frozen_ms in [100, 300] {
        with_cluster(3, move |cluster, leader| async move {
            let slow = (leader + 1) % 3;
            let other = (leader + 2) % 3;
            // From now on, the leader needs the slow follower for a majority.
            Fault::BlockBoth(leader, other).begin(&cluster).await;
            sim::advance(Duration::from_millis(600)).await;
            disk::slow_down(cluster.hosts[slow].ip, FSYNC_MS, FSYNC_MS);
            let started = clock::now();
            let putting = {
                let cluster = Arc::clone(&cluster);
                let host = Arc::clone(&cluster.hosts[leader]);
                spawn(async move { clients::put_new(&cluster, &host).await })
            };
            // Freeze the leader after the slow follower has received the entry.
            sim::advance(Duration::from_millis(8)).await;
            process::freeze(cluster.hosts[leader].ip);
            sim::advance(Duration::from_millis(frozen_ms)).await;
            process::thaw(cluster.hosts[leader].ip);
            let acknowledged = putting.await.unwrap();
            let ms = started.elapsed().as_millis();
            ensure(&cluster, !acknowledged || ms >= u128::from(FSYNC_MS), || {
                format!("acknowledged after {ms} ms, when only the leader had the record on disk")
            });
        });
    }
}
