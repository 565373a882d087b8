//! The settings of a node that has no node list, because it begins a cluster with `--init`, or
//! enters one with `--join`. Begin with `LayerMerger::join`.
//!
//! Such a node chooses its own address at each start. As a member, it keeps [`SavedMember`] in
//! its data directory, so that it can start again without any flag.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use itertools::Itertools as _;
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;

use super::Contact;
use super::merge::{LayerMerger, parse_bool};
use super::nodes::{
    Endpoint, NodeEntry, PORT_DEFAULT, Topology, is_default_raft_addr, parse_addrs,
    resolve_topology, split_raft,
};
use super::raw::key;
use super::saved::SavedMember;
use super::source::{ConfigError, Result, Source, SourcedValue};
use crate::auth::Invitation;
use crate::datadir::DataDir;
use crate::executable::shell_word;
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
    /// It needs no invitation: it is a member, or has the cluster's certificates or secret file.
    Member,
}

impl LayerMerger<'_> {
    /// Returns how the node with the data directory `dir` finds its cluster. Returns `None` if it
    /// has a node list, or stays alone.
    ///
    /// # Errors
    /// The settings contradict each other, or the data directory.
    pub(super) fn join(
        &mut self,
        dir: &Path,
        saved: Option<&SavedMember>,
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
        if let (Some(saved), None) = (saved, &given) {
            reject_copy(dir, saved).map_err(ConfigError::in_data_dir)?;
        }

        // An unreadable identity is left to the node, which can repair it.
        let cluster = DataDir::peek(dir).map(|identity| identity?.cluster_uuid);
        let flag = match self.lookup(key::DATA_DIR) {
            Some(_) => format!(" --data-dir {}", shell_word(&dir.to_string_lossy())),
            None => String::new(),
        };
        let dir = dir.display();
        let entry = match (invitation, cluster) {
            (Some(invitation), Ok(Some(cluster))) if !invitation.is_for(cluster) => {
                let cause = format!(
                    "the data directory {dir} belongs to another cluster. To join this one, first \
                     run `stegcluster start-over{flag}`, which keeps the old data under another name. To \
                     run the node that it has, for example after `recover`, leave out --invitation"
                );
                return Err(self.error(cause, &involved));
            }
            (Some(invitation), _) => Entry::Invited(invitation),
            (None, _) if is_init => Entry::Init,
            // Certificates or a secret file admit an empty node, as they do with a node list.
            (None, Ok(None)) if !self.has_peer_credentials() => {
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

    fn has_peer_credentials(&self) -> bool {
        [key::TLS_DIR, key::TLS_CERT, key::SECRET_FILE].iter().any(|key| self.lookup(key).is_some())
    }

    /// Chooses the addresses of the node `id`, which has no node list.
    ///
    /// # Errors
    /// A listen address is invalid, or other machines could not reach this one.
    pub(super) fn own_topology(
        &self,
        id: &NodeName,
        join: &JoinConfig,
        saved: Option<&SavedMember>,
    ) -> Result<Topology> {
        let is_given = self.lookup(key::LISTEN).is_some_and(|it| it.source != Source::Saved);
        let saved_ports = if is_given { None } else { saved };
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

    /// Reads the listen address `key`. Without one, the node keeps the port of `saved`.
    fn listen_setting(&self, key: &str, saved: Option<SocketAddr>) -> Result<ListenSetting> {
        let Some(value) = self.lookup(key).cloned() else {
            return Ok(ListenSetting { port: saved.map(|it| it.port()), ..Default::default() });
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

/// Fails if `dir` is a copy of a member's data directory, whose original still exists. Its peers would
/// take it for a rollback.
fn reject_copy(dir: &Path, saved: &SavedMember) -> Result<(), String> {
    // `recover` gives a copy another cluster.
    let member = |dir| DataDir::peek(dir).ok()?.map(|it| (it.instance, it.cluster_uuid));
    let is_elsewhere = dir.canonicalize().ok() != saved.dir.canonicalize().ok();
    if is_elsewhere && member(dir).is_some() && member(&saved.dir) == member(dir) {
        return Err(format!(
            "{} is a copy of {}. To run it as the member, add --join and the address of any member. \
             To run it alone, add --peers {}=127.0.0.1",
            dir.display(),
            saved.dir.display(),
            saved.id
        ));
    }
    Ok(())
}

/// Parses `HOST[:PORT][/RAFT_PORT]`.
///
/// # Errors
/// What is wrong with `text`.
pub fn parse_contact(text: &str) -> Result<Contact, String> {
    let (address, raft) = split_raft(text.trim());
    let (http, raft) = parse_addrs(address, raft)?;
    Ok(Contact { name: None, http_addr: http.to_string(), raft_addr: raft.to_string() })
}

/// Returns the value of `--join` that has `contacts`, without default ports.
pub fn join_value(contacts: impl IntoIterator<Item = Contact>) -> String {
    let format = |Contact { http_addr, raft_addr, .. }: Contact| {
        let has_default_raft_addr = is_default_raft_addr(&http_addr, &raft_addr);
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
fn own_host(join: &JoinConfig, saved: Option<&SavedMember>) -> Option<String> {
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
    use crate::datadir::SETTINGS_FILE;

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
        let saved = SavedMember {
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
            ("".to_owned(), "several nodes have run"),
            ("id=n4 join=127.0.0.1".to_owned(), "is not the data directory of a member"),
            (format!("id=n2 join=127.0.0.1 {foreign}"), "belongs to another cluster"),
            (format!("id=n4 {foreign}"), "needs --join"),
            (format!("id=n4 join=203.0.113.9 listen=127.0.0.1 {foreign}"), "cannot connect"),
            ("id=n4 join=127.0.0.1 invitation=abc".to_owned(), "paste the whole line"),
            ("id=n4 init=true join=127.0.0.1".to_owned(), "both --init and --join"),
            ("init=true nodes=n1=127.0.0.1".to_owned(), "needs no such flag"),
        ] {
            let error = config(root.path(), &settings).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
        assert!(config(root.path(), "id=n4 join=127.0.0.1 tls.dir=x").is_ok());
        let moved = root.path().join("moved");
        std::fs::create_dir(&moved).unwrap();
        std::fs::rename(root.path().join("n3"), moved.join("n3")).unwrap();
        assert_eq!(config(&moved, "").unwrap().id.as_str(), "n3");
        crate::datadir::copy(&moved.join("n3"), &root.path().join("n3")).unwrap();
        assert!(config(&moved, "").unwrap_err().contains("is a copy of"));
        assert!(config(&moved, "join=127.0.0.1").is_ok());
        std::fs::write(root.path().join("n2").join(SETTINGS_FILE), "{").unwrap();
        let flags = "id=n2 join=127.0.0.1 listen=127.0.0.2";
        assert!(config(root.path(), flags).unwrap_err().contains("restrictions are unknown"));
        assert!(config(root.path(), &format!("{flags} allow_less_protection=true")).is_ok());
    }
}
