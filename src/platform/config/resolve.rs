//! Merges the config layers and validates the result. Errors name the source of the invalid value.
//! Start at [`load`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

use super::join::NetworkSettings;
use super::merge::{LayerMerger, ResolvedValue, format_solo_after, parse_bool};
use super::nodes::{NodeEntry, Topology, can_bind};
use super::raw::{ConfigError, Layer, key, scalar};
use super::saved::{SavedSettings, flag};
use super::source::{Result, Source, SourcedValue};
use super::{ServeConfig, SnapshotConfig, TimingPreset};
use crate::datadir::DataDirError;
use crate::observe::log::check_filter;
use crate::user_dirs::UserDirs;

/// The cluster's name, unless the setting `cluster` gives one.
pub const CLUSTER_DEFAULT: &str = "stegcluster";
/// Bounds on the default `memory_mib`. The lower bound fits a 12 MP photo with any method. The
/// upper bound fits a JPEG of 200 MP.
const DEFAULT_MEMORY_MIB: RangeInclusive<u64> = 512..=4096;
/// The default cover cache size, capped at a quarter of `memory_mib`. Holds a JPEG of 100 MP.
const COVER_CACHE_MIB_DEFAULT: u64 = 512;
/// At least this much of the node's memory must be left for requests.
const REQUESTS_MIB_MIN: u64 = 64;
const LOG_FILTER_DEFAULT: &str = "info";
/// The environment variable that names the configuration file if `--config` is not given.
pub const CONFIG_VARIABLE: &str = "STEGCLUSTER_CONFIG";

/// The settings from each source. Earlier sources override later ones.
#[derive(Debug, Clone, Default)]
pub struct Layers {
    pub flags: Layer,
    pub environment: Layer,
    pub file: Layer,
    /// Where a node keeps its data by default.
    pub user_dirs: UserDirs,
}

/// A valid configuration, and where its values come from.
#[derive(Debug, Clone, PartialEq)]
pub struct ResolvedConfig {
    pub config: ServeConfig,
    /// Every value but the node list, in the order of [`super::raw::SETTINGS`].
    pub values: Vec<ResolvedValue>,
    /// Where the node list comes from; `None` if there is no list.
    pub nodes_source: Option<Source>,
    /// False if neither a setting nor a home directory gives the node a data directory.
    has_data_dir: bool,
    /// Warnings about settings that are valid but unusual.
    pub warnings: Vec<String>,
}

impl ResolvedConfig {
    /// Checks that the node has a data directory. Only a start needs one.
    ///
    /// # Errors
    /// No setting names one, and there is no home directory.
    pub fn require_data_dir(&self) -> Result<()> {
        if self.has_data_dir { Ok(()) } else { Err(ConfigError::NoHome) }
    }

    /// Returns the restrictions that only the last start gave, each as a flag.
    pub fn kept_flags(&self) -> Vec<String> {
        let kept = self.values.iter().filter(|entry| entry.source == Source::Saved);
        kept.map(|entry| flag(entry.key, &entry.value)).collect()
    }

