//! Merges the config layers and validates the result. Errors name the source of the invalid value.
//! Start at [`resolve`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;
use stegcluster_platform::step::{PACKAGE_CONFIG, Runner};

use crate::defaults;
use crate::error::{Mismatch, Result, Source};
use crate::file::scalar;
use crate::join::NetworkSettings;
use crate::layer::Layer;
pub use crate::layer::RESTART_VARIABLE;
use crate::nodes::{NodeList, can_bind, client_addresses};
use crate::package::runner_of_node;
use crate::refusal::Refusal;
use crate::saved::flag;
use crate::serve_config::{Lifetime, ServeConfig};
use crate::settings::{self, NodeSettings, Settings};
use crate::start::{Decision, StartFlags, decide};
use crate::survey::Survey;
use crate::user_dirs::{UserDirs, expand_tilde};
use crate::values::SoloAfter;

/// The cluster's name, unless the setting `cluster` gives one.
pub const CLUSTER_DEFAULT: &str = "stegcluster";
/// At least this much of the node's memory must be left for requests.
const REQUESTS_MIB_MIN: u64 = 64;
/// The environment variable that names the configuration file if `--config` is not given.
pub const CONFIG_VARIABLE: &str = "STEGCLUSTER_CONFIG";
/// The environment variable that names the data directory.
pub const DATA_DIR_VARIABLE: &str = "STEGCLUSTER_DATA_DIR";

/// The settings from each source. Earlier sources override later ones.
#[derive(Debug, Clone, Default)]
pub struct Layers {
    /// From the command line.
    pub flags: Layer,
    /// From the `STEGCLUSTER_*` variables.
    pub environment: Layer,
    /// From the configuration file. Empty without one.
    pub file: Layer,
    /// Where a node keeps its data by default.
    pub user_dirs: UserDirs,
    /// How the node runs. It decides only the words of a refusal.
    pub runner: Runner,
    /// Where the package has its file, unless `file` is from there. Only advice uses it.
    pub package_file: Option<PathBuf>,
    /// True if the node restarts by itself, or by its supervisor.
    pub is_restart: bool,
}

impl Layers {
    /// Returns what the sources add up to.
    pub fn given(&self) -> Layer {
        self.flags.over(&self.environment).over(&self.file)
    }
}

/// A valid configuration, and where its values come from.
#[derive(Debug, Clone, PartialEq)]
pub struct ResolvedConfig {
    /// The values that the node runs with.
    pub config: ServeConfig,
    /// The text and the source of each value, without the invitation.
    pub values: Layer,
    /// Warnings about settings that are valid but unusual.
    pub warnings: Vec<String>,
    /// See [`Self::check_start`].
    refusal: Option<Refusal>,
    /// The runner for which a refusal is worded.
    runner: Runner,
}

impl ResolvedConfig {
    /// Checks what only a start needs: a data directory with a member, or a way to become one.
    ///
    /// # Errors
    /// [`crate::ConfigError::Refused`], or [`crate::ConfigError::NoHome`].
    pub fn check_start(&self) -> Result<()> {
        match self.refusal.clone() {
            Some(refusal) => Err(refusal.into_error(&self.values, self.runner)),
            None => Ok(()),
        }
    }

    /// Returns the restrictions that only the last start gave, each as a flag.
    pub fn kept_flags(&self) -> Vec<String> {
        let kept = self.values.iter().filter(|(key, _)| self.values.source(key) == Source::Saved);
        kept.map(|(key, text)| flag(key, text)).collect()
    }

    /// Renders the configuration as a loadable `cluster.yaml`, with each value's source in a
    /// comment.
    pub fn to_yaml(&self) -> String {
        let mut yaml = String::new();
        let mut current = "";
        let keys = settings::all().map(|setting| setting.get_id().as_str());
        let split = |key: &'static str| key.split_once('.').unwrap_or(("", key));
        for key in keys.sorted_by_key(|key| split(key).0) {
            if key == "nodes" {
                self.nodes_to_yaml(&mut yaml);
                continue;
            }
            let (section, name) = split(key);
            if section != current {
                yaml += &format!("{section}:\n");
            }
            current = section;
            let indent = if section.is_empty() { "" } else { "  " };
            let pair = format!("{indent}{name}: {}", quoted(self.values.text(key).unwrap_or("")));
            yaml += &format!("{pair:<44} # {}\n", self.values.source(key));
        }
        yaml
    }

