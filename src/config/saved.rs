//! What a node keeps in `settings.json` for its next start.
//!
//! A restart never drops a restriction. A restricting setting stays in force as the lowest config
//! layer. A node that lacks its certificate, secret file or tokens does not start. Only
//! `--allow-less-protection` loosens either.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::{fs, io};

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;

use crate::datadir::{DataDir, DataDirError, SETTINGS_COPY_FILE, SETTINGS_FILE, load_json};
use crate::error::Source;
use crate::layer::Layer;
use crate::nodes::{Contact, Endpoint, Machine};
use crate::serve_config::ServeConfig;
use crate::values::SoloAfter;

/// The settings that can restrict a node.
const RESTRICTING_KEYS: [&str; 5] =
    ["listen", "raft_listen", "solo_after", "references", "public_url"];

/// The content of `settings.json`. A node that has nothing to keep has no such file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSettings {
    /// `None` until the node is a member.
    #[serde(flatten)]
    pub member: Option<SavedMember>,
    #[serde(default)]
    restrictions: Restrictions,
}

/// What a member needs to start without any flag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMember {
    /// This node's name.
    pub id: NodeName,
    /// The canonical path of the data directory, by which a node recognises a copy.
    pub dir: PathBuf,
    /// The cluster's name.
    pub cluster: String,
    /// Listen address for clients.
    pub listen: SocketAddr,
    /// Listen address for peers.
    pub raft_listen: SocketAddr,
    /// The advertised `HOST:PORT` of the client port.
    pub advertise: String,
    /// The host of the Raft port, if it is not that of the client port.
    pub raft_host: Option<String>,
    /// The other members, as this node last knew them.
    pub members: Vec<Contact>,
    /// The nodes that this one has known before. They include removed and lost members.
    #[serde(default)]
    pub(super) earlier: ClusterExtent,
}

impl SavedMember {
    /// Returns what the member with `config` saves while it is at `advertise`. Blocks on the disk.
    pub fn new(config: &ServeConfig, advertise: &str, members: Vec<Contact>) -> Self {
        let contacts = config.contacts().collect_vec();
        let mut earlier = ClusterExtent::of(&config.id, Some(&config.raft_advertise), &contacts);
        if let Ok(SavedSettings { member: Some(last), .. }) = SavedSettings::load(&config.data_dir)
        {
            earlier = earlier.union(&last.extent());
        }
        let [host, raft_host] =
            [&config.advertise, &config.raft_advertise].map(|it| split_addr(it).0);
        Self {
            id: config.id.clone(),
            dir: config.data_dir.canonicalize().unwrap_or_else(|_| config.data_dir.clone()),
            cluster: config.cluster_name.clone(),
            listen: config.listen,
            raft_listen: config.raft_listen,
            advertise: advertise.to_owned(),
            raft_host: if raft_host == host { None } else { Some(raft_host) },
            members,
            earlier,
        }
    }

    /// Returns all nodes that this member has ever known.
    pub(super) fn extent(&self) -> ClusterExtent {
        ClusterExtent::of(&self.id, Some(&self.advertise), &self.members).union(&self.earlier)
    }
}

/// The names of some nodes, and whether they are on several machines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClusterExtent {
    pub names: BTreeSet<NodeName>,
    pub spans_machines: bool,
}

impl ClusterExtent {
    /// Returns the extent of the node `id` and the `others`. Without `own_addr`, that node is on
    /// this machine.
    pub fn of(id: &NodeName, own_addr: Option<&str>, others: &[Contact]) -> Self {
        let own_machine = own_addr.map_or(Machine::This, Machine::at);
        Self {
            names: others.iter().flat_map(|it| &it.name).chain([id]).cloned().collect(),
            spans_machines: others.iter().any(|it| Machine::at(&it.raft_addr) != own_machine),
        }
    }

    fn union(&self, other: &Self) -> Self {
        Self {
            names: &self.names | &other.names,
            spans_machines: self.spans_machines || other.spans_machines,
        }
    }
}

/// Everything that makes a node stricter than its defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restrictions {
    /// The restricting settings by their keys, as the user wrote them.
    settings: BTreeMap<String, String>,
    protections: BTreeSet<Protection>,
}

/// A file that keeps strangers away from a node. Each start must name it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Protection {
    Certificates,
    SecretFile,
    Tokens,
}

impl Protection {
    const ALL: [Self; 3] = [Self::Certificates, Self::SecretFile, Self::Tokens];