    /// Renders the configuration as a loadable `cluster.yaml`, with each value's source in a
    /// comment.
    pub fn to_yaml(&self) -> String {
        let mut yaml = String::new();
        let mut current = "";
        for entry in &self.values {
            let (section, name) = entry.key.split_once('.').unwrap_or(("", entry.key));
            if section != current && !section.is_empty() {
                yaml += &format!("{section}:\n");
            }
            current = section;
            let indent = if section.is_empty() { "" } else { "  " };
            let pair = format!("{indent}{name}: {}", quoted(&entry.value));
            yaml += &format!("{:<44} # {}\n", pair, entry.source);
            if entry.key == key::RAFT_LISTEN {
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
            let address = quoted(address);
            let raft = quoted(raft);
            *yaml += &format!("  {name}: {{address: {address}, raft: {raft}}}\n");
        }
    }
}

/// Formats `text` as a YAML scalar, quoted only if necessary.
pub fn quoted(text: &str) -> String {
    let plain = text.is_empty() || {
        let safe = |c: char| c.is_ascii_alphanumeric() || "-_./:+".contains(c);
        let same = serde_yaml::from_str(text).ok().and_then(|value| scalar(&value));
        text.chars().all(safe) && same.as_deref() == Some(text)
    };
    // Use JSON quoting, which is also valid YAML.
    if plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

/// Reads the configuration file, and merges it with the flags and the environment.
///
/// `file` is the path from `--config`. Without it, `STEGCLUSTER_CONFIG` names the file.
///
/// # Errors
/// The file cannot be read, or a value is not valid.
pub fn load(
    flags: Layer,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<ResolvedConfig> {
    resolve(&read_layers(flags, file, environment)?)
}

/// Returns the data directory that `environment` or its configuration file names, if there is one.
///
/// # Errors
/// The configuration file cannot be read, or it is unclear which directory is meant.
pub fn configured_data_dir(environment: Vec<(String, String)>) -> Result<Option<PathBuf>> {
    let layers = read_layers(Layer::default(), None, environment)?;
    let mut merge = LayerMerger::new([&layers.flags, &layers.environment, &layers.file]);
    match merge.lookup(key::DATA_DIR) {
        Some(_) => Ok(Some(merge.data_dir(&layers.user_dirs)?.dir)),
        None if layers.user_dirs.nodes.is_none() => Err(ConfigError::NoHome),
        None => Ok(None),
    }
}

/// Like [`load`], but only reads the layers.
///
/// # Errors
/// The file cannot be read, or a node list is invalid.
pub fn read_layers(
    flags: Layer,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Layers> {
    let environment: Vec<_> = environment.into_iter().collect();
    let from_env = |(name, value): &&(String, String)| name == CONFIG_VARIABLE && !value.is_empty();
    let from_env = environment.iter().find(from_env).map(|(_, path)| Path::new(path));
    let file = match file.or(from_env) {
        Some(path) => Layer::from_file(path)?,
        None => Layer::default(),
    };
    let variable = |wanted: &str| environment.iter().find(|(name, _)| name == wanted);
    let user_dirs = UserDirs::from_variables(|name| Some(variable(name)?.1.as_str().into()));
    Ok(Layers { flags, environment: Layer::from_environment(environment)?, file, user_dirs })
}

/// Merges the layers and checks the result.
///
/// # Errors
/// A value is invalid, or inconsistent with another value.
pub fn resolve(layers: &Layers) -> Result<ResolvedConfig> {
    let user_dirs = &layers.user_dirs;
    let layers = [&layers.flags, &layers.environment, &layers.file];
    let mut merge = LayerMerger::new(layers);
    let node = merge.data_dir(user_dirs)?;
    check_id(&node.id, merge.lookup(key::ID), merge.nodes())?;
    let saved = saved_settings(&mut merge, &node.dir)?;
    let saved_layer = saved.layer();
    merge.add_layer(&saved_layer);
    let member = saved.member.as_ref();
    let cluster = member.map_or(CLUSTER_DEFAULT, |member| &member.cluster);
    let cluster_name = merge.get(key::CLUSTER, cluster, cluster_name)?;
    let NetworkSettings { entry, hints, topology } = merge.network(&node, member)?;
    let Topology { listen, raft_listen, .. } = topology;
    check_kept_address(key::LISTEN, &listen)?;
    check_kept_address(key::RAFT_LISTEN, &raft_listen)?;
    merge.record(key::LISTEN, listen.value, listen.source);
    merge.record(key::RAFT_LISTEN, raft_listen.value, raft_listen.source);
    let preset: TimingPreset = merge.variant(key::PRESET, "lan")?;
    let solo_after = format_solo_after(Some(preset.solo_after()));
    let solo_after = merge.get(key::SOLO_AFTER, &solo_after, parse_solo_after)?;
    let available = AvailableMemory::of_this_process();
    let MemorySettings { memory_mib, cover_cache_mib } = memory(&mut merge, available)?;
    let timeout_s = limits::QUEUE_TIMEOUT.as_secs();
    let timeout_s =
        merge.integer(key::QUEUE_TIMEOUT_S, timeout_s, 1..=limits::QUEUE_TIMEOUT_S_MAX)?;
    let range = 1..=limits::CONNECTIONS_CONFIGURED_MAX;
    let affordable = (memory_mib * limits::CLIENT_CONNECTIONS_PER_MIB) as usize;
    let connections_max = limits::CLIENT_CONNECTIONS_MAX.min(affordable);
    let connections_max = merge.integer(key::CONNECTIONS_MAX, connections_max, range.clone())?;
    let per_ip = limits::CLIENT_CONNECTIONS_PER_ADDRESS_MAX.min(connections_max);
    let SnapshotConfig { every_entries, keep_entries } = SnapshotConfig::default();

    let mut config = ServeConfig {
        cluster_name,
        listen: listen.value,
        raft_listen: raft_listen.value,
        advertise: topology.advertise,
        raft_advertise: topology.raft_advertise,
        peers: topology.peers,
        hints,
        entry,
        data_dir: node.dir,
        is_temporary: false,
        restricting_settings: BTreeMap::new(),
        cover: merge.path(key::COVER)?,
        solo_after,
        supervise: merge.get(key::SUPERVISE, "false", parse_bool)?,
        open: merge.get(key::OPEN, "false", parse_bool)?,
        public_url: merge.get(key::PUBLIC_URL, "", public_url)?,
        tokens: merge.path(key::TOKENS)?,
        security: merge.security()?,
        codec_threads: merge.integer(key::CODEC_THREADS, cores(), 1..=limits::CODEC_THREADS_MAX)?,
        memory_mib,
        cover_cache_mib,
        queue_timeout: Duration::from_secs(timeout_s),
        connections_max,
        connections_per_client_max: merge.integer(
            key::CONNECTIONS_PER_CLIENT_MAX,
            per_ip,
            range,
        )?,
        log_format: merge.variant(key::LOG_FORMAT, "text")?,
        log_filter: merge.get(key::LOG_FILTER, LOG_FILTER_DEFAULT, |text| {
            check_filter(text).map(|()| text.to_owned())
        })?,
        timings: merge.timings(preset, solo_after)?,
        snapshots: SnapshotConfig {
            every_entries: merge.integer(key::SNAPSHOT_EVERY, every_entries, 1..=u64::MAX)?,
            keep_entries: merge.integer(key::SNAPSHOT_KEEP, keep_entries, 0..=u64::MAX)?,
        },
        id: node.id,
    };
    check_scheme(&config, merge.nodes())?;
    config.restricting_settings = merge.restricting_settings(&config);
    let warnings = layers.iter().flat_map(|layer| layer.warnings.iter().cloned());
    let warnings = warnings.chain(topology.warnings).chain(available.warning(memory_mib)).collect();
    let nodes_source = merge.nodes().map(|nodes| nodes.source.clone());
    let has_data_dir = user_dirs.nodes.is_some() || merge.lookup(key::DATA_DIR).is_some();
    Ok(ResolvedConfig { config, values: merge.into_values(), nodes_source, has_data_dir, warnings })
}

/// Reads what the node in `dir` has saved. Fails if `dir` is a broken link, or if the restrictions
/// are unknown and the user does not accept that.
fn saved_settings(merge: &mut LayerMerger<'_>, dir: &Path) -> Result<SavedSettings> {
    if let (Ok(target), false) = (dir.read_link(), dir.exists()) {
        let cause = format!(
            "this node's data was in {}, which is gone. Bring it back, or correct the link {}. To go \
             on without that ledger, see `stegcluster start-over --help`",
            target.display(),
            dir.display()
        );
        return Err(ConfigError::in_data_dir(cause));
    }
    let may_loosen = merge.get(key::ALLOW_LESS_PROTECTION, "false", parse_bool)?;
    match SavedSettings::load(dir) {
        Err(error @ DataDirError::Corrupt { .. }) if !may_loosen => {
            let cause = format!(
                "{error}, so this node's restrictions are unknown. Start once with \
                 --allow-less-protection, and with every flag that the node had. Without a node \
                 list, also give --join and the address of a member"
            );
            Err(ConfigError::in_data_dir(cause))
        }
        // The node explains why it cannot read its directory, and does not start.
        loaded => Ok(loaded.unwrap_or_default()),
    }
}

/// Fails if the node was bound to an address that this machine does not have now.
fn check_kept_address(key: &str, listen: &SourcedValue<SocketAddr>) -> Result<()> {
    let ip = listen.value.ip();
    if listen.source != Source::Saved || can_bind(ip) {
        return Ok(());
    }
    let cause = format!(
        "this node listens only on {ip}, and this machine does not have that address now. Connect \
         that network, or start with {}. To listen on every network, start once with {} \
         --allow-less-protection",
        flag(key, "NEW_ADDRESS"),
        flag(key, "0.0.0.0")
    );
    Err(ConfigError::Nodes { at: Source::Saved, cause })
}

/// Fails if the node list promises TLS, and this node has none.
fn check_scheme(config: &ServeConfig, list: Option<&SourcedValue<Vec<NodeEntry>>>) -> Result<()> {
    let mut nodes = list.into_iter().flat_map(|list| &list.value);
    match nodes.find(|node| node.address.starts_with("https://")) {
        Some(node) if config.security.tls.is_none() => {
            let cause = "an address begins with https://, but this node has no certificate; add --tls-dir, or write http://";
            Err(ConfigError::Nodes { at: node.source.clone(), cause: cause.to_owned() })
        }
        Some(_) | None => Ok(()),
    }
}

/// The node's memory, and the part of it that caches covers.
struct MemorySettings {
    memory_mib: u64,
    cover_cache_mib: u64,
}

fn memory(merge: &mut LayerMerger<'_>, available: AvailableMemory) -> Result<MemorySettings> {
    let min = limits::MEMORY_MIB_MIN;
    let max = limits::MEMORY_MIB_MAX;
    let memory = merge.integer(key::MEMORY_MIB, available.default_mib(), min..=max)?;
    let default = COVER_CACHE_MIB_DEFAULT.min(memory / 4);
    let covers = merge.integer(key::COVER_CACHE_MIB, default, 0..=limits::COVER_CACHE_MIB_MAX)?;
    let reserved = limits::MEMORY_RESERVED_MIB + REQUESTS_MIB_MIN;
    let cause = format!(
        "cover_cache_mib ({covers}) must be at least {reserved} less than memory_mib ({memory}), \
         because the node itself and its requests need that much"
    );
    merge.require(covers + reserved <= memory, cause, &[key::COVER_CACHE_MIB, key::MEMORY_MIB])?;
    Ok(MemorySettings { memory_mib: memory, cover_cache_mib: covers })
}

/// How much memory there is for this process. An unknown amount is `u64::MAX`.
#[derive(Clone, Copy)]
struct AvailableMemory {
    host_mib: u64,
    /// The limit of the process's cgroup.
    limit_mib: u64,
}

impl AvailableMemory {
    fn of_this_process() -> Self {
        let Ok(mut system) = System::new() else {
            return Self { host_mib: u64::MAX, limit_mib: u64::MAX };
        };
        system.refresh_memory();
        let pid = Pid::from_u32(std::process::id());
        let this_process = ProcessesToUpdate::Some(&[pid]);
        let details = ProcessRefreshKind::nothing();
        system.refresh_processes_specifics(this_process, false, details);
        // The process's cgroup reflects service limits, such as systemd's `MemoryMax=`.
        let own = system.process(pid).and_then(Process::cgroup_limits);
        // Fall back to the container's limit if the process's cgroup has no memory accounting.
        let group = own.or_else(|| system.cgroup_limits());
        let limit_mib = group.map_or(u64::MAX, |limits| limits.total_memory >> 20);
        Self { host_mib: system.total_memory() >> 20, limit_mib }
    }

    /// Returns the default of `memory_mib`: a quarter of the host's memory, clamped to
    /// [`DEFAULT_MEMORY_MIB`]. The rest is left for the page cache and for other nodes on the host.
    /// Of a container's limit, a node leaves only a quarter.
    fn default_mib(self) -> u64 {
        let on_host =
            (self.host_mib / 4).clamp(*DEFAULT_MEMORY_MIB.start(), *DEFAULT_MEMORY_MIB.end());
        on_host.min(self.limit_mib / 4 * 3).max(limits::MEMORY_MIB_MIN)
    }

    /// Returns a warning if a node may use more memory than its cgroup allows.
    fn warning(self, memory_mib: u64) -> Option<String> {
        let limit_mib = self.limit_mib;
        (memory_mib > limit_mib).then(|| {
            format!(
                "memory_mib is {memory_mib}, but this process is limited to {limit_mib} MiB, so the \
                 kernel may kill it. Raise that limit, or lower memory_mib (its minimum is {})",
                limits::MEMORY_MIB_MIN
            )
        })
    }
}

/// Checks that the node list of a file contains this node. A list from `--peers` may contain only
/// the other nodes.
fn check_id(
    id: &NodeName,
    input: Option<&SourcedValue<String>>,
    nodes: Option<&SourcedValue<Vec<NodeEntry>>>,
) -> Result<()> {
    let Some(SourcedValue { value: nodes, source: list @ Source::File { .. } }) = nodes else {
        return Ok(());
    };
    // `resolve_topology` rejects an empty list with a better message.
    if nodes.is_empty() || nodes.iter().any(|node| node.name == id.as_str()) {
        return Ok(());
    }
    let known: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    let at = input.map_or(list, |input| &input.source).clone();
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

fn parse_solo_after(text: &str) -> Result<Option<Duration>, String> {
    if text == "never" {
        return Ok(None);
    }
    match stegcluster_api::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("must be positive, or never".to_owned()),
        Ok(time) => Ok(Some(time)),
        Err(_) => Err(format!("{text:?} is not a duration, such as 5s or 1500ms, or never")),
    }
}

/// Returns the default number of codec threads: one per core. They run at low priority, so they do
/// not starve other threads.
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
log: {format: json, filter: 'info,stegcluster_cluster::raft=debug'}
timings:
  probe_misses: 4
snapshots: {every_entries: 500, keep_entries: 0}
codec_threads: 3
";

    fn layers(flags: &[(&'static str, &str)], environment: &[(&str, &str)], file: &str) -> Layers {
        let mut layer = Layer::default();
        for (key, value) in flags {
            layer.flag(&format!("--{key}"), key, value).unwrap();
        }
        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Layers {
            flags: layer,
            environment: Layer::from_environment(environment).unwrap(),
            file: Layer::from_yaml("cluster.yaml", file).unwrap(),
            user_dirs: UserDirs::default(),
        }
    }

    #[test]
    fn without_settings_the_node_is_a_cluster_of_one() {
        let resolved = resolve(&Layers::default()).unwrap();
        let config = &resolved.config;
        assert_eq!(config.id.as_str(), "n1");
        assert_eq!(config.listen.to_string(), "127.0.0.1:8081");
        assert_eq!(config.raft_listen.to_string(), "127.0.0.1:5001");
        assert!(resolved.require_data_dir().is_err());
        assert_eq!(config.solo_after, Some(Duration::from_secs(5)));
        assert_eq!(
            (config.timings, config.snapshots),
            (Timings::default(), SnapshotConfig::default())
        );
        assert!(config.peers.is_empty() && config.codec_threads >= 1 && config.cover.is_none());
        assert!(resolved.values.iter().all(|entry| !matches!(entry.source, Source::File { .. })));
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
        assert_eq!(config.snapshots, SnapshotConfig { every_entries: 500, keep_entries: 0 });
    }

    #[test]
    fn flags_override_environment_overrides_file_overrides_defaults() {
        let listen = "127.0.0.1:9001";
        let environment = [("STEGCLUSTER_DATA_DIR", "/from-env"), ("STEGCLUSTER_ID", "n3")];
        let mut input = layers(&[], &environment, FILE);
        assert_eq!(resolve(&input).unwrap().config.data_dir.to_str(), Some("/from-env"));
        input.flags = layers(&[("data_dir", "/from-flag"), ("listen", listen)], &[], "").flags;
        let resolved = resolve(&input).unwrap();
        assert_eq!(resolved.config.data_dir.to_str(), Some("/from-flag"));
        assert_eq!(resolved.config.id.as_str(), "n3");
        let source = |key: &str| {
            let entry = resolved.values.iter().find(|entry| entry.key == key);
            entry.unwrap_or_else(|| panic!("{key} is not shown")).source.to_string()
        };
        assert_eq!(source(key::DATA_DIR), "--data_dir");
        assert_eq!(source(key::ID), "STEGCLUSTER_ID");
        assert_eq!(source(key::LISTEN), "--listen");
        assert_eq!(source(key::PROBE_MISSES), "cluster.yaml line 9");
        assert_eq!(source(key::COVER), "default");
    }

    #[test]
    fn every_setting_is_shown_once() {
        use super::super::raw::SETTINGS;
        let resolved = resolve(&Layers::default()).unwrap();
        let entry: Vec<&str> = resolved.values.iter().map(|entry| entry.key).collect();
        let settings = SETTINGS.iter().map(|setting| setting.key);
        let expected: Vec<&str> = settings.filter(|key| *key != key::NODES).collect();
        assert_eq!(entry, expected);
    }

    #[test]
    fn printed_configuration_can_be_read_back() {
        for input in [
            Layers::default(),
            layers(&[("id", "n1")], &[], FILE),
            layers(&[("cluster", "1e3")], &[], ""),
            layers(&[("cluster", "a \"b\": #c")], &[("STEGCLUSTER_DATA_DIR", "my data")], ""),
            layers(&[("nodes", "n1=[::1]:8081,n2=[::1]:8082/9"), ("solo_after", "1m 5s")], &[], ""),
        ] {
            let mut first = resolve(&input).unwrap();
            let yaml = first.to_yaml();
            let file = Layer::from_yaml("printed.yaml", &yaml).unwrap();
            let second = resolve(&Layers { file, ..Layers::default() }).unwrap();
            // The printed file states the default listen addresses, which makes them restrictions.
            first.config.restricting_settings.clone_from(&second.config.restricting_settings);
            assert_eq!(first.config, second.config, "{yaml}");
        }
    }

    #[test]
    fn errors_about_values_name_the_source_and_the_fix() {
        let table = [
            (key::ID, "n 1", "--id: id: the name \"n 1\" must be 1 to 64"),
            (key::CLUSTER, "", "--cluster: cluster: must be 1 to 64 printable"),
            (key::DATA_DIR, "", "--data_dir: data_dir: must name a directory"),
            (key::COVER, "", "--cover: cover: must name a file"),
            (key::SOLO_AFTER, "5", "--solo_after: solo_after: \"5\" is not a duration, such as 5s"),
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
            (key::CODEC_THREADS, "0", "\"0\" is not an integer from 1 to 1024"),
            (key::LOG_FORMAT, "xml", "unknown variant `xml`, expected `text` or `json`"),
            (key::LOG_FILTER, "inof", "\"inof\" is not a log level"),
            (key::LOG_FILTER, "a=b=c", "--log.filter: log.filter: "),
            (key::LOG_FILTER, "a[b]=info", "\"a[b]=info\" names a span"),
            (key::SNAPSHOT_EVERY, "0", "from 1 to"),
            (key::CAMPAIGN_SPACING_MS, "299", "\"299\" is not an integer from 300 to 3600000"),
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
    fn default_heartbeat_follows_the_election_timeout() {
        for (min, heartbeat) in [("500", 125), ("900", 225), ("1000", 250), ("1900", 250)] {
            let input = layers(&[(key::ELECTION_TIMEOUT_MIN_MS, min)], &[], "");
            let timings = resolve(&input).unwrap().config.timings;
            assert_eq!(timings.heartbeat_interval_ms, heartbeat, "{min}");
        }
    }

    #[test]
    fn node_missing_in_the_files_list_is_an_error() {
        let error = resolve(&layers(&[("id", "n2")], &[], FILE)).unwrap_err().to_string();
        assert_eq!(
            error,
            "--id: node `n2` is not among the configured nodes (n1, n3); select one with --id"
        );
        let error = resolve(&layers(&[], &[], "nodes: {a: 'x:8081'}")).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 1: node `n1` is not among"), "{error}");
    }

    #[test]
    fn empty_node_list_is_rejected() {
        let error = resolve(&layers(&[], &[], "nodes: {}")).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 1: nodes: names no node"), "{error}");
    }

    #[test]
    fn node_list_of_a_flag_replaces_the_list_of_the_file() {
        let input = layers(&[("id", "x"), ("nodes", "y=127.0.0.1:9000")], &[], FILE);
        let peers = resolve(&input).unwrap().config.peers;
        let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
        assert_eq!(names, ["y"]);
    }

    #[test]
    fn config_flag_overrides_the_environment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.yaml");
        std::fs::write(&path, "cluster: from-flag\n").unwrap();
        let variable = ("STEGCLUSTER_CONFIG".to_owned(), "/nowhere/c.yaml".to_owned());
        let resolved = load(Layer::default(), Some(&path), [variable.clone()]).unwrap();
        assert_eq!(resolved.config.cluster_name, "from-flag");
        let error = load(Layer::default(), None, [variable]).unwrap_err().to_string();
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
        let wan = TimingPreset::Wan.timings();
        assert_eq!(resolved.config.timings, Timings { probe_interval_ms: 200, ..wan });
        assert_eq!(resolved.config.solo_after, Some(TimingPreset::Wan.solo_after()));
        assert!(resolved.to_yaml().contains("preset: wan"));
        let error = resolve(&layers(&[(key::PRESET, "moon")], &[], "")).unwrap_err().to_string();
        assert!(error.contains("unknown variant `moon`, expected `lan` or `wan`"), "{error}");
    }

    #[test]
    fn default_memory_follows_the_limit_of_a_container() {
        for (limit_mib, expected) in [(256, 256), (512, 384), (1024, 768), (u64::MAX, 2048)] {
            let available = AvailableMemory { host_mib: 8192, limit_mib };
            assert_eq!(available.default_mib(), expected, "{limit_mib}");
            assert_eq!(available.warning(expected), None);
        }
    }

    #[test]
    fn memory_above_the_limit_of_a_container_gets_a_warning() {
        let small = AvailableMemory { host_mib: 8192, limit_mib: 128 };
        let warning = small.warning(small.default_mib()).unwrap();
        assert!(warning.contains("memory_mib is 256, but this process is limited to 128 MiB"));
        assert!(AvailableMemory { limit_mib: 600, ..small }.warning(601).is_some());
    }
}
