//! Merges the sources of configuration and checks the result: flags override environment variables,
//! which override the file, which overrides the defaults. Errors name the source of the wrong
//! value. Begin with [`load`].

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

use super::merge::{Merge, Shown, show_patience, yes_or_no};
use super::nodes::{NodeEntry, Placement, place};
use super::raw::{ConfigError, Partial, key, scalar};
use super::source::{Source, Sourced};
use super::{Preset, ServeConfig, Snapshots};
use crate::ident::NodeName;
use crate::limits;
use crate::observe::log::check_filter;

/// The node name when none is given: right for a cluster of one.
const ID_DEFAULT: &str = "n1";
const CLUSTER_DEFAULT: &str = "stegcluster";
/// `{id}` stands for the node's name, so that nodes on one machine have different folders.
const DATA_DIR_DEFAULT: &str = "./data/{id}";
/// Smallest and largest default of `memory_mib`. The smallest is enough for photographs of 12
/// megapixels by every method. More than the largest would only allow larger pictures, which few
/// users need.
const USUAL_MEMORY_MIB: RangeInclusive<u64> = 512..=2048;
/// The default of `cover_cache_mib`, or a quarter of `memory_mib` if that is less. Enough for about
/// 30 photographs of 1920x1080, which take 9 MB each.
const COVER_CACHE_MIB_DEFAULT: u64 = 256;
/// At least this much of the node's memory must be left for requests.
const REQUESTS_MIB_MIN: u64 = 64;
const LOG_FILTER_DEFAULT: &str = "info";
/// The environment variable that names the configuration file if `--config` is not given.
pub const CONFIG_VARIABLE: &str = "STEGCLUSTER_CONFIG";

/// The settings from each source. Earlier sources override later ones.
#[derive(Debug, Clone, Default)]
pub struct Layers {
    pub flags: Partial,
    pub environment: Partial,
    pub file: Partial,
}

/// A valid configuration, and where its values come from.
#[derive(Debug, Clone, PartialEq)]
pub struct Resolved {
    pub config: ServeConfig,
    /// Every value but the node list, in the order of [`super::raw::SETTINGS`].
    pub shown: Vec<Shown>,
    /// Where the node list comes from; `None` if there is no list.
    pub nodes_source: Option<Source>,
    /// Warnings about settings that are valid but unusual.
    pub warnings: Vec<String>,
}

impl Resolved {
    /// Returns the configuration as a `cluster.yaml` that results in the same configuration.
    /// Comments show where each value comes from.
    pub fn to_yaml(&self) -> String {
        let mut yaml = String::new();
        let mut level = "";
        for shown in &self.shown {
            let (above, name) = shown.key.split_once('.').unwrap_or(("", shown.key));
            if above != level {
                if !above.is_empty() {
                    yaml += &format!("{above}:\n");
                }
                level = above;
            }
            let indent = if above.is_empty() { "" } else { "  " };
            let pair = format!("{indent}{name}: {}", quoted(&shown.value));
            yaml += &format!("{:<44} # {}\n", pair, shown.source);
            if shown.key == key::RAFT_LISTEN {
                self.nodes_to_yaml(&mut yaml);
            }
        }
        yaml
    }

    fn nodes_to_yaml(&self, yaml: &mut String) {
        let Some(source) = &self.nodes_source else { return };
        *yaml += &format!("{:<44} # {source}\n", "nodes:");
        for (name, address, raft) in self.config.nodes() {
            let name = quoted(name.as_str());
            let (address, raft) = (quoted(address), quoted(raft));
            *yaml += &format!("  {name}: {{address: {address}, raft: {raft}}}\n");
        }
    }
}

