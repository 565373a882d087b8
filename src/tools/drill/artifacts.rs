//! Saves the evidence if a drill found a violation, or if the cluster did not recover: the history
//! of all operations, every node's ledger, the report with its seed, and the logs of local nodes.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::json;

use super::{Drilled, Ground};
use crate::clock;

/// Creates a folder in `parent`, writes the evidence there and returns its path. The folder of
/// local nodes, with their data, stays where it is; `nodes-folder.txt` names it.
///
/// # Errors
/// The folder cannot be written.
pub fn keep(parent: &Path, drilled: &Drilled, ground: &mut Ground) -> io::Result<PathBuf> {
    if let Ground::Local(fleet) = ground {
        // Do this first: the nodes' data must stay even if the evidence cannot be written.
        fleet.keep_folder();
    }
    let name = format!("stegcluster-drill-{}-{}", drilled.report.seed, clock::unix_ms());
    let folder = parent.join(name);
    std::fs::create_dir_all(&folder)?;
    lines(&folder.join("history.jsonl"), drilled.operations.iter())?;
    for (number, listing) in drilled.listings.iter().enumerate() {
        let entries =
            listing.entries.iter().map(|(id, digest)| json!({"id": id, "digest": digest}));
        lines(&folder.join(format!("ledger-{}.jsonl", number + 1)), entries)?;
    }
    let report = serde_json::to_vec_pretty(&drilled.report)?;
    std::fs::write(folder.join("report.json"), report)?;
    if let Ground::Local(fleet) = ground {
        for number in 0..fleet.len() {
            let log = format!("{}.log", fleet.name(number));
            std::fs::copy(fleet.folder().join(&log), folder.join(&log))?;
        }
        let nodes = format!("{}\n", fleet.folder().display());
        std::fs::write(folder.join("nodes-folder.txt"), nodes)?;
    }
    Ok(folder)
}

fn lines<T: Serialize>(file: &Path, values: impl Iterator<Item = T>) -> io::Result<()> {
    let mut out = BufWriter::new(std::fs::File::create(file)?);
    for value in values {
        serde_json::to_writer(&mut out, &value)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}
