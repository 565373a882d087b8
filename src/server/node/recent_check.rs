//! Spares an on-demand node the check of its whole store if that has passed recently. Such a node
//! starts for each command, and the check takes longer as the ledger grows.
//!
//! RocksDB still verifies each block that it reads, as it does for a node that runs for months.

use std::fs;
use std::path::Path;
use std::time::Duration;

use stegcluster_config::Lifetime;
use stegcluster_platform::clock;

/// In the data directory, this has the Unix time of the last check that passed, in milliseconds.
const CHECKED_FILE: &str = "store.checked";
const CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// Calls `check`, unless an on-demand node in `dir` need not. Blocks on the disk.
pub(super) fn run_if_due<E>(
    lifetime: Lifetime,
    dir: &Path,
    check: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    let file = dir.join(CHECKED_FILE);
    let now_ms = clock::unix_ms();
    let checked_ms = fs::read_to_string(&file).ok().and_then(|text| text.parse().ok());
    let age = checked_ms.and_then(|ms| now_ms.checked_sub(ms)).map(Duration::from_millis);
    let is_on_demand = lifetime == Lifetime::OnDemand;
    if is_on_demand && age.is_some_and(|age| age < CHECK_INTERVAL) {
        return Ok(());
    }
    // Ignore errors: without the file, the next start checks again.
    let _ = fs::remove_file(&file);
    check()?;
    if is_on_demand {
        let _ = fs::write(&file, now_ms.to_string());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_on_demand_node_relies_on_a_recent_check_that_passed() {
        let dir = tempfile::tempdir().unwrap();
        let pass = || run_if_due(Lifetime::OnDemand, dir.path(), || Ok::<_, ()>(())).unwrap();
        let checks = |lifetime| run_if_due(lifetime, dir.path(), || Err(())).is_err();
        assert!(checks(Lifetime::OnDemand) && checks(Lifetime::OnDemand));
        pass();
        assert!(!checks(Lifetime::OnDemand));
        assert!(checks(Lifetime::Lasting) && checks(Lifetime::OnDemand));
        for ms in [0, u64::MAX] {
            fs::write(dir.path().join(CHECKED_FILE), ms.to_string()).unwrap();
            assert!(checks(Lifetime::OnDemand), "{ms}");
        }
    }
}
