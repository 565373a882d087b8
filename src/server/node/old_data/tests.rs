use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_api::record::{Durability, Record};
use stegcluster_cluster::bootstrap::stored_secret;
use stegcluster_cluster::ledger::backup::{BackupError, read};
use stegcluster_cluster::ledger::membership::Membership;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::raft::recover::inspect;
use stegcluster_cluster::store::{Batch, Column};
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_fixtures::records::{mark_record, record};
use tempfile::TempDir;

use super::*;

fn n1() -> NodeName {
    "n1".parse().unwrap()
}

fn open_store(dir: &Path) -> WatchedStore<RocksStore> {
    WatchedStore::new(RocksStore::open(&dir.join(STORE_DIR)).unwrap(), Disk::default())
}

/// Returns a data directory of `format`, whose store has these `commands` in its log, and the
/// `others`.
fn directory(format: u32, commands: &[Value], others: &[(Column, &str, Value)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let datadir = DataDir::open(dir.path(), &n1()).unwrap();
    datadir.save_identity(&Identity { format, ..datadir.identity() }).unwrap();
    let mut batch = Batch::default();
    for (index, command) in (0_u64..).zip(commands) {
        let entry =
            json!({"log_id": {"leader_id": 1, "index": index}, "payload": {"Normal": command}});
        batch.put_json(Column::Log, index.to_be_bytes(), "", &entry).unwrap();
    }
    for (column, key, value) in others {
        batch.put_json(*column, *key, "", value).unwrap();
    }
    open_store(dir.path()).write(batch, WriteDurability::Synced).unwrap();
    dir
}

fn put(id: &str) -> Value {
    json!({"op": "put", "record": record(id, id)})
}

/// Returns a directory of 0.5.0 that needs every action.
fn directory_with_every_old_form() -> TempDir {
    let leaving = json!({"state": "leaving", "raft_id": 3});
    let table = json!({"names": {"n3": leaving}, "next_raft_id": 4});
    let log = [
        json!({"op": "assign", "name": "n4", "min_id": 4}),
        json!({"op": "retire", "raft_id": 3}),
        json!({"op": "raise_format", "version": 4, "members": table}),
        json!({"op": "change_membership", "name": "n3", "expected": leaving, "change": {"change": "leave"}}),
        put("leaving"),
    ];
    let mut state = json!(LedgerState::default());
    state["members"] = table;
    let dir = directory(4, &log, &[(Column::Meta, "ledger/state", state)]);
    fs::write(dir.path().join(STORE_DIR).join(CHECKED_FILE), "").unwrap();
    let chosen = json!({"cluster": "00000000-0000-0000-0000-000000000001", "founders": [], "secret": "a".repeat(64)});
    save_json(dir.path(), BOOTSTRAP_FILE, &json!({"chosen": chosen})).unwrap();
    let restrictions = json!({"protections": ["certificates"], "settings": {}});
    save_json(dir.path(), SETTINGS_FILE, &json!({"restrictions": restrictions})).unwrap();
    dir
}

#[test]
fn upgrade_that_stops_after_any_action_finishes_at_the_next_start() {
    use Action::{EraseUnusedSecret, KeepCopy, RaiseFormat, RewriteEntries};
    let actions = [KeepCopy, EraseUnusedSecret, RewriteEntries, RaiseFormat];
    for done in 0..=actions.len() {
        let temp = directory_with_every_old_form();
        let dir = temp.path();
        assert_eq!(plan(dir).unwrap(), Plan::InPlace(actions.to_vec()));
        assert!(require_current(dir).is_err() && stored_secret(dir).is_some());
        actions[..done].iter().for_each(|action| action.run(dir).unwrap());

        upgrade(dir).unwrap();
        assert_eq!(plan(dir).unwrap(), Plan::InPlace(Vec::new()));
        assert_eq!(DataDir::peek(dir).unwrap().unwrap().format, FORMAT);
        assert_eq!(stored_secret(dir), None);
        let store = open_store(dir);
        assert_eq!(inspect(&store).unwrap().unapplied, 5);
        let commands = entries::unapplied_commands(&store).unwrap();
        assert_eq!(json!(commands), json!([put("leaving")]));
        let table = LedgerState::load(&store).unwrap().table(&[]);
        assert_eq!(table.get(&"n3".parse().unwrap()), Some(Membership::Removed));
        assert!(table.status(&"n3".parse().unwrap(), RaftId(3)).is_dismissed());
        // The copy still has the directory as it was.
        assert_eq!(plan(&dir.join(KEPT_COPY)).unwrap(), Plan::InPlace(actions.to_vec()));
    }
}

#[test]
fn secret_that_the_cluster_has_used_stays() {
    let changes: [fn(&Path); 3] = [
        |dir| fs::remove_file(dir.join(SETTINGS_FILE)).unwrap(),
        |dir| fs::write(dir.join(SECRET_FILE), "corrupt").unwrap(),
        |dir| {
            let chosen = read_json(dir, BOOTSTRAP_FILE).unwrap()["chosen"].take();
            save_json(dir, BOOTSTRAP_FILE, &json!({"chosen": chosen, "uses_secret": true}))
                .unwrap();
        },
    ];
    for change in changes {
        let dir = directory_with_every_old_form();
        change(dir.path());
        upgrade(dir.path()).unwrap();
        assert!(stored_secret(dir.path()).is_some());
    }
}

#[test]
fn current_directory_is_read_once_and_not_copied() {
    let dir = directory(FORMAT, &[put("a")], &[]);
    assert_eq!(plan(dir.path()).unwrap(), Plan::InPlace(vec![Action::MarkCurrent]));
    let lock = datadir::lock(dir.path()).unwrap();
    assert!(matches!(
        upgrade(dir.path()),
        Err(OldDataError::Node(NodeError::DataDir(DataDirError::Locked { .. })))
    ));
    drop(lock);
    upgrade(dir.path()).unwrap();
    assert!(!has_unread_store(dir.path()) && !dir.path().join(KEPT_COPY).exists());
}

#[test]
fn corrupt_store_is_left_to_the_node_and_not_marked() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(DataDir::open(dir.path(), &n1()).unwrap().store()).unwrap();
    upgrade(dir.path()).unwrap();
    assert!(has_unread_store(dir.path()));
}

