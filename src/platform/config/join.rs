//! The settings of a node that has no node list, because it begins a cluster with `--init`, or
//! enters one with `--join`. Begin with `LayerMerger::join`.
//!
//! Such a node chooses its own address at each start. As a member, it keeps [`SavedSettings`] in
//! its data directory, so that it can start again without any flag.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;

use super::Contact;
use super::merge::{LayerMerger, parse_bool};
use super::nodes::{
    Endpoint, NodeEntry, PORT_DEFAULT, Topology, parse_addrs, resolve_topology, split_raft,
};
use super::raw::key;
use super::source::{ConfigError, Result, Source, SourcedValue};
use crate::auth::Invitation;
use crate::datadir::{DataDir, SETTINGS_FILE, load_json};
use crate::net::lookup::lookup;
use crate::net::own_address::{self, are_own, is_neighbour, source_for};

/// How a node without a node list finds its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinConfig {
    pub entry: Entry,
    /// The addresses in `--join`, and the other members as this node last knew them.
    pub contacts: Vec<Contact>,
}

/// How a node gets into a cluster. A node that is a member already ignores this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// It forms a cluster of one.
    Init,
    Invited(Invitation),
    /// It cannot: its data directory must be that of a member.
    Member,
}

/// What a member without a node list keeps for its next start. Flags override it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSettings {
    pub id: NodeName,
    /// The canonical path of the data directory, by which a node recognises a copy.
    pub dir: PathBuf,
    pub cluster: String,
    pub listen: SocketAddr,
    pub raft_listen: SocketAddr,
    /// The advertised `HOST:PORT` of the client port.
    pub advertise: String,
    pub members: Vec<Contact>,
}

