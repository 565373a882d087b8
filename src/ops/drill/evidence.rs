//! Saves the evidence of a failed drill: the history, every node's ledger, the report, and the logs
//! of temporary nodes.

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::json;
use stegcluster_platform::clock;
use stegcluster_platform::draft::{self, Existing, SHARED_MODE};

use super::DrillRun;
use crate::fleet::Fleet;

/// Writes the evidence to a new directory in `parent` and returns its path. The data of local
/// nodes is kept in place, at the path in `nodes-dir.txt`.
pub fn save(parent: &Path, run: &DrillRun, mut fleet: Option<&mut Fleet>) -> io::Result<PathBuf> {
    if let Some(fleet) = &mut fleet {
        // Keep the nodes' data even if writing the evidence fails.
        fleet.keep_dir();
    }
    let name = format!("stegcluster-drill-{}", clock::unix_ms());
    let dir = parent.join(name);
    draft::create_dir(&dir)?;
    write_jsonl(&dir.join("history.jsonl"), run.operations.iter())?;
    for (index, ledger) in run.ledgers.iter().enumerate() {
        let entries = ledger.entries.iter().map(|(id, digest)| json!({"id": id, "digest": digest}));
        write_jsonl(&dir.join(format!("ledger-{}.jsonl", index + 1)), entries)?;
    }
    let report = serde_json::to_vec_pretty(&run.report)?;
    write(&dir.join("report.json"), &report)?;
    if let Some(fleet) = fleet {
        for index in 0..fleet.len() {
            let log = format!("{}.log", fleet.name(index));
            write(&dir.join(&log), &std::fs::read(fleet.dir().join(&log))?)?;
        }
        let nodes = format!("{}\n", fleet.dir().display());
        write(&dir.join("nodes-dir.txt"), nodes.as_bytes())?;
    }
    Ok(dir)
}

fn write_jsonl<T: Serialize>(file: &Path, values: impl Iterator<Item = T>) -> io::Result<()> {
    let mut out = Vec::new();
    for value in values {
        serde_json::to_writer(&mut out, &value)?;
        out.push(b'\n');
    }
    write(file, &out)
}

fn write(file: &Path, bytes: &[u8]) -> io::Result<()> {
    draft::write(file, SHARED_MODE, bytes, Existing::Keep)
}