    fn flag(self) -> &'static str {
        match self {
            Self::Certificates => "--tls-dir",
            Self::SecretFile => "--cluster-secret-file",
            Self::Tokens => "--tokens",
        }
    }

    fn is_in(self, config: &ServeConfig) -> bool {
        match self {
            Self::Certificates => config.tls.is_some(),
            Self::SecretFile => config.settings.secret_file.is_some(),
            Self::Tokens => config.settings.tokens.is_some(),
        }
    }
}

impl SavedSettings {
    /// Reads the settings in the data directory `dir`. Blocks on the disk.
    ///
    /// # Errors
    /// The file is corrupt or cannot be read, and its copy does not help.
    pub fn load(dir: &Path) -> Result<Self, DataDirError> {
        if !dir.is_dir() {
            return Ok(Self::default());
        }
        let copy = || load_json(&dir.join(SETTINGS_COPY_FILE));
        match load_json(&dir.join(SETTINGS_FILE)) {
            Ok(Some(settings)) => Ok(settings),
            Ok(None) => Ok(copy()?.unwrap_or_default()),
            Err(error) => copy().ok().flatten().ok_or(error),
        }
    }

    /// Saves `member`, and the restrictions of `config`, durably. Blocks on the disk.
    pub fn save(
        datadir: &DataDir,
        config: &ServeConfig,
        member: Option<SavedMember>,
    ) -> Result<(), DataDirError> {
        let settings = Self { member, restrictions: Restrictions::of(config) };
        let files = [SETTINGS_FILE, SETTINGS_COPY_FILE];
        if settings != Self::default() {
            return files.iter().try_for_each(|file| datadir.save(file, &settings));
        }
        for path in files.iter().map(|file| datadir.path().join(file)) {
            if let Err(cause) = fs::remove_file(&path)
                && cause.kind() != io::ErrorKind::NotFound
            {
                return Err(DataDirError::Io { action: "delete", path, cause });
            }
        }
        Ok(())
    }

    /// Adds the restricting settings that `layer` leaves unset.
    pub(super) fn restrict(&self, layer: &mut Layer) {
        for key in RESTRICTING_KEYS {
            if let Some(text) = self.restrictions.settings.get(key) {
                layer.fall_back(key, text, Source::Saved);
            }
        }
    }

    /// Fails with [`DataDirError::LessProtection`] unless `config` has every saved restriction.
    pub(super) fn check(&self, config: &ServeConfig) -> Result<(), DataDirError> {
        let Restrictions { settings, protections } = self.restrictions.clone();
        let is_loosened = |(key, earlier): &(String, String)| {
            config.restricting_settings.get(key).is_none_or(|now| is_wider(key, now, earlier))
        };
        let settings = settings.into_iter().filter(is_loosened).map(|(key, it)| flag(&key, &it));
        let protections = protections.into_iter().filter(|it| !it.is_in(config));
        let flags = protections.map(|it| it.flag().to_owned()).chain(settings).join(" and ");
        if flags.is_empty() {
            return Ok(());
        }
        Err(DataDirError::LessProtection { path: config.data_dir.clone(), flags })
    }
}

impl Restrictions {
    fn of(config: &ServeConfig) -> Self {
        Self {
            settings: config.restricting_settings.clone(),
            protections: Protection::ALL.into_iter().filter(|it| it.is_in(config)).collect(),
        }
    }
}

impl Layer {
    /// Returns the settings that restrict the node with `config`, as they were written.
    pub(super) fn restricting_settings(&self, config: &ServeConfig) -> BTreeMap<String, String> {
        let restricts = |key: &&str| match *key {
            "listen" => !config.listen.ip().is_unspecified(),
            "raft_listen" => !config.raft_listen.ip().is_unspecified(),
            "solo_after" => config.settings.solo_after == SoloAfter::Never,
            "references" => !config.settings.references,
            // Behind a proxy, a request from this machine may be a stranger's.
            _ => config.settings.public_url.is_some(),
        };
        let written = |key: &str| Some((key.to_owned(), self.text(key)?.to_owned()));
        RESTRICTING_KEYS.into_iter().filter(restricts).filter_map(written).collect()
    }
}

/// Returns true if the setting `key` was on loopback, and is now open to a network.
fn is_wider(key: &str, now: &str, earlier: &str) -> bool {
    let ip = |text| Endpoint::parse_or(text, 0).ok()?.ip();
    let is_loopback = |text| ip(text).is_some_and(|ip: IpAddr| ip.is_loopback());
    ["listen", "raft_listen"].contains(&key) && is_loopback(earlier) && !is_loopback(now)
}

