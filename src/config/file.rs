//! Reads `cluster.yaml` into a [`Layer`].

use std::path::{Path, PathBuf};

use clap::ValueHint;
use itertools::Itertools as _;
use serde::Deserialize;
use serde_yaml::{Mapping, Value};
use stegcluster_platform::text_file;

use crate::error::{ConfigError, Result, Source};
use crate::layer::{Layer, keys_under, known_key};
use crate::nodes::{Endpoint, PORT_DEFAULT};
use crate::user_dirs::expand_tilde;
use crate::yaml::{self, YamlError};
use crate::{phase1, settings};

impl Layer {
    /// Reads a config file. Relative paths are resolved against the file's directory.
    pub fn from_file(path: &Path) -> Result<Self> {
        let name = path.display().to_string();
        let unreadable = |cause| ConfigError::Unreadable { path: name.clone(), cause };
        let text = text_file::read_path(path, yaml::FILE_BYTES_MAX).map_err(unreadable)?;
        let mut layer = Self::from_yaml(&name, &text)?;
        let mut dir = std::path::absolute(path).map_err(unreadable)?;
        dir.pop();
        for setting in settings::all().filter(|it| it.get_value_hint() == ValueHint::AnyPath) {
            let key = setting.get_id().as_str();
            // An empty path stays, so that it is reported.
            if let Some(path) = layer.text(key).filter(|path| !path.is_empty()) {
                let joined: PathBuf =
                    dir.join(expand_tilde(path.as_ref(), &dir)).components().collect();
                layer.replace(key, joined.display());
            }
        }
        Ok(layer)
    }

    /// Parses the text of a configuration file. `path` is for error messages.
    pub fn from_yaml(path: &str, text: &str) -> Result<Self> {
        let file = YamlFile { path, text };
        let mut root = yaml::parse(text).map_err(|error| file.syntax_error(&error))?;
        let mut layer = Self::default();
        match &mut root {
            Value::Null => {}
            Value::Mapping(mapping) => {
                let warnings =
                    phase1::translate(mapping).map_err(|cause| file.error("nodes", cause))?;
                layer.warnings.extend(warnings.iter().map(|warning| format!("{path}: {warning}")));
                layer.add_mapping(&file, "", mapping)?;
            }
            other => {
                let cause = format!("the file must hold keys and values, not {}", kind(other));
                let at = Source::File { path: path.to_owned(), line: Some(1) };
                return Err(ConfigError::Syntax { at, cause });
            }
        }
        Ok(layer)
    }

    /// Adds the entries of the mapping at `prefix` (empty, or ending in a dot).
    fn add_mapping(&mut self, file: &YamlFile<'_>, prefix: &str, mapping: &Mapping) -> Result<()> {
        for (name, value) in mapping {
            let name = scalar(name).unwrap_or_else(|| "?".to_owned());
            let key = format!("{prefix}{name}");
            let section = format!("{key}.");
            let inner_keys = keys_under(&section);
            if inner_keys.is_empty() {
                self.add_value(file, &key, value)?;
            } else if let Value::Mapping(inner) = value {
                self.add_mapping(file, &section, inner)?;
            } else if !value.is_null() {
                return Err(
                    file.error(&key, format!("must hold {inner_keys}, not {}", kind(value)))
                );
            }
        }
        Ok(())
    }

    fn add_value(&mut self, file: &YamlFile<'_>, key: &str, value: &Value) -> Result<()> {
        let at = file.source(key);
        match (known_key(&at, key)?, scalar(value)) {
            // A key without a value counts as unset.
            _ if value.is_null() => Ok(()),
            ("nodes", _) => self.insert(at, key, &file.nodes(value)?),
            (_, Some(text)) => self.insert(at, key, &text),
            (_, None) => {
                Err(file.error(key, format!("must be a single value, not {}", kind(value))))
            }
        }
    }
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

