//! Reads the flags, the environment or `cluster.yaml` into a [`Layer`] of strings. This module
//! defines the keys, and `resolve` parses their values.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use serde::Deserialize;
use serde_yaml::{Mapping, Value};

use super::nodes::{NodeEntry, parse_peers};
use super::phase1;
pub use super::source::ConfigError;
use super::source::{Result, Source, SourcedValue};

/// A setting's dotted key in `cluster.yaml`, and its description.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    pub key: &'static str,
    pub about: &'static str,
}

impl Setting {
    /// Returns this setting's environment variable, if it has one. `nodes` uses `STEGCLUSTER_PEERS`,
    /// like its flag.
    pub fn variable(&self) -> Option<String> {
        if !KEYS_WITH_VARIABLE.contains(&self.key) {
            return None;
        }
        let name = if self.key == key::NODES { "peers" } else { self.key };
        Some(format!("STEGCLUSTER_{}", name.to_ascii_uppercase().replace('.', "_")))
    }

    /// Returns the setting whose environment variable is `name`.
    pub fn with_variable(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.variable().as_deref() == Some(name))
    }
}

macro_rules! settings {
    ($($name:ident = $key:literal: $about:literal;)*) => {
        /// Constants for all keys, so that a misspelt key does not compile.
        pub mod key {
            $(#[doc = $about] pub const $name: &str = $key;)*
        }

        /// All settings of `serve`. The file, the environment, `--set`, `--print-config` and the
        /// manual are all based on this list.
        pub const SETTINGS: &[Setting] = &[$(Setting { key: $key, about: $about }),*];
    };
}

settings! {
    CLUSTER = "cluster": "The cluster's display name.";
    ID = "id": "This node's name.";
    LISTEN = "listen": "HOST or HOST:PORT where clients connect.";
    RAFT_LISTEN = "raft_listen": "HOST or HOST:PORT where the other nodes connect.";
    NODES = "nodes": "All nodes of the cluster and their addresses.";
    INIT = "init": "Begin a cluster that other machines join by invitation: true or false.";
    JOIN = "join": "HOST or HOST:PORT of one or more members, separated by commas.";
    INVITATION = "invitation": "The invitation with which a new node joins, from `stegcluster members invite`.";
    DATA_DIR = "data_dir": "This node's data directory. {id} stands for the node's name. The default is ~/.local/share/stegcluster/node, or node-{id} beside it for a further node on one machine.";
    COVER = "cover": "Default cover image, for requests that include none.";
    SOLO_AFTER = "solo_after": "Time without a quorum before the node enters solo mode, such as 5s, or never.";
    SUPERVISE = "supervise": "Restart the node when it crashes: true or false.";
    OPEN = "open": "Without tokens, serve records, mark and trace to every address, not only to the node's own machine: true or false.";
    PUBLIC_URL = "public_url": "URL under which a reverse proxy serves the nodes, such as https://example.com/steg/. The node accepts this host name, and pages from it.";
    TOKENS = "tokens": "File with the clients' tokens, one ROLE NAME TOKEN per line. TOKEN may be sha256: and the hash of the token.";
    TLS_DIR = "tls.dir": "Directory with ca.pem, node.pem and node.key, as created by `stegcluster certs`.";
    TLS_CA = "tls.ca": "Certificate of the CA of all nodes, in PEM form. TLS is on if tls.ca, tls.cert and tls.key are set.";
    TLS_CERT = "tls.cert": "This node's certificate, followed by any intermediate certificates.";
    TLS_KEY = "tls.key": "The private key of tls.cert.";
    TLS_CLIENT_CERT = "tls.client_cert": "Certificate for clients, if it differs from tls.cert.";
    TLS_CLIENT_KEY = "tls.client_key": "The private key of tls.client_cert.";
    SECRET_FILE = "secret_file": "File with a random secret of 32 bytes or more, the same on all nodes. Without TLS, nodes authenticate each other by it.";
    ALLOW_LESS_PROTECTION = "allow_less_protection": "Start although a restriction of the last start is missing or looser now (TLS, secret_file, tokens, listen, raft_listen, public_url, or solo_after: never): true or false. Set it for one start only.";
    CORE_DUMPS = "core_dumps": "Allow debuggers and core dumps, which can reveal secrets in memory: true or false.";
    CODEC_THREADS = "codec_threads": "Number of threads that embed and extract.";
    MEMORY_MIB = "memory_mib": "Memory that the node may use, in MiB. Requests that need more are rejected.";
    COVER_CACHE_MIB = "cover_cache_mib": "Memory for caching covers, in MiB. 0 turns the cache off.";
    QUEUE_TIMEOUT_S = "queue_timeout_s": "How long a request may wait in the queue, in seconds.";
    CONNECTIONS_MAX = "connections_max": "Maximum number of client connections.";
    CONNECTIONS_PER_CLIENT_MAX = "connections_per_client_max": "Maximum number of client connections from one address. Behind a load balancer, set it to the number that the balancer opens.";
    LOG_FORMAT = "log.format": "text or json.";
    LOG_FILTER = "log.filter": "A level such as info, or per-module levels: info,stegcluster_cluster::raft=debug.";
    PRESET = "timings.preset": "Lower bounds for all timeouts, which grow with the measured round trips: lan, or wan for round trips over 700 ms.";
    HEARTBEAT_INTERVAL_MS = "timings.heartbeat_interval_ms": "Time between two heartbeats from the leader, in milliseconds.";
    ELECTION_TIMEOUT_MIN_MS = "timings.election_timeout_min_ms": "Lower bound of Raft's randomized election timeout, in milliseconds.";
    ELECTION_TIMEOUT_MAX_MS = "timings.election_timeout_max_ms": "Upper bound of Raft's randomized election timeout, in milliseconds.";
    PROBE_INTERVAL_MS = "timings.probe_interval_ms": "Shortest time between two probes of the leader, in milliseconds.";
    PROBE_TIMEOUT_MS = "timings.probe_timeout_ms": "Shortest timeout of one probe of the leader, in milliseconds.";
    PROBE_MISSES = "timings.probe_misses": "Number of failed probes in a row after which a follower suspects the leader.";
    CAMPAIGN_SPACING_MS = "timings.campaign_spacing_ms": "Minimum time between two campaigns of one node, in milliseconds.";
    FSYNC_TRANSFER_MS = "timings.fsync_transfer_ms": "A leader transfers leadership when a write to its log takes longer than this, in milliseconds.";
    FSYNC_EXIT_MS = "timings.fsync_exit_ms": "A node exits when a write to its log takes longer than this, in milliseconds.";
    SNAPSHOT_EVERY = "snapshots.every_entries": "Number of log entries between two snapshots.";
    SNAPSHOT_KEEP = "snapshots.keep_entries": "Number of log entries to keep after a snapshot.";
}

/// The settings that name a file or a directory.
const PATHS: [&str; 10] = [
    key::DATA_DIR,
    key::COVER,
    key::TOKENS,
    key::TLS_DIR,
    key::TLS_CA,
    key::TLS_CERT,
    key::TLS_KEY,
    key::TLS_CLIENT_CERT,
    key::TLS_CLIENT_KEY,
    key::SECRET_FILE,
];

/// The settings that differ between the containers or services of one cluster, or should stay out of its
/// config file.
const KEYS_WITH_VARIABLE: [&str; 12] = [
    key::ID,
    key::NODES,
    key::LISTEN,
    key::JOIN,
    key::INVITATION,
    key::DATA_DIR,
    key::OPEN,
    key::TOKENS,
    key::TLS_DIR,
    key::SECRET_FILE,
    key::ALLOW_LESS_PROTECTION,
    key::LOG_FILTER,
];

/// Known `STEGCLUSTER_` variables that are not `serve` settings.
const OTHER_VARIABLES: [&str; 8] = [
    "STEGCLUSTER_CA",
    "STEGCLUSTER_CONFIG",
    "STEGCLUSTER_TOKEN",
    "STEGCLUSTER_TOKEN_FILE",
    "STEGCLUSTER_SERVERS",
    "STEGCLUSTER_COMMIT",
    "STEGCLUSTER_TARGET",
    "STEGCLUSTER_REGENERATE",
];

/// Returns true for the variables that Kubernetes sets for each service, such as one named `stegcluster`.
fn describes_service(name: &str, value: &str) -> bool {
    name.contains("_SERVICE_")
        || name.contains("_TCP")
        || (name.ends_with("_PORT") && value.starts_with("tcp://"))
}

fn setting(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// The unparsed settings from one source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layer {
    values: BTreeMap<&'static str, SourcedValue<String>>,
    pub(super) nodes: Option<SourcedValue<Vec<NodeEntry>>>,
    /// Problems that do not stop the node from starting.
    pub(super) warnings: Vec<String>,
}

impl Layer {
    /// Returns a layer in which all `values` come from `source`.
    pub(super) fn from_values(
        values: impl Iterator<Item = (&'static str, String)>,
        source: &Source,
    ) -> Self {
        let values =
            values.map(|(key, value)| (key, SourcedValue { value, source: source.clone() }));
        Self { values: values.collect(), ..Self::default() }
    }

    pub(super) fn value(&self, key: &str) -> Option<&SourcedValue<String>> {
        self.values.get(key)
    }

    /// Returns the value of a setting, as written in this source.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.value.as_str())
    }

    /// Returns the unparsed client addresses of the node list, in order.
    pub fn client_addresses(&self) -> Vec<&str> {
        let nodes = self.nodes.iter().flat_map(|nodes| &nodes.value);
        nodes.map(|node| node.address.as_str()).collect()
    }

    /// Adds the value of a flag.
    ///
    /// # Errors
    /// The key is unknown or was given before, or the node list is invalid.
    pub fn flag(&mut self, flag: &str, key: &str, value: &str) -> Result<()> {
        self.insert(Source::Flag(flag.to_owned()), key, value)
    }

    /// Adds a `--set KEY=VALUE`.
    ///
    /// # Errors
    /// `text` has no `=`, or [`Self::flag`] would fail.
    pub fn assignment(&mut self, text: &str) -> Result<()> {
        let at = Source::Flag("--set".to_owned());
        let Some((key, value)) = text.split_once('=') else {
            let cause = format!("{text:?} is not KEY=VALUE, such as snapshots.every_entries=500");
            return Err(ConfigError::Nodes { at, cause });
        };
        self.insert(at, key.trim(), value.trim())
    }

    /// Reads the settings from environment variables. Ignores variables without the prefix
    /// `STEGCLUSTER_`.
    ///
    /// # Errors
    /// The node list is invalid. An unknown variable is only a warning.
    pub fn from_environment(variables: impl IntoIterator<Item = (String, String)>) -> Result<Self> {
        let mut layer = Self::default();
        for (name, value) in variables {
            let ours = name.starts_with("STEGCLUSTER_");
            // An empty variable counts as unset, because compose files and systemd units may pass
            // unset variables as empty ones.
            if !ours
                || value.is_empty()
                || OTHER_VARIABLES.contains(&name.as_str())
                || describes_service(&name, &value)
            {
                continue;
            }
            let Some(setting) = Setting::with_variable(&name) else {
                layer.warnings.push(format!(
                    "{name} is set, but serve ignores it; put settings into cluster.yaml, or use --set"
                ));
                continue;
            };
            layer.insert(Source::Variable(name), setting.key, &value)?;
        }
        Ok(layer)
    }

    /// Reads a config file. Relative paths are resolved against the file's directory.
    ///
    /// # Errors
    /// The file cannot be read, is not YAML, or contains unknown keys or the wrong kind of value.
    pub fn from_file(path: &Path) -> Result<Self> {
        let name = path.display().to_string();
        let unreadable = |cause| ConfigError::Unreadable { path: name.clone(), cause };
        let mut layer =
            Self::from_yaml(&name, &std::fs::read_to_string(path).map_err(unreadable)?)?;
        let mut dir = std::path::absolute(path).map_err(unreadable)?;
        dir.pop();
        for (key, SourcedValue { value, .. }) in &mut layer.values {
            // Keep an empty path, so that `resolve` reports it.
            if PATHS.contains(key) && !value.trim().is_empty() {
                let joined: PathBuf = dir.join(value.trim()).components().collect();
                *value = joined.display().to_string();
            }
        }
        Ok(layer)
    }

    /// Parses the text of a configuration file. `path` is for error messages.
    ///
    /// # Errors
    /// See [`Self::from_file`].
    pub fn from_yaml(path: &str, text: &str) -> Result<Self> {
        // Editors on Windows may write a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let file = YamlFile { path, text };
        let mut root: Value = serde_yaml::from_str(text).map_err(|error| {
            let line = error.location().map(|location| location.line());
            let at = Source::File { path: path.to_owned(), line };
            // Remove the line number, because `at` shows it already.
            let cause = error.to_string();
            let cause = cause.split(" at line ").next().unwrap_or(&cause).to_owned();
            ConfigError::Syntax { at, cause }
        })?;
        let mut layer = Self::default();
        match &mut root {
            Value::Null => {}
            Value::Mapping(mapping) => {
                let warnings = phase1::translate(mapping).map_err(|cause| ConfigError::Value {
                    at: file.source(key::NODES),
                    field: key::NODES.to_owned(),
                    cause,
                })?;
                layer.warnings.extend(warnings.iter().map(|warning| format!("{path}: {warning}")));
                layer.add_mapping(&file, "", mapping)?;
            }
            other => {
                let cause = format!("the file must hold keys and values, not {}", kind(other));
                let line = Some(1);
                let at = Source::File { path: path.to_owned(), line };
                return Err(ConfigError::Nodes { at, cause });
            }
        }
        Ok(layer)
    }

    /// Adds the entries of the mapping at `prefix` (empty, or ending in a dot).
    fn add_mapping(&mut self, file: &YamlFile<'_>, prefix: &str, mapping: &Mapping) -> Result<()> {
        for (name, value) in mapping {
            let name = scalar(name).unwrap_or_else(|| "?".to_owned());
            let key = format!("{prefix}{name}");
            let at = file.source(&key);
            if key == key::NODES {
                if value.is_null() {
                    continue;
                }
                let nodes = file.nodes(value)?;
                self.nodes = Some(SourcedValue { value: nodes, source: at });
            } else if setting(&key).is_some() {
                match (value, scalar(value)) {
                    // A key without a value counts as unset.
                    (Value::Null, _) => {}
                    (_, Some(text)) => self.insert(at, &key, &text)?,
                    (other, None) => {
                        let cause = format!("must be a single value, not {}", kind(other));
                        return Err(ConfigError::Value { at, field: key, cause });
                    }
                }
            } else if SETTINGS.iter().any(|setting| setting.key.starts_with(&format!("{key}."))) {
                match value {
                    Value::Null => {}
                    Value::Mapping(inner) => self.add_mapping(file, &format!("{key}."), inner)?,
                    other => {
                        let known = keys_under(&format!("{key}."));
                        let cause = format!("must hold {known}, not {}", kind(other));
                        return Err(ConfigError::Value { at, field: key, cause });
                    }
                }
            } else {
                return Err(ConfigError::UnknownKey { at, key, known: keys_under(prefix) });
            }
        }
        Ok(())
    }

    fn insert(&mut self, at: Source, key: &str, value: &str) -> Result<()> {
        let Some(setting) = setting(key) else {
            let known = SETTINGS.iter().map(|setting| setting.key).join(", ");
            return Err(ConfigError::UnknownKey { at, key: key.to_owned(), known });
        };
        if setting.key == key::NODES {
            let nodes = parse_peers(value, &at)?;
            // A repeated --peers adds to the list.
            let all = self.nodes.get_or_insert(SourcedValue { value: Vec::new(), source: at });
            all.value.extend(nodes);
            return Ok(());
        }
        if let Some(earlier) = self.values.get(setting.key) {
            let cause = format!("given twice; {} sets {:?}", earlier.source, earlier.value);
            return Err(ConfigError::Value { at, field: setting.key.to_owned(), cause });
        }
        self.values.insert(setting.key, SourcedValue { value: value.to_owned(), source: at });
        Ok(())
    }
}

/// Lists the keys directly under `prefix`, for error messages.
fn keys_under(prefix: &str) -> String {
    let below = SETTINGS.iter().filter_map(|setting| setting.key.strip_prefix(prefix));
    below.filter_map(|rest| rest.split('.').next()).unique().join(", ")
}

/// Returns a YAML scalar as text; `None` for nulls, lists and mappings.
pub(super) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Null | Value::Sequence(_) | Value::Mapping(_) | Value::Tagged(_) => None,
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "nothing",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Sequence(_) => "a list",
        Value::Mapping(_) => "keys and values",
        Value::Tagged(_) => "a tagged value",
    }
}