/// Returns the flag of `serve` that sets the restricting setting `key` to `value`.
pub fn flag(key: &str, value: &str) -> String {
    match key {
        "public_url" | "references" => format!("--set {key}={value}"),
        _ => format!("--{} {value}", key.replace('_', "-")),
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;
    use crate::datadir::QuarantinedDir;
    use crate::resolve::{Layers, resolve};
    use crate::stored::inspect;

    const LIST: &str = "nodes=n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";

    /// Does what a start does with `settings`, which are `KEY=VALUE` with spaces between.
    fn start(datadir: &DataDir, settings: &str) -> Result<ServeConfig, String> {
        let mut flags = Layer::default();
        flags.assignment(&format!("data_dir={}", datadir.path().display())).unwrap();
        settings.split_whitespace().for_each(|it| flags.assignment(it).unwrap());
        let resolved = resolve(&Layers { flags, ..Layers::default() });
        let config = resolved.map_err(|error| error.to_string())?.config;
        inspect(datadir.path()).check_restrictions(&config).map_err(|error| error.to_string())?;
        SavedSettings::save(datadir, &config, None).unwrap();
        Ok(config)
    }

    fn open(dir: &Path) -> DataDir {
        DataDir::open(dir, &"n1".parse().unwrap()).unwrap()
    }

    #[test]
    fn restricting_setting_stays_until_it_is_loosened_with_the_flag() {
        for (list, strict, loose) in [
            (LIST, "listen=127.0.0.2:9000", "listen=0.0.0.0"),
            ("", "listen=127.0.0.2:9000", "listen=10.0.0.1"),
            (LIST, "raft_listen=127.0.0.2", "raft_listen=[::]"),
            (LIST, "solo_after=never", "solo_after=5s"),
            ("", "public_url=https://example.com/", "public_url="),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let datadir = open(dir.path());
            let start = |settings: &str| start(&datadir, &format!("{list} {settings}"));
            let default = start("").unwrap();
            assert!(!dir.path().join(SETTINGS_FILE).exists());
            let first = start(strict).unwrap();
            assert_ne!(first, default);
            for settings in ["", "allow_less_protection=true", ""] {
                let mut again = start(settings).unwrap();
                again.settings.allow_less_protection = false;
                assert_eq!(again, first, "{strict}");
            }
            assert!(start(loose).unwrap_err().contains("less protection"), "{loose}");
            start(&format!("{loose} allow_less_protection=true")).unwrap();
            start(loose).unwrap();
        }
    }

    #[test]
    fn each_protection_is_required_until_it_is_given_up() {
        let settings = ["tls.dir=x", "secret_file=x", "tokens=x"];
        for (protection, setting) in Protection::ALL.into_iter().zip(settings) {
            let dir = tempfile::tempdir().unwrap();
            let datadir = open(dir.path());
            let expected = format!("last ran with {}, ", protection.flag());
            start(&datadir, setting).unwrap();
            assert!(start(&datadir, "").unwrap_err().contains(&expected));
            start(&datadir, "allow_less_protection=true").unwrap();
            start(&datadir, "").unwrap();
        }
    }

    #[test]
    fn restrictions_survive_the_loss_of_either_file_and_the_loss_of_both_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let datadir = open(dir.path());
        start(&datadir, "solo_after=never").unwrap();
        let files = [SETTINGS_FILE, SETTINGS_COPY_FILE].map(|file| dir.path().join(file));
        for file in &files {
            fs::write(file, "{").unwrap();
            assert_eq!(start(&datadir, "").unwrap().settings.solo_after, SoloAfter::Never);
            fs::remove_file(file).unwrap();
            assert_eq!(start(&datadir, "").unwrap().settings.solo_after, SoloAfter::Never);
        }
        files.iter().for_each(|file| fs::write(file, "{").unwrap());
        assert!(start(&datadir, "").unwrap_err().contains("protect this node are unknown"));
    }

    #[test]
    fn restrictions_survive_a_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        let datadir = open(dir.path());
        start(&datadir, "tokens=x").unwrap();
        let identity = datadir.identity();
        drop(datadir);
        let mut quarantine = QuarantinedDir::open(dir.path(), "a bad block").unwrap();
        quarantine.set_new_identity(identity).unwrap();
        quarantine.finish().unwrap();
        assert!(start(&open(dir.path()), "").unwrap_err().contains("--tokens"));
    }
}