    fn syntax_error(&self, error: &YamlError) -> ConfigError {
        let at = |line| Source::File { path: self.path.to_owned(), line };
        let YamlError::Invalid(error) = error else {
            return ConfigError::Syntax { at: at(None), cause: error.to_string() };
        };
        // Remove the line number, because the source shows it already.
        let cause = error.to_string();
        let cause = cause.split(" at line ").next().unwrap_or(&cause);
        let cause =
            format!("this is not valid YAML: {cause}; check the indentation and the quotes there");
        ConfigError::Syntax { at: at(error.location().map(|location| location.line())), cause }
    }

    fn error(&self, key: &str, cause: String) -> ConfigError {
        ConfigError::Value { at: self.source(key), key: key.to_owned(), cause }
    }

    /// Returns the node list `value` in the form of `--peers`.
    fn nodes(&self, value: &Value) -> Result<String> {
        let Value::Mapping(mapping) = value else {
            let cause = format!(
                "must name each node and its address, such as `n1: 10.0.0.1:8081`, not {}",
                kind(value)
            );
            return Err(self.error("nodes", cause));
        };
        let entries = mapping.iter().map(|(name, value)| {
            let name = scalar(name).unwrap_or_default();
            let addresses =
                addresses(value).map_err(|it| self.error(&format!("nodes.{name}"), it))?;
            Ok(format!("{name}={addresses}"))
        });
        entries.process_results(|mut entries| entries.join(","))
    }
}

/// Returns a node's entry as `ADDRESS[/RAFT]`.
fn addresses(entry: &Value) -> Result<String, String> {
    let NodeMapping { address, raft } = match entry {
        Value::String(address) => NodeMapping { address: address.clone(), raft: Value::Null },
        Value::Mapping(_) => NodeMapping::deserialize(entry).map_err(|error| error.to_string())?,
        other => return Err(format!("must be HOST:PORT, not {}", kind(other))),
    };
    Endpoint::parse_or(&address, PORT_DEFAULT)?;
    match scalar(&raft) {
        Some(raft) => Ok(format!("{}/{raft}", address.trim_end_matches('/'))),
        None if raft.is_null() => Ok(address),
        None => Err(format!("raft must be PORT or HOST:PORT, not {}", kind(&raft))),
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
  # preset: lan
  preset: wan
log: {format: json, filter: debug}
";

    #[test]
    fn a_file_from_windows_is_read() {
        let text = "\u{feff}cluster: 2027.10\r\nlog: {format: json}\r\n";
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect_vec();
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [text.as_bytes(), &utf16] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(Layer::from_file(file.path()).unwrap().text("cluster"), Some("2027.10"));
        }
    }

    #[test]
    fn values_carry_file_and_line() {
        let layer = Layer::from_yaml("cluster.yaml", FILE).unwrap();
        let line = |key: &str| match layer.source(key) {
            Source::File { line, .. } => line.unwrap(),
            other => panic!("{other:?}"),
        };
        assert_eq!(line("cluster"), 2);
        assert_eq!(line("timings.preset"), 10);
        assert_eq!(line("log.filter"), 11);
        assert_eq!(layer.source("nodes").to_string(), "cluster.yaml line 3");
        let nodes = "n1=10.0.0.1:8081/10.0.0.1:5001,n2=10.0.0.2:8082,n3=10.0.0.3:8083";
        assert_eq!(layer.text("nodes"), Some(nodes));
    }

    #[test]
    fn file_errors_name_line_and_field() {
        let table = [
            (
                "log:\n  colour: red\n",
                "c.yaml line 2: unknown key `log.colour`; the keys here are log.format, log.filter",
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
        let error =
            Layer::from_yaml("c.yaml", "cluster: x\nlisten_on: y\n").unwrap_err().to_string();
        assert!(error.starts_with(
            "c.yaml line 2: unknown key `listen_on`; the keys here are cluster, id, "
        ));
        assert!(error.ends_with(", log, snapshots"), "{error}");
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
}