    fn nodes_to_yaml(&self, yaml: &mut String) {
        if !self.values.has("nodes") {
            return;
        }
        *yaml += &format!("{:<44} # {}\n", "nodes:", self.values.source("nodes"));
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

/// Reads the environment and the configuration file. `file` is the path from `--config`. Without
/// it, `STEGCLUSTER_CONFIG` names the file.
pub fn read_layers(
    mut flags: Layer,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Layers> {
    let environment: Vec<_> = environment.into_iter().collect();
    let from_env = |(name, value): &&(String, String)| name == CONFIG_VARIABLE && !value.is_empty();
    let from_env = environment.iter().find(from_env).map(|(_, path)| Path::new(path));
    let path = file.or(from_env).map(|path| expand_tilde(path, Path::new("")));
    let path = path.as_deref();
    let runner = runner_of_node(path);
    let package_file = (runner == Runner::Terminal).then(|| PACKAGE_CONFIG.into());
    let file = match path {
        Some(path) => Layer::from_file(path)?,
        None => Layer::default(),
    };
    let variable = |wanted: &str| environment.iter().find(|(name, _)| name == wanted);
    let is_restart = variable(RESTART_VARIABLE).is_some();
    if is_restart {
        flags.replace("init", false);
    }
    let user_dirs = UserDirs::from_variables(|name| Some(variable(name)?.1.as_str().into()));
    let mut environment = Layer::from_environment(environment);
    flags.expand_tildes();
    environment.expand_tildes();
    Ok(Layers { flags, environment, file, user_dirs, runner, package_file, is_restart })
}

/// Merges the layers and checks the result.
pub fn resolve(layers: &Layers) -> Result<ResolvedConfig> {
    let mut layer = layers.given();
    let given: NodeSettings = layer.parse()?;
    let flags = StartFlags {
        node: &given,
        has_secret_file: layer.has("secret_file"),
        allows_less_protection: layer.parse_or("allow_less_protection", false)?,
        is_restart: layers.is_restart,
    };
    let survey = Survey::take(&given, &layers.user_dirs, layers.package_file.as_deref());
    let Decision { id, stored, start, refusal } =
        decide(&flags, &survey).map_err(|refusal| refusal.into_error(&layer, layers.runner))?;
    check_id(&id, given.nodes.as_ref(), &layer)?;

    // The data directory and the node's name complete the settings.
    if let Some(saved) = stored.binding_settings(&start) {
        saved.restrict(&mut layer);
    }
    layer.substitute_id(id.as_str());
    let spare_mib = defaults::add(&mut layer)?;
    let given: NodeSettings = layer.parse()?;
    let settings: Settings = layer.parse()?;

    let member = stored.settings.member();
    let NetworkSettings { hints, topology } = given.network(&layer, &id, &start, member)?;
    let last_name = member.map_or(CLUSTER_DEFAULT, |member| &member.cluster);
    let mut config = ServeConfig {
        cluster_name: given.cluster.unwrap_or_else(|| last_name.to_owned()),
        id,
        listen: topology.listen,
        raft_listen: topology.raft_listen,
        advertise: topology.advertise,
        raft_advertise: topology.raft_advertise,
        peers: topology.peers,
        hints,
        start,
        data_dir: stored.dir.clone(),
        lifetime: Lifetime::Lasting,
        restricting_settings: BTreeMap::new(),
        tls: settings.tls.files().map_err(|mismatch| layer.locate(mismatch))?,
        timings: settings.timing_preset.timings(),
        settings,
        spare_mib,
        snapshots: layer.parse()?,
    };
    check(&config, &layer).map_err(|mismatch| layer.locate(mismatch))?;
    config.restricting_settings = layer.restricting_settings(&config);

    layer.replace("cluster", &config.cluster_name);
    layer.replace("id", &config.id);
    for (key, address) in [("listen", config.listen), ("raft_listen", config.raft_listen)] {
        // Without a setting of its own, the address follows from the node list.
        layer.fall_back(key, address, layer.source("nodes"));
        layer.replace(key, address);
    }
    layer.replace("data_dir", config.data_dir.display());
    layer.replace("invitation", "");
    let warnings = [layer.warnings.clone(), topology.warnings].concat();
    Ok(ResolvedConfig { config, values: layer, warnings, refusal, runner: layers.runner })
}

/// Checks that the values of `config` fit each other and this machine.
fn check(config: &ServeConfig, layer: &Layer) -> Result<(), Mismatch> {
    check_kept_address("listen", config.listen, layer)?;
    check_kept_address("raft_listen", config.raft_listen, layer)?;
    let Settings { memory_mib, cover_cache_mib, solo_after, .. } = config.settings;
    let election = Duration::from_millis(config.timings.election_timeout_max_ms);
    let cause = format!(
        "must be longer than {election:?}, because otherwise nodes would enter solo mode during an \
         ordinary election"
    );
    let outlasts_election = match solo_after {
        SoloAfter::Timeout(time) => time > election,
        SoloAfter::Never => true,
    };
    Mismatch::require(outlasts_election, cause, &["solo_after"])?;

    let reserved = limits::MEMORY_RESERVED_MIB + REQUESTS_MIB_MIN;
    let cause = format!(
        "cover_cache_mib ({cover_cache_mib}) must be at least {reserved} less than memory_mib \
         ({memory_mib}), because the node itself and its requests need that much"
    );
    let fits = cover_cache_mib + reserved <= memory_mib;
    Mismatch::require(fits, cause, &["cover_cache_mib", "memory_mib"])?;

    let mut addresses = client_addresses(layer.text("nodes").unwrap_or_default());
    let promises_tls = addresses.any(|address| address.trim().starts_with("https://"));
    let cause = "an address begins with https://, but this node has no certificate; add --tls-dir, or write http://";
    Mismatch::require(!promises_tls || config.tls.is_some(), cause, &["nodes"])
}

/// Fails if the node was bound to an address that this machine does not have now.
fn check_kept_address(
    key: &'static str,
    listen: SocketAddr,
    layer: &Layer,
) -> Result<(), Mismatch> {
    let ip = listen.ip();
    if layer.source(key) != Source::Saved || can_bind(ip) {
        return Ok(());
    }
    let cause = format!(
        "this node listens only on {ip}, and this machine does not have that address now; connect \
         that network, or start with {}",
        flag(key, "NEW_ADDRESS")
    );
    Err(Mismatch::new(&[key], cause))
}

/// Checks that the node list of a file contains this node. A list from `--peers` may contain only
/// the other nodes.
fn check_id(id: &NodeName, list: Option<&NodeList>, layer: &Layer) -> Result<()> {
    let (Some(list), Source::File { .. }) = (list, layer.source("nodes")) else { return Ok(()) };
    let names = list.peers().into_iter().map(|node| node.name).collect_vec();
    let known = names.iter().join(", ");
    let cause =
        format!("node `{id}` is not among the configured nodes ({known}); select one with --id");
    Mismatch::require(names.contains(id), cause, &["id", "nodes"]).map_err(|it| layer.locate(it))
}

#[cfg(test)]
mod tests {
    //! Tests how the layers are merged and checked.

    use stegcluster_platform::observe::log::LogFormat;

    use super::*;
    use crate::{SnapshotConfig, TimingPreset, Timings};

    const FILE: &str = "\
cluster: demo
nodes:
  n1: {address: 127.0.0.1:8081, raft: 127.0.0.1:5001}
  n3: 127.0.0.1:8083
data_dir: /var/lib/steg/{id}
solo_after: never
log: {format: json, filter: 'info,stegcluster_cluster::raft=debug'}
timings:
  preset: wan
snapshots: {every_entries: 500, keep_entries: 0}
codec_threads: 3
";

    fn layers(flags: &[(&'static str, &str)], environment: &[(&str, &str)], file: &str) -> Layers {
        let mut layer = Layer::default();
        for (key, value) in flags {
            layer.insert(Source::Flag(format!("--{key}")), key, value).unwrap();
        }
        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Layers {
            flags: layer,
            environment: Layer::from_environment(environment),
            file: Layer::from_yaml("cluster.yaml", file).unwrap(),
            ..Layers::default()
        }
    }

    #[test]
    fn without_settings_the_node_stays_on_loopback() {
        let resolved = resolve(&Layers::default()).unwrap();
        let config = &resolved.config;
        assert_eq!(config.id.as_str(), "n1");
        assert_eq!(config.listen.to_string(), "127.0.0.1:8081");
        assert_eq!(config.raft_listen.to_string(), "127.0.0.1:5001");
        assert!(resolved.check_start().is_err());
        assert_eq!(config.settings.solo_after, SoloAfter::Timeout(Duration::from_secs(5)));
        assert_eq!(
            (config.timings, config.snapshots),
            (Timings::default(), SnapshotConfig::default())
        );
        assert!(
            config.peers.is_empty()
                && config.settings.codec_threads >= 1
                && config.settings.cover.is_none()
        );
        assert!(resolved.values.iter().all(|(key, _)| !resolved.values.has(key)));
        assert!(resolved.warnings.is_empty(), "{:?}", resolved.warnings);
    }

    #[test]
    fn all_settings_of_a_file_are_used() {
        let config = resolve(&layers(&[("id", "n3")], &[], FILE)).unwrap().config;
        assert_eq!(config.cluster_name, "demo");
        assert_eq!(config.raft_listen.to_string(), "127.0.0.1:5003");
        assert_eq!(config.peers[0].http_addr, "127.0.0.1:8081");
        assert_eq!(config.data_dir, PathBuf::from("/var/lib/steg/n3"));
        assert_eq!(
            (config.settings.solo_after, config.settings.codec_threads),
            (SoloAfter::Never, 3)
        );
        assert_eq!(config.settings.log_format, LogFormat::Json);
        assert_eq!(config.timings, TimingPreset::Wan.timings());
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
        let source = |key: &str| resolved.values.source(key).to_string();
        assert_eq!(source("data_dir"), "--data_dir");
        assert_eq!(source("id"), "STEGCLUSTER_ID");
        assert_eq!(source("listen"), "--listen");
        assert_eq!(source("timings.preset"), "cluster.yaml line 9");
        assert_eq!(source("cover"), "default");
    }

    #[test]
    fn every_setting_is_shown_once() {
        let yaml = resolve(&layers(&[], &[], FILE)).unwrap().to_yaml();
        // The parser rejects a key that occurs twice.
        let root: serde_yaml::Value = serde_yaml::from_str(&yaml).unwrap();
        for key in settings::all().map(|setting| setting.get_id().as_str()) {
            assert!(
                key.split('.').try_fold(&root, |value, name| value.get(name)).is_some(),
                "{key}"
            );
        }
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
            // It also states `memory_mib`, which makes that a limit for the own user too.
            first.config.spare_mib = 0;
            assert_eq!(first.config, second.config, "{yaml}");
        }
    }

    #[test]
    fn errors_about_values_name_the_source_and_the_fix() {
        let table = [
            ("id", "n 1", "--id: id: the name \"n 1\" must be 1 to 64"),
            ("cluster", "", "--cluster: cluster: must be 1 to 64 printable"),
            ("data_dir", "", "--data_dir: data_dir: must name a path"),
            ("cover", "", "--cover: cover: must name a path"),
            ("solo_after", "5", "--solo_after: solo_after: \"5\" is not a duration, such as 5s"),
            ("solo_after", "1s", "--solo_after: solo_after: must be longer than 2s"),
            ("supervise", "maybe", "--supervise: supervise: \"maybe\" is neither true nor false"),
            ("references", "off", "references: \"off\" is neither true nor false"),
            ("codec_threads", "0", "\"0\" is not an integer from 1 to 1024"),
            ("log.format", "xml", "unknown variant `xml`, expected `text` or `json`"),
            ("log.filter", "inof", "\"inof\" is not a log level"),
            ("log.filter", "a=b=c", "--log.filter: log.filter: "),
            ("log.filter", "a[b]=info", "\"a[b]=info\" names a span"),
            ("snapshots.every_entries", "0", "from 1 to"),
        ];
        for (key, value, expected) in table {
            let error = resolve(&layers(&[(key, value)], &[], "")).unwrap_err().to_string();
            assert!(error.contains(expected), "{key}={value}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn node_missing_in_the_files_list_is_an_error() {
        let error = resolve(&layers(&[("id", "n2")], &[], FILE)).unwrap_err().to_string();
        assert_eq!(
            error,
            "--id: id: node `n2` is not among the configured nodes (n1, n3); select one with --id"
        );
        let error = resolve(&layers(&[], &[], "nodes: {a: 'x:8081'}")).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 1: nodes: node `n1` is not among"), "{error}");
    }

    #[test]
    fn empty_node_list_is_rejected() {
        let error = resolve(&layers(&[], &[], "nodes: {}")).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 1: nodes: the node list is empty"), "{error}");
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
        let resolved =
            resolve(&read_layers(Layer::default(), Some(&path), [variable.clone()]).unwrap())
                .unwrap();
        assert_eq!(resolved.config.cluster_name, "from-flag");
        let error = read_layers(Layer::default(), None, [variable]).unwrap_err().to_string();
        assert!(error.starts_with("/nowhere/c.yaml: No such file"), "{error}");
    }

    #[test]
    fn a_file_error_names_its_line() {
        let file = "log:\n  format: text\ntimings:\n  preset: 99\n";
        let error = resolve(&layers(&[], &[], file)).unwrap_err().to_string();
        assert!(error.starts_with("cluster.yaml line 4: timings.preset: "), "{error}");
    }

    #[test]
    fn preset_sets_all_timings() {
        let resolved = resolve(&layers(&[("timings.preset", "wan")], &[], "")).unwrap();
        let wan = TimingPreset::Wan.timings();
        assert_eq!(resolved.config.timings, wan);
        assert_eq!(
            resolved.config.settings.solo_after,
            SoloAfter::Timeout(TimingPreset::Wan.solo_after())
        );
        assert!(resolved.to_yaml().contains("preset: wan"));
        let error =
            resolve(&layers(&[("timings.preset", "moon")], &[], "")).unwrap_err().to_string();
        assert!(error.contains("unknown variant `moon`, expected `lan` or `wan`"), "{error}");
    }
}