/// The text of a file, used to find the line of a key. The YAML parser does not return the
/// positions of values.
struct YamlFile<'a> {
    path: &'a str,
    text: &'a str,
}

impl YamlFile<'_> {
    fn source(&self, key: &str) -> Source {
        let levels: Vec<&str> = key.split('.').collect();
        Source::File { path: self.path.to_owned(), line: self.line_of(&levels) }
    }

    /// Returns the 1-based line number of the nested key whose path is `levels`. This text search
    /// may miss a key that is quoted or comes from a YAML anchor. It then returns the line of the
    /// nearest parent key.
    fn line_of(&self, levels: &[&str]) -> Option<usize> {
        let lines: Vec<&str> = self.text.lines().collect();
        let mut found = None;
        let mut range = 0..lines.len();
        for level in levels {
            let Some(at) = range.clone().find(|&at| has_key(lines[at], level)) else { break };
            found = Some(at);
            let indent = indent_of(lines[at]);
            let inside = |line: &str| line.trim().is_empty() || indent_of(line) > indent;
            let end = (at + 1..lines.len()).find(|&at| !inside(lines[at])).unwrap_or(lines.len());
            // Search the key's own line too: a flow mapping such as `{a: b}` may be on it.
            range = at..end;
        }
        found.map(|at| at + 1)
    }

    fn nodes(&self, value: &Value) -> Result<Vec<NodeEntry>> {
        let Value::Mapping(mapping) = value else {
            let cause = format!(
                "must name each node and its address, such as `n1: 10.0.0.1:8081`, not {}",
                kind(value)
            );
            let at = self.source(key::NODES);
            return Err(ConfigError::Value { at, field: key::NODES.to_owned(), cause });
        };
        mapping.iter().map(|(name, value)| self.node(name, value)).collect()
    }

    fn node(&self, name: &Value, value: &Value) -> Result<NodeEntry> {
        let name = scalar(name).unwrap_or_default();
        let line = self.line_of(&[key::NODES, &name]);
        let source = Source::File { path: self.path.to_owned(), line };
        let parsed = match value {
            Value::String(address) => {
                Ok(NodeMapping { address: address.clone(), raft: Value::Null })
            }
            Value::Mapping(_) => {
                serde_yaml::from_value(value.clone()).map_err(|error| error.to_string())
            }
            other => Err(format!("must be HOST:PORT, not {}", kind(other))),
        };
        let cause = match parsed {
            Ok(NodeMapping { address, raft }) => match scalar(&raft) {
                None if !raft.is_null() => {
                    format!("raft must be PORT or HOST:PORT, not {}", kind(&raft))
                }
                raft => return Ok(NodeEntry { source, name, address, raft }),
            },
            Err(cause) => cause,
        };
        Err(ConfigError::Value { at: source, field: format!("nodes.{name}"), cause })
    }
}