#[test]
fn each_trace_of_a_version_before_0_4_0_leads_to_a_backup() {
    let real = record("a", "a");
    let test = Record { test_run: "run".parse().ok(), ..real.clone() };
    let with_journal = |record| directory(4, &[], &[(Column::Journal, "ra", json!(record))]);
    assert_ne!(plan(with_journal(&test).path()).unwrap(), Plan::Backup);
    let mut old = vec![
        with_journal(&real),
        directory(3, &[], &[]),
        directory(4, &[json!({"op": "assign", "name": "n4", "min_id": 4})], &[]),
        directory(4, &[json!({"op": "retire", "raft_id": 3})], &[]),
    ];
    for file in PROTECTION_FILES.into_iter().chain([SETTINGS_FILE]) {
        let dir = directory(4, &[], &[]);
        save_json(dir.path(), file, &json!({"id": "n1"})).unwrap();
        old.push(dir);
    }
    for dir in old {
        assert!(matches!(upgrade(dir.path()), Err(OldDataError::BecameBackup { .. })));
    }
}

#[test]
fn backup_has_the_unapplied_log_and_the_journal_with_its_key() {
    let key = WatermarkKey::generate();
    let solo = |id| Record { durability: Durability::Local, time_ms: 9, ..record(id, id) };
    let mut state = json!(LedgerState::default());
    state["retired"] = json!([3]);
    state["assigned"] =
        json!({"00000000-0000-0000-0000-000000000001": {"raft_id": 4, "name": "n4"}});
    let dir = directory(
        3,
        &[put("logged"), json!({"op": "upgrade", "version": 3}), put("retried")],
        &[
            (Column::Meta, "ledger/state", state),
            (Column::Journal, "k", json!(key)),
            (Column::Journal, "rretried", json!(solo("retried"))),
            (Column::Journal, "rsolo", json!(solo("solo"))),
        ],
    );
    let Err(OldDataError::BecameBackup { saved, .. }) = upgrade(dir.path()) else { panic!() };
    assert_eq!(saved.conflicts, None);
    let mut records = Vec::new();
    let summary =
        read::<BackupError>(&mut &fs::read(saved.backup).unwrap()[..], &mut |record, _| {
            records.push(record);
            Ok(())
        });
    assert_eq!(summary.unwrap().header.key_ids, [key.id()]);
    assert_eq!(records, [record("logged", "logged"), record("retried", "retried"), solo("solo")]);
}

