//! Runs a ledger through a random sequence of marks, solo mode, key rotations, erasures, backups
//! and total losses. After each restore, every copy from before the backup must trace correctly.
//!
//! `STEGCLUSTER_LIFE_SEED=N` repeats the sequence of a failed run.

use std::path::Path;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use stegcluster_api::trace::MatchKind;

use super::erasure::files_with;
use crate::support::steps::{crop, expect, mark, trace};
use crate::support::{Cluster, command};

const NAMES: [&str; 4] = ["Annabelle", "Bartholomew", "Clementine", "Dashiell"];
const TOTAL_LOSSES: usize = 3;

#[derive(Debug, Clone, Copy)]
enum Step {
    Mark,
    Solo,
    Rotate,
    Forget,
    Backup,
}

/// A cropped copy, and its recipient unless that was erased.
type Leak = (Vec<u8>, Option<&'static str>);

struct Scenario {
    rng: StdRng,
    leaks: Vec<Leak>,
    /// The value of `leaks` at the last backup.
    backed_up: Vec<Leak>,
    backup: String,
}

impl Scenario {
    fn mark(&mut self, cluster: &Cluster, node: usize) {
        let name = *NAMES.choose(&mut self.rng).unwrap();
        self.leaks.push((crop(&mark(&cluster.nodes[node].client, name)), Some(name)));
    }

    fn back_up(&mut self, cluster: &Cluster, options: &[&str]) {
        expect(
            cluster,
            0,
            &[&["backup", "create", "--force", "--out", &self.backup], options].concat(),
        );
        self.backed_up.clone_from(&self.leaks);
    }

    fn step(&mut self, cluster: &mut Cluster, step: Step) {
        let node = self.rng.random_range(0..3);
        match step {
            Step::Mark => self.mark(cluster, node),
            Step::Rotate => drop(expect(cluster, 0, &["keys", "rotate"])),
            Step::Backup => self.back_up(cluster, &[]),
            Step::Forget => {
                let Some(&(_, Some(name))) = self.leaks.choose(&mut self.rng) else { return };
                expect(cluster, 0, &["records", "forget", "--yes", "--for", name]);
                assert_eq!(files_with(cluster.dir(), name), [] as [&Path; 0]);
                for (_, recipient) in &mut self.leaks {
                    recipient.take_if(|recipient| *recipient == name);
                }
            }
            Step::Solo => {
                cluster.caught_up(node);
                let others = [(node + 1) % 3, (node + 2) % 3];
                others.into_iter().for_each(|other| cluster.kill(other));
                cluster.wait_solo(node);
                // Without a quorum, the backup of an empty ledger is refused.
                if node == 0 && !self.leaks.is_empty() {
                    self.back_up(cluster, &["--stale"]);
                }
                others.into_iter().for_each(|other| cluster.start(other));
                cluster.wait_healthy();
            }
        }
    }

    fn assert_traces(&self, cluster: &Cluster) {
        for ((leak, recipient), node) in self.leaks.iter().zip(cluster.nodes.iter().cycle()) {
            let response = trace(&node.client, leak, "");
            assert_eq!((response.matched, response.records.len()), (MatchKind::Mark, 1));
            let mark = response.records[0].record.mark.as_ref().unwrap();
            assert_eq!(mark.recipient.as_ref().map(|name| name.as_str()), *recipient);
        }
    }
}

#[test]
#[allow(clippy::print_stderr, reason = "shown by the test harness, for a failed test only")]
fn every_copy_from_before_a_backup_traces_after_a_total_loss() {
    let seed = std::env::var("STEGCLUSTER_LIFE_SEED");
    let seed = seed.map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (rng, backup, secret) = (StdRng::seed_from_u64(seed), path("backup"), path("secret"));
    let mut scenario = Scenario { rng, leaks: Vec::new(), backed_up: Vec::new(), backup };
    let new_cluster = || Cluster::formed(3, &["solo_after=2100ms"]);
    let mut cluster = new_cluster();
    for _ in 0..TOTAL_LOSSES {
        use Step::{Backup, Forget, Mark, Rotate, Solo};
        let mut steps = vec![Mark, Mark, Mark, Mark, Solo, Rotate, Forget];
        steps.shuffle(&mut scenario.rng);
        // Back up late, so that most steps count.
        steps.insert(scenario.rng.random_range(steps.len() - 2..=steps.len()), Backup);
        eprintln!("seed {seed}: {steps:?}");
        steps.into_iter().for_each(|step| scenario.step(&mut cluster, step));

        std::fs::copy(cluster.nodes[0].data_dir.join("cluster.secret"), &secret).unwrap();
        drop(cluster);
        let verified =
            command(&["backup".into(), "verify".into(), scenario.backup.clone()]).output().unwrap();
        assert!(verified.status.success(), "{verified:?}");
        cluster = new_cluster();
        expect(
            &cluster,
            0,
            &["backup", "restore", &scenario.backup, "--cluster-secret-file", &secret],
        );
        scenario.leaks.clone_from(&scenario.backed_up);
        scenario.assert_traces(&cluster);
        eprintln!("{} copies traced after the restore", scenario.leaks.len());
    }
}