impl LayerMerger<'_> {
    /// Returns the settings that this node has saved, unless it has a node list. `data_dir` is the
    /// setting as it was written, perhaps with `{id}`.
    ///
    /// # Errors
    /// It is unclear which data directory is meant, or it is a copy, or its settings are corrupt.
    pub(super) fn saved_settings(&self, data_dir: &str, id: &str) -> Result<Option<SavedSettings>> {
        if self.nodes().is_some() {
            return Ok(None);
        }
        let is_entering = [key::INIT, key::INVITATION].iter().any(|key| self.lookup(key).is_some());
        let dir = match data_dir.strip_suffix("/{id}") {
            Some(parent) if self.lookup(key::ID).is_none() && !is_entering => {
                match only_member_dir(Path::new(parent))? {
                    Some(dir) => dir,
                    None => return Ok(None),
                }
            }
            _ => PathBuf::from(data_dir.replace("{id}", id)),
        };
        let file = dir.join(SETTINGS_FILE);
        if !file.exists() {
            return Ok(None);
        }
        let has_flags = is_entering || self.lookup(key::JOIN).is_some();
        let cause = match load_json::<SavedSettings>(&file) {
            // A copy must not pose as the member unasked: its peers would take it for a rollback.
            Ok(Some(saved)) if !has_flags && dir.canonicalize().is_ok_and(|it| it != saved.dir) => {
                format!(
                    "{} was copied or moved from {}. To run it as the member, add --join and the \
                     address of any member. To run it alone, delete its {SETTINGS_FILE}",
                    dir.display(),
                    saved.dir.display()
                )
            }
            Ok(saved) => return Ok(saved),
            // The flags say enough, and the node writes the file again.
            Err(_) if has_flags => return Ok(None),
            Err(error) => {
                format!("{error}; start with --id, and --join and the address of a member")
            }
        };
        Err(ConfigError::Nodes { at: Source::Derived(key::DATA_DIR.to_owned()), cause })
    }

    /// Returns how the node with the data directory `dir` finds its cluster. Returns `None` if it
    /// has a node list, or stays alone.
    ///
    /// # Errors
    /// The settings contradict each other, or the data directory.
    pub(super) fn join(
        &mut self,
        dir: &Path,
        saved: Option<&SavedSettings>,
    ) -> Result<Option<JoinConfig>> {
        let is_init = self.get(key::INIT, "false", parse_bool)?;
        let given: Option<Vec<Contact>> =
            self.optional(key::JOIN, |text| text.split(',').map(parse_contact).collect())?;
        let invitation = self.optional(key::INVITATION, str::parse::<Invitation>)?;
        // Keep the invitation out of `--print-config`.
        self.record(key::INVITATION, "", Source::Default);

        let involved = [key::INVITATION, key::JOIN, key::INIT];
        let require = |condition, cause: &str| self.require(condition, cause.to_owned(), &involved);
        require(invitation.is_none() || given.is_some(), "needs --join and a member's address")?;
        require(!is_init || given.is_none(), "a node cannot have both --init and --join")?;
        if !is_init && given.is_none() && saved.is_none() {
            return Ok(None);
        }
        require(self.nodes().is_none(), "a node with a node list (--peers) needs no such flag")?;

        // An unreadable identity is left to the node, which can repair it.
        let cluster = DataDir::peek(dir).map(|identity| identity?.cluster_uuid);
        let dir = dir.display();
        let entry = match (invitation, cluster) {
            (Some(invitation), Ok(Some(cluster))) if !invitation.is_for(cluster) => {
                let cause = format!(
                    "the data directory {dir} belongs to another cluster. To join this one, add a \
                     new --data-dir, and keep the old directory if you need its records. To run the node \
                     that it has, for example after `recover`, leave out --invitation"
                );
                return Err(self.error(cause, &involved));
            }
            (Some(invitation), _) => Entry::Invited(invitation),
            (None, _) if is_init => Entry::Init,
            (None, Ok(None)) => {
                let cause = format!(
                    "{dir} is not the data directory of a member; check --id and --data-dir. A new \
                     node needs the line that `stegcluster members invite` prints on a member"
                );
                return Err(self.error(cause, &involved));
            }
            (None, _) => Entry::Member,
        };
        let members = saved.into_iter().flat_map(|saved| saved.members.clone());
        Ok(Some(JoinConfig {
            entry,
            contacts: given.into_iter().flatten().chain(members).collect(),
        }))
    }

    /// Chooses the addresses of the node `id`, which has no node list.
    ///
    /// # Errors
    /// A listen address is invalid, or other machines could not reach this one.
    pub(super) fn own_topology(
        &self,
        id: &NodeName,
        join: &JoinConfig,
        saved: Option<&SavedSettings>,
    ) -> Result<Topology> {
        let saved_ports = if self.lookup(key::LISTEN).is_none() { saved } else { None };
        let listen = self.listen_setting(key::LISTEN, saved.map(|saved| saved.listen))?;
        let raft_listen =
            self.listen_setting(key::RAFT_LISTEN, saved_ports.map(|saved| saved.raft_listen))?;
        let involved = [key::LISTEN, key::JOIN, key::INIT];
        let host = listen.host.clone().or_else(|| own_host(join, saved)).ok_or_else(|| {
            let cause =
                "this machine has no network address; connect it, or give one with --listen";
            self.error(cause.to_owned(), &involved)
        })?;
        let own = Endpoint { host, port: listen.port.unwrap_or(PORT_DEFAULT) };
        let is_remote =
            |contact: &Contact| lookup(&contact.raft_addr).is_ok_and(|it| !are_own(&it));
        if own.is_loopback() && !join.contacts.is_empty() && join.contacts.iter().all(is_remote) {
            let cause = format!("nodes on other machines cannot connect to {own}");
            return Err(self.error(cause, &involved));
        }
        let raft = match (raft_listen.host, raft_listen.port) {
            (Some(host), Some(port)) => Some(Endpoint { host, port }.to_string()),
            (host, port) => host.or(port.map(|port| port.to_string())),
        };
        let source = Source::Derived("this machine's address".to_owned());
        let name = id.to_string();
        let entry = NodeEntry { name, address: own.to_string(), raft, source: source.clone() };
        let nodes = SourcedValue { value: vec![entry], source };
        resolve_topology(id, Some(&nodes), listen.value.as_ref(), raft_listen.value.as_ref())
    }

    /// Reads the listen address `key`. The `saved` one is the default, but its IP address counts
    /// only while this machine has it.
    fn listen_setting(&self, key: &str, saved: Option<SocketAddr>) -> Result<ListenSetting> {
        let value = match (self.lookup(key), saved) {
            (Some(value), _) => value.clone(),
            (None, Some(saved)) if !saved.ip().is_unspecified() && are_own(&[saved]) => {
                SourcedValue {
                    value: saved.to_string(),
                    source: Source::Derived(SETTINGS_FILE.into()),
                }
            }
            (None, saved) => {
                return Ok(ListenSetting { port: saved.map(|it| it.port()), ..Default::default() });
            }
        };
        let endpoint = Endpoint::parse_or(&value.value, 0).map_err(|it| self.error(it, &[key]))?;
        let is_wildcard = endpoint.ip().is_some_and(|ip| ip.is_unspecified());
        Ok(ListenSetting {
            value: Some(value),
            host: if is_wildcard { None } else { Some(endpoint.host) },
            port: if endpoint.port == 0 { None } else { Some(endpoint.port) },
        })
    }
}

