//! Reads a store's entries in the forms that today's types do not know. It handles them as plain
//! JSON, under the keys that the old versions used.

use std::ops::ControlFlow;

use serde_json::{Value, json};
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::Command;
use stegcluster_cluster::store::{
    Batch, Column, Reader, Result, StoreError, decode, load, try_scan,
};
use stegcluster_cluster::watermark_key::WatermarkKey;

const STATE_KEY: &[u8] = b"ledger/state";
const STATE: &str = "the ledger's state";
const APPLIED_KEY: &[u8] = b"raft/applied";
const ENTRY: &str = "a log entry";
/// The commands with which format 3 changed its members and its format.
const FORMAT_3_COMMANDS: [&str; 3] = ["assign", "retire", "upgrade"];
/// The commands that change the membership table.
const TABLE_COMMANDS: [&str; 2] = ["change_membership", "raise_format"];
/// Version 0.3.0 removed a member in two steps. Each row has a field, its value for the first step,
/// and today's value.
const REMOVAL_NAMES: [(&str, &str, &str); 2] =
    [("state", "leaving", "removed"), ("change", "leave", "remove")];

fn state(store: &dyn Reader) -> Result<Value> {
    Ok(load(store, Column::Meta, STATE_KEY, STATE)?.unwrap_or_default())
}

/// Returns true if the log entry has one of these `commands`.
fn has_command(entry: &Value, commands: &[&str]) -> bool {
    entry["payload"]["Normal"]["op"].as_str().is_some_and(|op| commands.contains(&op))
}

/// Visits each log entry from the index `first` on, with its key.
fn scan_log(
    store: &dyn Reader,
    first: u64,
    visit: &mut dyn FnMut(&[u8], Value) -> Result<()>,
) -> Result<()> {
    try_scan(store, Column::Log, &first.to_be_bytes(), &u64::MAX.to_be_bytes(), &mut |key, json| {
        visit(key, decode(ENTRY, json)?).map(ControlFlow::Continue)
    })
}

/// Returns the log entries that the ledger has not applied.
fn unapplied(store: &dyn Reader) -> Result<Vec<Value>> {
    let position: Value =
        load(store, Column::Meta, APPLIED_KEY, "the applied position")?.unwrap_or_default();
    let first = position["applied"]["index"].as_u64().map_or(0, |index| index.saturating_add(1));
    let mut entries = Vec::new();
    scan_log(store, first, &mut |key, entry| {
        let expected = first + entries.len() as u64;
        if key != expected.to_be_bytes() {
            return Err(StoreError::corrupt("the log", format!("entry {expected} is missing")));
        }
        entries.push(entry);
        Ok(())
    })?;
    Ok(entries)
}

/// Returns true if the members still depend on the lists and the commands of format 3.
pub(super) fn has_old_membership(store: &dyn Reader) -> Result<bool> {
    let state = state(store)?;
    Ok(state["assigned"].as_object().is_some_and(|assigned| !assigned.is_empty())
        || state.get("retired").is_some()
        || unapplied(store)?.iter().any(|entry| has_command(entry, &FORMAT_3_COMMANDS)))
}

/// Returns the changes that give the log and the ledger's state today's form. They keep the effect
/// of each entry, so the node stays in line with peers that are not upgraded yet.
pub(super) fn rewritten(store: &dyn Reader) -> Result<Batch> {
    let mut batch = Batch::default();
    let mut state = state(store)?;
    if rename_removals(&mut state) {
        batch.put_json(Column::Meta, STATE_KEY, STATE, &state)?;
    }
    scan_log(store, 0, &mut |key, mut entry| {
        if has_command(&entry, &FORMAT_3_COMMANDS) {
            entry["payload"] = json!("Blank");
        } else if !has_command(&entry, &TABLE_COMMANDS) || !rename_removals(&mut entry) {
            return Ok(());
        }
        batch.put_json(Column::Log, key, ENTRY, &entry)
    })?;
    Ok(batch)
}

/// Applies [`REMOVAL_NAMES`] everywhere in `json`. Returns true if that has changed it.
fn rename_removals(json: &mut Value) -> bool {
    let mut is_changed = false;
    for (field, value) in json.as_object_mut().into_iter().flatten() {
        match REMOVAL_NAMES.iter().find(|(name, old, _)| field == name && value == old) {
            Some((_, _, current)) => {
                *value = json!(current);
                is_changed = true;
            }
            None => is_changed |= rename_removals(value),
        }
    }
    is_changed
}

/// Returns the change that removes all members from the ledger's state.
pub(super) fn without_membership(store: &dyn Reader) -> Result<Batch> {
    let mut batch = Batch::default();
    if let Value::Object(mut state) = state(store)? {
        state.retain(|field, _| field != "members" && field != "retired");
        batch.put_json(Column::Meta, STATE_KEY, STATE, &state)?;
    }
    Ok(batch)
}

/// Returns the commands about records and keys that the ledger has not applied.
pub(super) fn unapplied_commands(store: &dyn Reader) -> Result<Vec<Command>> {
    let mut commands = Vec::new();
    for entry in unapplied(store)? {
        let is_about_members =
            has_command(&entry, &FORMAT_3_COMMANDS) || has_command(&entry, &TABLE_COMMANDS);
        if !is_about_members && let Some(command) = entry["payload"].get("Normal") {
            let command = serde_json::from_value(command.clone());
            commands.push(command.map_err(|error| StoreError::corrupt(ENTRY, error))?);
        }
    }
    Ok(commands)
}

/// Returns the records that a node up to 0.3.0 has acknowledged in solo mode, without test records.
pub(super) fn journal(store: &dyn Reader) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    try_scan(store, Column::Journal, b"r", b"s", &mut |_, json| {
        let record: Record = decode("a journal entry", json)?;
        if record.test_run.is_none() {
            records.push(record);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(records)
}

/// Returns the key that the node has made in solo mode, if its ledger had none.
pub(super) fn journal_key(store: &dyn Reader) -> Result<Option<WatermarkKey>> {
    load(store, Column::Journal, b"k", "the journal's watermark key")
}