#[test]
fn unknown_command_or_gap_in_the_log_gives_no_backup() {
    let unknown = directory(3, &[json!({"op": "unknown"})], &[]);
    let with_gap = directory(3, &[put("a"), put("b")], &[]);
    let mut batch = Batch::default();
    batch.delete(Column::Log, 0_u64.to_be_bytes());
    open_store(with_gap.path()).write(batch, WriteDurability::Synced).unwrap();
    for dir in [unknown, with_gap] {
        assert!(matches!(upgrade(dir.path()), Err(OldDataError::NoBackup { .. })));
        assert!(![backup::FILE, WORK_COPY].iter().any(|name| dir.path().join(name).exists()));
    }
}

#[test]
fn journal_record_that_conflicts_with_the_ledger_is_kept_in_a_second_file() {
    let committed = mark_record("a", "anna");
    let solo = Record { stego_sha256: committed.stego_sha256, ..mark_record("b", "bob") };
    let log = [json!({"op": "put", "record": committed})];
    let dir = directory(3, &log, &[(Column::Journal, "rb", json!(solo))]);
    let message = upgrade(dir.path()).unwrap_err().to_string();
    let file = dir.path().join(backup::CONFLICTS_FILE);
    assert!(
        message.contains("has 1 record from solo mode") && message.contains(file.to_str().unwrap()),
        "{message}"
    );
    assert_eq!(serde_json::from_slice::<Record>(&fs::read(file).unwrap()).unwrap(), solo);
}

#[test]
fn store_that_cannot_be_read_now_keeps_its_format_until_it_can() {
    let temp = directory_with_every_old_form();
    let dir = temp.path();
    let current = dir.join(STORE_DIR).join("CURRENT");
    let content = fs::read(&current).unwrap();
    fs::remove_file(&current).unwrap();
    fs::create_dir(&current).unwrap();
    assert!(matches!(upgrade(dir), Err(OldDataError::Node(NodeError::Store { .. }))));
    assert_eq!(DataDir::peek(dir).unwrap().unwrap().format, 4);

    fs::remove_dir(&current).unwrap();
    fs::write(&current, content).unwrap();
    upgrade(dir).unwrap();
    assert_eq!(inspect(&open_store(dir)).unwrap().unapplied, 5);
}

#[test]
fn store_that_has_lost_writes_is_rewritten_once_the_loss_is_accepted() {
    let temp = directory_with_every_old_form();
    let dir = temp.path();
    // A store with more writes provides the sequence file.
    let longer = directory_with_every_old_form();
    upgrade(longer.path()).unwrap();
    fs::copy(longer.path().join(DURABLE_SEQ_FILE), dir.join(DURABLE_SEQ_FILE)).unwrap();
    upgrade(dir).unwrap();
    assert!(has_unread_store(dir));

    let store = RocksStore::open_accepting_loss(&dir.join(STORE_DIR)).unwrap();
    let store = WatchedStore::new(store, Disk::default());
    assert!(inspect(&store).is_err());
    finish_upgrade(dir, &store).unwrap();
    assert_eq!(inspect(&store).unwrap().unapplied, 5);
}

#[test]
fn unused_secret_is_erased_although_the_store_is_lost() {
    let dir = directory_with_every_old_form();
    fs::remove_dir_all(dir.path().join(STORE_DIR)).unwrap();
    upgrade(dir.path()).unwrap();
    assert_eq!(stored_secret(dir.path()), None);
}