/// A listen address, and what it says about the address that other machines use.
#[derive(Default)]
struct ListenSetting {
    value: Option<SourcedValue<String>>,
    host: Option<String>,
    port: Option<u16>,
}

/// Returns the subdirectory of `parent` that has saved settings, if there is one.
fn only_member_dir(parent: &Path) -> Result<Option<PathBuf>> {
    let dirs = parent.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let is_named_for_its_node =
        |dir: &PathBuf| match load_json::<SavedSettings>(&dir.join(SETTINGS_FILE)) {
            // A copy of a data directory has another name.
            Ok(saved) => saved.is_some_and(|saved| dir.ends_with(saved.id.as_str())),
            Err(_) => dir.join(SETTINGS_FILE).exists(),
        };
    dirs.filter(is_named_for_its_node).sorted().at_most_one().map_err(|dirs| {
        let dirs = dirs.map(|dir| dir.display().to_string()).join(", ");
        let cause = format!("several nodes have run here ({dirs}); choose one with --id");
        ConfigError::Nodes { at: Source::Derived(key::DATA_DIR.to_owned()), cause }
    })
}

fn parse_contact(text: &str) -> Result<Contact, String> {
    let (address, raft) = split_raft(text.trim());
    let (http, raft) = parse_addrs(address, raft)?;
    Ok(Contact { name: None, http_addr: http.to_string(), raft_addr: raft.to_string() })
}

/// Returns the value of `--join` that has `contacts`, without default ports.
pub fn join_value(contacts: impl IntoIterator<Item = Contact>) -> String {
    let format = |Contact { http_addr, raft_addr, .. }: Contact| {
        let has_default_raft_addr =
            parse_addrs(&http_addr, None).is_ok_and(|(_, raft)| raft.to_string() == raft_addr);
        let (host, port) = split_addr(&http_addr);
        let (raft_host, raft_port) = split_addr(&raft_addr);
        if has_default_raft_addr && port == PORT_DEFAULT {
            host
        } else if has_default_raft_addr {
            http_addr
        } else if raft_host == host {
            format!("{http_addr}/{raft_port}")
        } else {
            format!("{http_addr}/{raft_addr}")
        }
    };
    contacts.into_iter().map(format).unique().join(",")
}

