//! Translates a `cluster.yaml` of phase1-steg-cluster, the system that this one replaces, into our
//! keys. Start at [`translate`].

use serde::Deserialize;
use serde_yaml::{Mapping, Value};

use crate::nodes::{Endpoint, RAFT_PORT_OFFSET};

/// The sections for which we have no settings.
const IGNORED_SECTIONS: [&str; 3] = ["stego", "gui", "loadgen"];

/// An entry of the old node list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListedNode {
    id: String,
    ip: String,
    http_port: u16,
    raft_port: Option<u16>,
}

/// Rewrites `root` if it has the old form, and returns warnings about what it drops or changes.
/// Keeps all other keys, so that an old file may have our settings too.
pub(super) fn translate(root: &mut Mapping) -> Result<Vec<String>, String> {
    let list = root.get("nodes").and_then(Value::as_sequence);
    let list = list.filter(|list| list.iter().any(|node| node.get("id").is_some())).cloned();
    let mut warnings = Vec::new();
    if list.is_none() && !root.contains_key("cluster_name") {
        return Ok(warnings);
    }
    if !root.contains_key("cluster")
        && let Some(name) = root.shift_remove("cluster_name")
    {
        root.insert("cluster".into(), name);
    }
    let mut ignored = Vec::from(IGNORED_SECTIONS);
    ignored.retain(|section| root.shift_remove(*section).is_some());
    if !ignored.is_empty() {
        warnings.push(format!(
            "this file has the format of the old system (phase1-steg-cluster), and these sections \
             are ignored: {}; --print-config shows the settings in the new format",
            ignored.join(", ")
        ));
    }
    if let Some(list) = list {
        root.insert("nodes".into(), translate_nodes(list, &mut warnings)?.into());
    }
    Ok(warnings)
}

fn translate_nodes(list: Vec<Value>, warnings: &mut Vec<String>) -> Result<Mapping, String> {
    let mut nodes = Mapping::new();
    for (index, entry) in list.into_iter().enumerate() {
        let node: ListedNode = serde_yaml::from_value(entry)
            .map_err(|error| format!("entry {}: {error}", index + 1))?;
        let ListedNode { id, ip, http_port, mut raft_port } = node;
        // The old system could send its Raft messages to the HTTP port.
        if raft_port == Some(http_port) {
            let port = http_port.checked_sub(RAFT_PORT_OFFSET).filter(|port| *port > 0);
            let port =
                port.ok_or_else(|| format!("give {id} a raft_port that is not {http_port}"))?;
            warnings.push(format!(
                "Raft needs a port of its own, so {id} uses {port} instead of {http_port}; open \
                 that port in its firewall"
            ));
            raft_port = Some(port);
        }
        let address = Endpoint { host: ip.trim_matches(['[', ']']).to_owned(), port: http_port };
        let mut entry = Mapping::new();
        entry.insert("address".into(), address.to_string().into());
        entry.insert("raft".into(), raft_port.map_or(Value::Null, Value::from));
        if nodes.insert(id.as_str().into(), entry.into()).is_some() {
            return Err(format!("node {id} is listed twice"));
        }
    }
    Ok(nodes)
}