/// The long form of a node's entry: `{address: HOST:PORT, raft: PORT}`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeMapping {
    address: String,
    #[serde(default)]
    raft: Value,
}

fn indent_of(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Returns whether the line contains `key:`, in block or flow style, outside a comment.
fn has_key(line: &str, key: &str) -> bool {
    let code = line.split(" #").next().unwrap_or(line);
    if code.trim_start().starts_with('#') {
        return false;
    }
    code.match_indices(key).any(|(at, _)| {
        let before = code[..at].trim_end_matches(['"', '\'']).trim_end();
        let after = code[at + key.len()..].trim_start_matches(['"', '\'']).trim_start();
        (before.is_empty() || before.ends_with(['{', ','])) && after.starts_with(':')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
# demo: not a key
cluster: demo
nodes:
  n1: {address: 10.0.0.1:8081, raft: 10.0.0.1:5001}
  n2:
    address: 10.0.0.2:8082
  n3: 10.0.0.3:8083
timings:
  # probe_misses: 9
  probe_misses: 4
log: {format: json, filter: debug}
";

    #[test]
    fn a_file_from_windows_is_read() {
        let text = "\u{feff}cluster: demo\r\nlog: {format: json}\r\n";
        assert!(Layer::from_yaml("cluster.yaml", text).unwrap().value("cluster").is_some());
    }

    #[test]
    fn values_carry_file_and_line() {
        let layer = Layer::from_yaml("cluster.yaml", FILE).unwrap();
        let line = |key: &str| match &layer.value(key).unwrap().source {
            Source::File { line, .. } => line.unwrap(),
            other => panic!("{other:?}"),
        };
        assert_eq!(line(key::CLUSTER), 2);
        assert_eq!(line(key::PROBE_MISSES), 10);
        assert_eq!(line(key::LOG_FILTER), 11);
        let nodes = layer.nodes.unwrap();
        assert_eq!(nodes.source.to_string(), "cluster.yaml line 3");
        let lines: Vec<_> = nodes
            .value
            .iter()
            .map(|node| format!("{} {} {:?} {}", node.name, node.address, node.raft, node.source))
            .collect();
        assert_eq!(
            lines,
            [
                "n1 10.0.0.1:8081 Some(\"10.0.0.1:5001\") cluster.yaml line 4",
                "n2 10.0.0.2:8082 None cluster.yaml line 5",
                "n3 10.0.0.3:8083 None cluster.yaml line 7",
            ]
        );
    }

    #[test]
    fn file_errors_name_line_and_field() {
        let table = [
            (
                "cluster: x\nlisten_on: y\n",
                "c.yaml line 2: unknown key `listen_on`; known here: cluster, id, listen, raft_listen, \
                 nodes, init, join, invitation, data_dir, cover, solo_after, supervise, open, public_url, tokens, tls, secret_file, allow_less_protection, core_dumps, codec_threads, memory_mib, cover_cache_mib, queue_timeout_s, connections_max, connections_per_client_max, log, timings, snapshots",
            ),
            (
                "log:\n  colour: red\n",
                "c.yaml line 2: unknown key `log.colour`; known here: format, filter",
            ),
            ("log: text\n", "c.yaml line 1: log: must hold format, filter, not a string"),
            ("- n1\n", "c.yaml line 1: the file must hold keys and values, not a list"),
            ("\nlisten: [a, b]\n", "c.yaml line 2: listen: must be a single value, not a list"),
            (
                "nodes: [n1]\n",
                "c.yaml line 1: nodes: must name each node and its address, such as `n1: 10.0.0.1:8081`, not a list",
            ),
            ("nodes:\n  n1: 8081\n", "c.yaml line 2: nodes.n1: must be HOST:PORT, not a number"),
            (
                "nodes:\n  n1: {address: 'a:1', raft: [5001]}\n",
                "c.yaml line 2: nodes.n1: raft must be PORT or HOST:PORT, not a list",
            ),
            ("nodes:\n  n1: {raft: 1}\n", "c.yaml line 2: nodes.n1: missing field `address`"),
            (
                "nodes:\n  n1:\n    address: a:1\n    port: 2\n",
                "c.yaml line 2: nodes.n1: unknown field `port`, expected `address` or `raft`",
            ),
        ];
        for (text, expected) in table {
            let error = Layer::from_yaml("c.yaml", text).unwrap_err();
            assert_eq!(error.to_string(), expected, "for {text:?}");
        }
    }

    #[test]
    fn broken_yaml_names_the_line() {
        for (text, line) in
            [("a: b\n c: d\n", 2), ("a: [1, 2\n", 2), ("a: 'b\n", 2), ("id: a\nid: b\n", 1)]
        {
            let error = Layer::from_yaml("c.yaml", text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("c.yaml line {line}: ")), "{text:?}: {error}");
            assert!(error.contains("not valid YAML"), "{error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn unknown_variables_warn_and_do_not_apply() {
        let known = SETTINGS.iter().filter_map(Setting::variable);
        let known = known.map(|name| (name, "n1=a:4000".to_owned()));
        let other = ["STEGCLUSTER_PORT", "STEGCLUSTER_COVER", "STEGCLUSTER_SERVERS", "HOME"];
        let other = other.map(|name| (name.to_owned(), "1".to_owned()));
        let layer = Layer::from_environment(known.chain(other)).unwrap();
        assert_eq!(layer.values.len() + 1, KEYS_WITH_VARIABLE.len());
        let rest = "is set, but serve ignores it; put settings into cluster.yaml, or use --set";
        let expected = ["PORT", "COVER"].map(|name| format!("STEGCLUSTER_{name} {rest}"));
        assert_eq!(layer.warnings, expected);
        let filter = layer.value(key::LOG_FILTER).unwrap();
        assert_eq!(filter.source.to_string(), "STEGCLUSTER_LOG_FILTER");
    }

    #[test]
    fn duplicate_flag_is_rejected() {
        let mut layer = Layer::default();
        layer.flag("--listen", key::LISTEN, "a:1").unwrap();
        let error = layer.assignment("listen=b:2").unwrap_err();
        assert_eq!(error.to_string(), "--set: listen: given twice; --listen sets \"a:1\"");
        assert!(layer.assignment("nonsense").unwrap_err().to_string().contains("KEY=VALUE"));
        assert!(layer.assignment("a.b=1").unwrap_err().to_string().contains("unknown key `a.b`"));
    }

    #[test]
    fn variables_about_a_kubernetes_service_are_ignored() {
        let variables = [
            ("PORT", "tcp://10.96.0.7:8081"),
            ("CLIENT_SERVICE_HOST", "10.96.0.7"),
            ("PORT_8081_TCP_PROTO", "tcp"),
        ];
        let variables =
            variables.map(|(name, value)| (format!("STEGCLUSTER_{name}"), value.to_owned()));
        assert_eq!(Layer::from_environment(variables).unwrap(), Layer::default());
    }
}