/// Returns `text` as a YAML scalar, with quotes only if YAML would otherwise read another text.
fn quoted(text: &str) -> String {
    let plain = text.is_empty() || {
        let safe = |c: char| c.is_ascii_alphanumeric() || "-_./:+".contains(c);
        let same = serde_yaml::from_str(text).ok().and_then(|value| scalar(&value));
        text.chars().all(safe) && same.as_deref() == Some(text)
    };
    // A JSON string is a YAML string.
    if plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

/// Reads the configuration file, and merges it with the flags and the environment.
///
/// `file` is the path from `--config`. Without it, `STEGCLUSTER_CONFIG` names the file.
///
/// # Errors
/// The file cannot be read, or a value is not valid.
pub fn load(
    flags: Partial,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Resolved, ConfigError> {
    let environment: Vec<_> = environment.into_iter().collect();
    let named = |(name, value): &&(String, String)| name == CONFIG_VARIABLE && !value.is_empty();
    let named = environment.iter().find(named).map(|(_, path)| Path::new(path));
    let file = match file.or(named) {
        Some(path) => Partial::from_file(path)?,
        None => Partial::default(),
    };
    resolve(&Layers { flags, environment: Partial::from_environment(environment)?, file })
}

/// Merges the layers and checks the result.
///
/// # Errors
/// A value is not valid, or does not fit the other values.
pub fn resolve(layers: &Layers) -> Result<Resolved, ConfigError> {
    let layers = [&layers.flags, &layers.environment, &layers.file];
    let mut merge = Merge::new(layers);
    let id: NodeName =
        merge.get(key::ID, ID_DEFAULT, |text| text.parse().map_err(|error| format!("{error}")))?;
    merge.id = id.to_string();
    let nodes = merge.nodes();
    check_id(&id, merge.given(key::ID), nodes)?;
    let placement = place(&id, nodes, merge.given(key::LISTEN), merge.given(key::RAFT_LISTEN))?;
    let Placement { listen, raft_listen, .. } = placement;
    merge.show(key::LISTEN, listen.value, listen.source);
    merge.show(key::RAFT_LISTEN, raft_listen.value, raft_listen.source);
    let preset: Preset = merge.word(key::PRESET, "lan")?;
    let solo_after = show_patience(Some(preset.solo_after()));
    let solo_after = merge.get(key::SOLO_AFTER, &solo_after, patience)?;
    let (memory_mib, cover_cache_mib) = memory(&mut merge)?;
    let patience_s = limits::PATIENCE.as_secs();
    let patience_s = merge.whole(key::PATIENCE_S, patience_s, 1..=limits::PATIENCE_S_MAX)?;
    let range = 1..=limits::CONNECTIONS_CONFIGURED_MAX;
    let connections_max =
        merge.whole(key::CONNECTIONS_MAX, limits::CLIENT_CONNECTIONS_MAX, range.clone())?;
    let each = limits::CLIENT_CONNECTIONS_PER_ADDRESS_MAX.min(connections_max);
    let snapshots = Snapshots::default();

    let config = ServeConfig {
        cluster_name: merge.get(key::CLUSTER, CLUSTER_DEFAULT, cluster_name)?,
        listen: listen.value,
        raft_listen: raft_listen.value,
        advertise: placement.advertise,
        raft_advertise: placement.raft_advertise,
        peers: placement.peers,
        data_dir: merge.get(key::DATA_DIR, DATA_DIR_DEFAULT, |text| match text {
            "" => Err("must name a folder".to_owned()),
            text => Ok(PathBuf::from(text)),
        })?,
        cover: merge.path(key::COVER)?,
        solo_after,
        supervise: merge.get(key::SUPERVISE, "false", yes_or_no)?,
        remote_admin: merge.get(key::REMOTE_ADMIN, "false", yes_or_no)?,
        public_url: merge.get(key::PUBLIC_URL, "", public_url)?,
        tokens: merge.path(key::TOKENS)?,
        security: merge.security()?,
        codec_threads: merge.whole(key::CODEC_THREADS, cores(), 1..=limits::CODEC_THREADS_MAX)?,
        memory_mib,
        cover_cache_mib,
        patience: Duration::from_secs(patience_s),
        connections_max,
        connections_per_client_max: merge.whole(key::CONNECTIONS_PER_CLIENT_MAX, each, range)?,
        log_format: merge.word(key::LOG_FORMAT, "text")?,
        log_filter: merge.get(key::LOG_FILTER, LOG_FILTER_DEFAULT, |text| {
            check_filter(text).map(|()| text.to_owned())
        })?,
        timings: merge.timings(preset, solo_after)?,
        snapshots: Snapshots {
            every_entries: merge.whole(
                key::SNAPSHOT_EVERY,
                snapshots.every_entries,
                1..=u64::MAX,
            )?,
            keep_entries: merge.whole(key::SNAPSHOT_KEEP, snapshots.keep_entries, 0..=u64::MAX)?,
        },
        id,
    };
    let warnings = layers.iter().flat_map(|layer| layer.warnings.iter().cloned());
    let warnings = warnings.chain(placement.warnings).collect();
    let nodes_source = nodes.map(|nodes| nodes.source.clone());
    Ok(Resolved { config, shown: merge.into_shown(), nodes_source, warnings })
}

/// Returns the memory of the node and the part of it that caches covers, in MiB.
fn memory(merge: &mut Merge<'_>) -> Result<(u64, u64), ConfigError> {
    let (least, most) = (limits::MEMORY_MIB_MIN, limits::MEMORY_MIB_MAX);
    let memory = merge.whole(key::MEMORY_MIB, usual_memory_mib(), least..=most)?;
    let usual = COVER_CACHE_MIB_DEFAULT.min(memory / 4);
    let covers = merge.whole(key::COVER_CACHE_MIB, usual, 0..=limits::COVER_CACHE_MIB_MAX)?;
    let others = limits::MEMORY_OWN_MIB + REQUESTS_MIB_MIN;
    let cause = format!(
        "cover_cache_mib ({covers}) must be at least {others} less than memory_mib ({memory}), \
         because the node itself and its requests need that much"
    );
    merge.require(covers + others <= memory, cause, &[key::COVER_CACHE_MIB, key::MEMORY_MIB])?;
    Ok((memory, covers))
}

/// Returns a quarter of the memory of the machine, container or service, within
/// [`USUAL_MEMORY_MIB`]. The rest is for other nodes on the same machine, and for the page cache,
/// which the database needs.
fn usual_memory_mib() -> u64 {
    let Ok(mut system) = System::new() else { return *USUAL_MEMORY_MIB.end() };
    system.refresh_memory();
    let pid = Pid::from_u32(std::process::id());
    let (only, details) = (ProcessesToUpdate::Some(&[pid]), ProcessRefreshKind::nothing());
    system.refresh_processes_specifics(only, false, details);
    // This includes limits of a service, such as systemd's `MemoryMax=`.
    let own = system.process(pid).and_then(Process::cgroup_limits);
    // A container may have a limit although the control groups inside it do not count memory.
    let group = own.or_else(|| system.cgroup_limits());
    let group = group.map_or(u64::MAX, |limits| limits.total_memory);
    let quarter = (system.total_memory().min(group) >> 20) / 4;
    quarter.clamp(*USUAL_MEMORY_MIB.start(), *USUAL_MEMORY_MIB.end())
}

/// Checks that the node list of a file contains this node. A list from `--peers` may contain only
/// the other nodes.
fn check_id(
    id: &NodeName,
    given: Option<&Sourced<String>>,
    nodes: Option<&Sourced<Vec<NodeEntry>>>,
) -> Result<(), ConfigError> {
    let Some(Sourced { value: nodes, source: list @ Source::File { .. } }) = nodes else {
        return Ok(());
    };
    // `place` refuses an empty list with a better message.
    if nodes.is_empty() || nodes.iter().any(|node| node.name == id.as_str()) {
        return Ok(());
    }
    let known: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    let at = given.map_or(list, |given| &given.source).clone();
    Err(ConfigError::UnknownNode { at, id: id.to_string(), known: known.join(", ") })
}

fn cluster_name(text: &str) -> Result<String, String> {
    let fits = (1..=limits::CLUSTER_NAME_MAX).contains(&text.chars().count());
    if fits && !text.contains(char::is_control) {
        Ok(text.to_owned())
    } else {
        Err(format!("must be 1 to {} printable characters", limits::CLUSTER_NAME_MAX))
    }
}

fn public_url(text: &str) -> Result<Option<String>, String> {
    match text.parse::<http::Uri>() {
        _ if text.is_empty() => Ok(None),
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(Some(text.to_owned())),
        _ => Err(format!("{text:?} is not a URL such as https://example.com/steg/")),
    }
}

fn patience(text: &str) -> Result<Option<Duration>, String> {
    if text == "never" {
        return Ok(None);
    }
    match humantime::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("must be more than nothing, or never".to_owned()),
        Ok(time) => Ok(Some(time)),
        Err(_) => Err(format!("{text:?} is no time with a unit, such as 5s or 1500ms, nor never")),
    }
}

/// Returns the default number of codec threads: one for each core. They have a low priority, so the
/// rest of the process still gets its share.
fn cores() -> usize {
    std::thread::available_parallelism()
        .map_or(1, |cores| cores.get().min(limits::CODEC_THREADS_MAX))
}

#[cfg(test)]
mod tests {
    //! Tests how the layers are merged and checked.

    use super::*;
    use crate::config::Timings;
    use crate::observe::log::LogFormat;

    const FILE: &str = "\
cluster: demo
nodes:
  n1: {address: 127.0.0.1:8081, raft: 127.0.0.1:5001}
  n3: 127.0.0.1:8083
data_dir: /var/lib/steg/{id}
solo_after: never
log: {format: json, filter: 'info,stegcluster::consensus::raft=debug'}
timings:
  probe_misses: 4
snapshots: {every_entries: 500, keep_entries: 0}
codec_threads: 3
";

    fn layers(flags: &[(&'static str, &str)], environment: &[(&str, &str)], file: &str) -> Layers {
        let mut layer = Partial::default();
        for (key, value) in flags {
            layer.flag(&format!("--{key}"), key, value).unwrap();
        }
        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Layers {
            flags: layer,
            environment: Partial::from_environment(environment).unwrap(),
            file: Partial::from_yaml("cluster.yaml", file).unwrap(),
        }
    }

    #[test]
    fn without_settings_the_node_is_a_cluster_of_one() {
        let resolved = resolve(&Layers::default()).unwrap();
        let config = &resolved.config;
        assert_eq!(config.id.as_str(), "n1");
        assert_eq!(config.listen.to_string(), "127.0.0.1:8081");
        assert_eq!(config.raft_listen.to_string(), "127.0.0.1:5001");
        assert_eq!(config.data_dir, PathBuf::from("./data/n1"));
        assert_eq!(config.solo_after, Some(Duration::from_secs(5)));
        assert_eq!((config.timings, config.snapshots), (Timings::default(), Snapshots::default()));
        assert!(config.peers.is_empty() && config.codec_threads >= 1 && config.cover.is_none());
        assert!(resolved.shown.iter().all(|shown| !matches!(shown.source, Source::File { .. })));
        assert!(resolved.warnings.is_empty(), "{:?}", resolved.warnings);
    }

    #[test]
    fn all_settings_of_a_file_are_used() {
        let config = resolve(&layers(&[("id", "n3")], &[], FILE)).unwrap().config;
        assert_eq!(config.cluster_name, "demo");
        assert_eq!(config.raft_listen.to_string(), "127.0.0.1:5003");
        assert_eq!(config.peers[0].http_addr, "127.0.0.1:8081");
        assert_eq!(config.data_dir, PathBuf::from("/var/lib/steg/n3"));
        assert_eq!((config.solo_after, config.codec_threads), (None, 3));
        assert_eq!(config.log_format, LogFormat::Json);
        assert_eq!(config.timings.probe_misses, 4);
        assert_eq!(config.snapshots, Snapshots { every_entries: 500, keep_entries: 0 });
    }

    #[test]
    fn flags_override_environment_overrides_file_overrides_defaults() {
        let listen = "127.0.0.1:9001";
        let environment = [("STEGCLUSTER_CLUSTER", "from-env"), ("STEGCLUSTER_ID", "n3")];
        let mut given = layers(&[], &environment, FILE);
        assert_eq!(resolve(&given).unwrap().config.cluster_name, "from-env");
        given.flags = layers(&[("cluster", "from-flag"), ("listen", listen)], &[], "").flags;
        let resolved = resolve(&given).unwrap();
        assert_eq!(resolved.config.cluster_name, "from-flag");
        assert_eq!(resolved.config.id.as_str(), "n3");
        let source = |key: &str| {
            let shown = resolved.shown.iter().find(|shown| shown.key == key);
            shown.unwrap_or_else(|| panic!("{key} is not shown")).source.to_string()
        };
        assert_eq!(source(key::CLUSTER), "--cluster");
        assert_eq!(source(key::ID), "STEGCLUSTER_ID");
        assert_eq!(source(key::LISTEN), "--listen");
        assert_eq!(source(key::PROBE_MISSES), "cluster.yaml line 9");
        assert_eq!(source(key::COVER), "default");
    }

    #[test]
    fn every_setting_is_shown_once() {
        use super::super::raw::SETTINGS;
        let resolved = resolve(&Layers::default()).unwrap();
        let shown: Vec<&str> = resolved.shown.iter().map(|shown| shown.key).collect();
        let settings = SETTINGS.iter().map(|setting| setting.key);
        let expected: Vec<&str> = settings.filter(|key| *key != key::NODES).collect();
        assert_eq!(shown, expected);
    }

    #[test]
    fn printed_configuration_can_be_read_back() {
        for given in [
            Layers::default(),
            layers(&[("id", "n1")], &[], FILE),
            layers(&[("cluster", "1e3")], &[], ""),
            layers(&[("cluster", "a \"b\": #c")], &[("STEGCLUSTER_COVER", "my cover.png")], ""),
            layers(&[("nodes", "n1=[::1]:8081,n2=[::1]:8082/9"), ("solo_after", "1m 5s")], &[], ""),
        ] {
            let first = resolve(&given).unwrap();
            let yaml = first.to_yaml();
            let file = Partial::from_yaml("printed.yaml", &yaml).unwrap();
            let again = resolve(&Layers { file, ..Layers::default() }).unwrap();
            assert_eq!(first.config, again.config, "{yaml}");
        }
    }

    #[test]
    fn errors_about_values_name_the_source_and_the_fix() {
        let table = [
            (key::ID, "n 1", "--id: id: the name \"n 1\" must be 1 to 64"),
            (key::CLUSTER, "", "--cluster: cluster: must be 1 to 64 printable"),
            (key::DATA_DIR, "", "--data_dir: data_dir: must name a folder"),
            (key::COVER, "", "--cover: cover: must name a file"),
            (
                key::SOLO_AFTER,
                "5",
                "--solo_after: solo_after: \"5\" is no time with a unit, such as 5s",
            ),
            (
                key::SOLO_AFTER,
                "1s",
                "--solo_after: solo_after: solo_after = 1s must be over election_timeout_max_ms = 2000",
            ),
            (
                key::SUPERVISE,
                "maybe",
                "--supervise: supervise: \"maybe\" is neither true nor false",
            ),
            (key::CODEC_THREADS, "0", "\"0\" is no whole number from 1 to 1024"),
            (key::LOG_FORMAT, "xml", "unknown variant `xml`, expected `text` or `json`"),
            (key::LOG_FILTER, "inof", "\"inof\" is no level"),
            (key::LOG_FILTER, "a=b=c", "--log.filter: log.filter: "),
            (key::LOG_FILTER, "a[b]=info", "\"a[b]=info\" names a span"),
            (key::SNAPSHOT_EVERY, "0", "from 1 to"),
            (key::CAMPAIGN_SPACING_MS, "299", "\"299\" is no whole number from 300 to 3600000"),
            (
                key::HEARTBEAT_INTERVAL_MS,
                "334",
                "timings.heartbeat_interval_ms: heartbeat_interval_ms * 3 = 1002 must be under \
             election_timeout_min_ms = 1000, or one late heartbeat starts an election",
            ),
            (
                key::ELECTION_TIMEOUT_MIN_MS,
                "200",
                "--timings.election_timeout_min_ms: timings.election_timeout_min_ms: probe_misses *",
            ),
            (key::ELECTION_TIMEOUT_MAX_MS, "1000", "= 1000 must be under election_timeout_max_ms"),
            (
                key::ELECTION_TIMEOUT_MAX_MS,
                "9000",
                "timings.election_timeout_max_ms: solo_after = 5s must be over",
            ),
            (key::PROBE_MISSES, "20", "= 1500 must be under election_timeout_min_ms = 1000"),
            (
                key::PROBE_TIMEOUT_MS,
                "999",
                "--timings.probe_timeout_ms: timings.probe_timeout_ms: probe_misses *",
            ),
        ];
        for (key, value, expected) in table {
            let error = resolve(&layers(&[(key, value)], &[], "")).unwrap_err().to_string();
            assert!(error.contains(expected), "{key}={value}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn heartbeats_suit_an_election_timeout_that_is_set_alone() {
        for (least, beat) in [("500", 125), ("900", 225), ("1000", 250), ("1900", 250)] {
            let given = layers(&[(key::ELECTION_TIMEOUT_MIN_MS, least)], &[], "");
            let timings = resolve(&given).unwrap().config.timings;
            assert_eq!(timings.heartbeat_interval_ms, beat, "{least}");
        }
    }

    #[test]
    fn node_missing_in_the_files_list_is_an_error() {
        let error = resolve(&layers(&[("id", "n2")], &[], FILE)).unwrap_err().to_string();
        assert_eq!(
            error,
            "--id: node `n2` is not among the configured nodes (n1, n3); say which of them this is with --id"
        );
        let error = resolve(&layers(&[], &[], "nodes: {a: 'x:8081'}")).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 1: node `n1` is not among"), "{error}");
    }

    #[test]
    fn an_empty_node_list_is_refused() {
        let error = resolve(&layers(&[], &[], "nodes: {}")).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 1: nodes: names no node"), "{error}");
    }

    #[test]
    fn node_list_of_a_flag_replaces_the_list_of_the_file() {
        let given = layers(&[("id", "x"), ("nodes", "y=127.0.0.1:9000")], &[], FILE);
        let peers = resolve(&given).unwrap().config.peers;
        let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
        assert_eq!(names, ["y"]);
    }

    #[test]
    fn the_file_of_a_flag_beats_the_one_of_the_environment() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("c.yaml");
        std::fs::write(&path, "cluster: from-flag\n").unwrap();
        let variable = ("STEGCLUSTER_CONFIG".to_owned(), "/nowhere/c.yaml".to_owned());
        let resolved = load(Partial::default(), Some(&path), [variable.clone()]).unwrap();
        assert_eq!(resolved.config.cluster_name, "from-flag");
        let error = load(Partial::default(), None, [variable]).unwrap_err().to_string();
        assert!(error.starts_with("/nowhere/c.yaml: No such file"), "{error}");
    }

    #[test]
    fn a_file_error_names_its_line() {
        let file = "log:\n  format: text\ntimings:\n  probe_misses: 99\n";
        let error = resolve(&layers(&[], &[], file)).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 4: timings.probe_misses: "), "{error}");
    }

    #[test]
    fn preset_sets_the_defaults_of_all_timings() {
        let resolved =
            resolve(&layers(&[(key::PRESET, "wan"), (key::PROBE_INTERVAL_MS, "200")], &[], ""))
                .unwrap();
        let wan = Preset::Wan.timings();
        assert_eq!(resolved.config.timings, Timings { probe_interval_ms: 200, ..wan });
        assert_eq!(resolved.config.solo_after, Some(Preset::Wan.solo_after()));
        assert!(resolved.to_yaml().contains("preset: wan"));
        let error = resolve(&layers(&[(key::PRESET, "moon")], &[], "")).unwrap_err().to_string();
        assert!(error.contains("unknown variant `moon`, expected `lan` or `wan`"), "{error}");
    }
}