/// Returns the host at which the other members most likely reach this machine. A running node corrects
/// a wrong guess.
fn own_host(join: &JoinConfig, saved: Option<&SavedSettings>) -> Option<String> {
    let given = join.contacts.iter().filter(|contact| contact.name.is_none());
    let mut given: Vec<SocketAddr> = given.flat_map(|it| lookup(&it.raft_addr)).flatten().collect();
    // Both machines may have the same address on a bridge for containers. The zone of a link-local
    // IPv6 address means nothing on another machine.
    given.sort_by_key(|it| (are_own(&[*it]), it.is_ipv6(), !is_neighbour(it.ip())));
    if let Some(source) = given.iter().find_map(|address| source_for(address.ip())) {
        return Some(source.to_string());
    }
    let Some(saved) = saved else {
        if matches!(join.entry, Entry::Invited(_)) && are_own(&given) {
            return Some(Ipv4Addr::LOCALHOST.to_string());
        }
        return own_address::primary().map(|ip| ip.to_string());
    };
    let ip = match saved.advertise.parse::<SocketAddr>() {
        Ok(old) if are_own(&[old]) => old.ip(),
        // Without any network, the node keeps its address, and serves this machine.
        Ok(old) => own_address::primary().unwrap_or(old.ip()),
        // A host name follows its machine by itself.
        Err(_) => return Some(split_addr(&saved.advertise).0),
    };
    Some(ip.to_string())
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use stegcluster_api::ident::ClusterUuid;
    use uuid::Uuid;

    use super::super::ServeConfig;
    use super::super::raw::Layer;
    use super::super::resolve::{Layers, resolve};
    use super::*;
    use crate::auth::{ClusterSecret, InvitationId};

    const CLUSTER: ClusterUuid = ClusterUuid(Uuid::from_u128(7 << 100));

    fn invitation(cluster: ClusterUuid) -> String {
        let secret = ClusterSecret::from_bytes(&[1; 16]).unwrap();
        Invitation::new(cluster, &secret, InvitationId(1)).to_string()
    }

    /// Resolves `settings`, which are `KEY=VALUE` with spaces between, for a node below `root`.
    fn config(root: &Path, settings: &str) -> Result<ServeConfig, String> {
        let mut flags = Layer::default();
        flags.assignment(&format!("data_dir={}/{{id}}", root.display())).unwrap();
        settings.split_whitespace().for_each(|it| flags.assignment(it).unwrap());
        let resolved = resolve(&Layers { flags, ..Layers::default() });
        let resolved = resolved.map_err(|error| error.to_string())?;
        assert!(!resolved.to_yaml().contains(&invitation(CLUSTER)));
        Ok(resolved.config)
    }

    /// Creates the data directory of a member that has listened on 127.0.0.1:9000.
    fn create_member(root: &Path, id: &str) {
        let dir = DataDir::open(&root.join(id), &id.parse().unwrap()).unwrap();
        let mut identity = dir.identity();
        identity.cluster_uuid = Some(CLUSTER);
        dir.save_identity(&identity).unwrap();
        let saved = SavedSettings {
            id: identity.node,
            dir: dir.path().canonicalize().unwrap(),
            cluster: "class".to_owned(),
            listen: "127.0.0.1:9000".parse().unwrap(),
            raft_listen: "127.0.0.1:9001".parse().unwrap(),
            advertise: "127.0.0.1:9000".to_owned(),
            members: vec![parse_contact("127.0.0.1").unwrap()],
        };
        dir.save(SETTINGS_FILE, &saved).unwrap();
    }

    #[test]
    fn member_starts_with_its_line_with_another_address_or_with_nothing() {
        let root = tempfile::tempdir().unwrap();
        let line = format!("id=n2 join=127.0.0.1 invitation={}", invitation(CLUSTER));
        assert_eq!(config(root.path(), &line).unwrap().advertise, "127.0.0.1:8081");
        assert!(!config(root.path(), "").unwrap().has_raft_port());
        create_member(root.path(), "n2");
        for (settings, contacts) in [(line.as_str(), 2), ("join=127.0.0.3", 2), ("", 1)] {
            let config = config(root.path(), settings).unwrap();
            assert_eq!((config.id.as_str(), config.cluster_name.as_str()), ("n2", "class"));
            assert_eq!(config.raft_advertise, "127.0.0.1:9001");
            assert_eq!(config.contacts().count(), contacts);
        }
        assert!(config(root.path(), "id=n2 nodes=n2=127.0.0.1").unwrap().join.is_none());
    }

    #[test]
    fn each_slip_is_named() {
        let root = tempfile::tempdir().unwrap();
        create_member(root.path(), "n2");
        create_member(root.path(), "n3");
        let foreign = format!("invitation={}", invitation(ClusterUuid(Uuid::nil())));
        for (settings, expected) in [
            ("".to_owned(), "choose one with --id"),
            ("id=n4 join=127.0.0.1".to_owned(), "is not the data directory of a member"),
            (format!("id=n2 join=127.0.0.1 {foreign}"), "belongs to another cluster"),
            (format!("id=n4 {foreign}"), "needs --join"),
            (format!("id=n4 join=203.0.113.9 listen=127.0.0.1 {foreign}"), "cannot connect"),
            ("id=n4 join=127.0.0.1 invitation=abc".to_owned(), "paste the whole line"),
            ("init=true join=127.0.0.1".to_owned(), "both --init and --join"),
            ("init=true nodes=n1=127.0.0.1".to_owned(), "needs no such flag"),
        ] {
            let error = config(root.path(), &settings).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
        let moved = root.path().join("moved");
        std::fs::create_dir(&moved).unwrap();
        std::fs::rename(root.path().join("n3"), moved.join("n3")).unwrap();
        assert!(config(&moved, "").unwrap_err().contains("was copied or moved"));
        assert!(config(&moved, "join=127.0.0.1").is_ok());
        std::fs::write(root.path().join("n2").join(SETTINGS_FILE), "{").unwrap();
        assert!(config(root.path(), "id=n2").unwrap_err().contains("is corrupt"));
        assert!(config(root.path(), "id=n2 join=127.0.0.1 listen=127.0.0.2").is_ok());
    }
}
