//! Where a node and the others are.
//!
//! A member keeps [`SavedMember`] in its data directory, so that it can start again without any
//! flag. A list or `--join` then only adds addresses.

use std::net::{Ipv4Addr, SocketAddr};

use itertools::Itertools as _;
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::is_loopback_host;
use stegcluster_platform::net::lookup::lookup;
use stegcluster_platform::net::own_address::{self, are_own, is_neighbour, source_for};

use crate::error::{Mismatch, Result, Source};
use crate::layer::Layer;
use crate::nodes::{
    Contact, Endpoint, NodeList, PORT_DEFAULT, PeerConfig, Topology, is_default_raft_addr,
};
use crate::saved::SavedMember;
use crate::serve_config::Start;
use crate::settings::NodeSettings;

/// The fields of a `ServeConfig` that say where its node and the others are.
pub(super) struct NetworkSettings {
    pub hints: Vec<Contact>,
    pub topology: Topology,
}

impl NodeSettings {
    /// Returns the addresses of the node `id`, and where it looks for its cluster.
    pub(super) fn network(
        &self,
        layer: &Layer,
        id: &NodeName,
        start: &Start,
        saved: Option<&SavedMember>,
    ) -> Result<NetworkSettings> {
        let list = self.nodes.clone().unwrap_or_default();
        let mut peers = list.peers();
        let own = peers.extract_if(.., |peer| peer.name == *id).next();
        let saved = if *start == Start::Isolated { None } else { saved };
        let mut hints = self.join.clone().unwrap_or_default();
        hints.extend(saved.iter().flat_map(|saved| saved.members.clone()));

        let locate = |mismatch| layer.locate(mismatch);
        let has_random_port = self.listen.as_ref().is_some_and(|listen| listen.ends_with(":0"));
        let topology = if own.is_some() || (has_random_port && peers.is_empty() && hints.is_empty())
        {
            list.topology(id, self.listen.as_deref(), self.raft_listen.as_deref())
                .map_err(locate)?
        } else {
            let contacts = hints.iter().cloned().chain(peers.iter().map_into()).collect_vec();
            let own = self.own_topology(layer, id, &contacts, saved).map_err(locate)?;
            let topology = Topology { peers, ..own };
            if *start == Start::Form {
                self.check_unlisted(id, &topology).map_err(locate)?;
            }
            topology
        };
        // The same `--join` may be given to every member.
        let listen = topology.raft_listen;
        let is_own = |addr: SocketAddr| {
            addr == listen
                || (listen.ip().is_unspecified()
                    && addr.port() == listen.port()
                    && are_own(&[addr]))
        };
        hints.retain(|hint| match hint.raft_addr.parse() {
            Ok(addr) => !is_own(addr),
            Err(_) => hint.raft_addr != topology.raft_advertise,
        });
        Ok(NetworkSettings { hints, topology })
    }

    /// Checks that the list of a new node leaves it out on purpose, and that its port is no guess.
    fn check_unlisted(&self, id: &NodeName, topology: &Topology) -> Result<(), Mismatch> {
        let port = topology.listen.port();
        let has_port = ListenSetting::parse("listen", self.listen.as_deref(), None)?.port.is_some();
        let is_this_node = |peer: &&PeerConfig| {
            let is_here = |addrs: Vec<SocketAddr>| are_own(&addrs) && !addrs[0].ip().is_loopback();
            peer.http_addr == topology.advertise
                || (!has_port && lookup(&peer.http_addr).is_ok_and(is_here))
        };
        let ports =
            || topology.peers.iter().map(|peer| split_addr(&peer.http_addr).1).chain([port]);
        let fits_the_others = ports().all_equal() || ports().all_unique();
        let remedy =
            format!("add {id}=HOST:PORT to the list, or give its port with --listen HOST:PORT");
        let cause = match topology.peers.iter().find(is_this_node) {
            Some(peer) => format!(
                "{id} is not in the list, and {}. For an additional node, {remedy}",
                wrong_id(&peer.name)
            ),
            None if port != 0 && (has_port || fits_the_others) => return Ok(()),
            None => format!("it is unclear on which port the others expect {id}; {remedy}"),
        };
        Err(Mismatch::new(&["nodes"], cause))
    }

    /// Chooses the addresses of the node `id`, which is in no node list.
    fn own_topology(
        &self,
        layer: &Layer,
        id: &NodeName,
        contacts: &[Contact],
        saved: Option<&SavedMember>,
    ) -> Result<Topology, Mismatch> {
        let is_given = self.listen.is_some() && layer.source("listen") != Source::Saved;
        let saved_ports = if is_given { None } else { saved };
        let listen = ListenSetting::parse(
            "listen",
            self.listen.as_deref(),
            saved.map(|saved| saved.listen),
        )?;
        let saved_raft = saved_ports.map(|saved| saved.raft_listen);
        let raft_listen =
            ListenSetting::parse("raft_listen", self.raft_listen.as_deref(), saved_raft)?;
        let involved = ["listen", "join", "init"];
        // A member keeps a wildcard address too, although that is no restriction.
        let wildcard = saved.map(|saved| saved.listen).filter(|it| it.ip().is_unspecified());
        let listen_text = self.listen.clone().or(wildcard.map(|address| address.to_string()));
        let loopback = || Ipv4Addr::LOCALHOST.to_string();
        let is_on_loopback = |it: &Contact| is_loopback_host(&split_addr(&it.raft_addr).0);
        let host = match listen.host {
            Some(host) => host,
            None if listen_text.is_none() && contacts.iter().all(is_on_loopback) => {
                saved.map_or_else(loopback, |saved| split_addr(&saved.advertise).0)
            }
            None if contacts.is_empty() => own_host(contacts, saved).unwrap_or_else(loopback),
            None => own_host(contacts, saved).ok_or_else(|| {
                let cause =
                    "this machine has no network address; connect it, or give one with --listen";
                Mismatch::new(&involved, cause)
            })?,
        };
        let own = Endpoint { host, port: listen.port.unwrap_or(PORT_DEFAULT) };
        let is_remote =
            |contact: &Contact| lookup(&contact.raft_addr).is_ok_and(|it| !are_own(&it));
        if own.is_loopback() && !contacts.is_empty() && contacts.iter().all(is_remote) {
            let cause = format!(
                "nodes on other machines cannot connect to {own}; give {id} another address with --listen or in --peers"
            );
            return Err(Mismatch::new(&involved, cause));
        }
        let raft_host = raft_listen.host.or_else(|| saved_ports?.raft_host.clone());
        let raft = match (raft_host, raft_listen.port) {
            (Some(host), Some(port)) => Some(Endpoint { host, port }.to_string()),
            (host, port) => host.or(port.map(|port| port.to_string())),
        };
        let mut list = NodeList::default();
        let added = list.add(id.clone(), &own.to_string(), raft.as_deref());
        added.map_err(|cause| Mismatch::new(&["listen", "raft_listen"], cause))?;
        list.topology(id, listen_text.as_deref(), self.raft_listen.as_deref())
    }
}

/// What a listen address says about the address that other machines use.
struct ListenSetting {
    host: Option<String>,
    port: Option<u16>,
}

impl ListenSetting {
    /// Parses the `text` of the setting `key`. Without a text, the node keeps the port of `saved`.
    fn parse(
        key: &'static str,
        text: Option<&str>,
        saved: Option<SocketAddr>,
    ) -> Result<Self, Mismatch> {
        let Some(text) = text else {
            return Ok(Self {
                host: None,
                port: saved.map(|it| it.port()).filter(|port| *port != 0),
            });
        };
        let endpoint = Endpoint::parse_or(text, 0).map_err(|cause| Mismatch::new(&[key], cause))?;
        let is_wildcard = endpoint.ip().is_some_and(|ip| ip.is_unspecified());
        Ok(Self {
            host: if is_wildcard { None } else { Some(endpoint.host) },
            port: if endpoint.port == 0 { None } else { Some(endpoint.port) },
        })
    }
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

/// Returns the host at which the other members most likely reach this machine. A running node
/// corrects a wrong guess.
fn own_host(contacts: &[Contact], saved: Option<&SavedMember>) -> Option<String> {
    // A member's saved or listed peers may have moved since.
    let given = contacts.iter().filter(|contact| contact.name.is_none() || saved.is_none());
    let mut given: Vec<SocketAddr> = given.flat_map(|it| lookup(&it.raft_addr)).flatten().collect();
    // Both machines may have the same address on a bridge for containers. The zone of a link-local
    // IPv6 address means nothing on another machine.
    given.sort_by_key(|it| (are_own(&[*it]), it.is_ipv6(), !is_neighbour(it.ip())));
    if let Some(source) = given.iter().find_map(|address| source_for(address.ip())) {
        return Some(source.to_string());
    }
    let Some(saved) = saved else {
        if are_own(&given) {
            return Some(Ipv4Addr::LOCALHOST.to_string());
        }
        return own_address::primary().map(|ip| ip.to_string());
    };
    let ip = match saved.advertise.parse::<SocketAddr>() {
        Ok(old) if are_own(&[old]) && !old.ip().is_loopback() => old.ip(),
        // Without any network, the node keeps its address, and serves this machine.
        Ok(old) => own_address::primary().unwrap_or(old.ip()),
        // A host name follows its machine by itself.
        Err(_) => return Some(split_addr(&saved.advertise).0),
    };
    Some(ip.to_string())
}

/// Returns what to say to a node that runs on the machine of `listed`, under another name.
pub fn wrong_id(listed: &NodeName) -> String {
    format!("this machine has the address of {listed}; start its node with --id {listed}")
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use std::path::Path;

    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_platform::auth::{ClusterSecret, Invitation, InvitationId};
    use uuid::Uuid;

    use super::*;
    use crate::ServeConfig;
    use crate::datadir::{DataDir, SETTINGS_COPY_FILE, SETTINGS_FILE};
    use crate::nodes::parse_contacts;
    use crate::resolve::{Layers, resolve};
    use crate::saved::SavedSettings;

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
        resolved.check_start().map_err(|error| error.to_string())?;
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
            raft_host: None,
            members: parse_contacts("127.0.0.1").unwrap(),
            earlier: Default::default(),
        };
        let config = resolve(&Layers::default()).unwrap().config;
        SavedSettings::save(&dir, &config, Some(saved)).unwrap();
    }

    #[test]
    fn member_starts_with_its_line_with_another_address_or_with_nothing() {
        let root = tempfile::tempdir().unwrap();
        let line = format!("id=n2 join=127.0.0.1 invitation={}", invitation(CLUSTER));
        assert_eq!(config(root.path(), &line).unwrap().advertise, "127.0.0.1:8081");
        create_member(root.path(), "n2");
        for (settings, contacts) in [(line.as_str(), 1), ("join=127.0.0.3", 2), ("", 1)] {
            let config = config(root.path(), settings).unwrap();
            assert_eq!((config.id.as_str(), config.cluster_name.as_str()), ("n2", "class"));
            assert_eq!(config.raft_advertise, "127.0.0.1:9001");
            assert_eq!(config.contacts().count(), contacts);
        }
        assert!(!config(root.path(), "id=n2 nodes=n2=127.0.0.1").unwrap().has_raft_port());
    }

    #[test]
    fn list_may_leave_out_this_node() {
        let root = tempfile::tempdir().unwrap();
        for (settings, raft_advertise) in [
            ("nodes=n2=127.0.0.1:8082,n3=localhost:8083", "127.0.0.1:5001"),
            ("nodes=n2=127.0.0.1:8081 listen=127.0.0.1:8083", "127.0.0.1:5003"),
            ("nodes=n2=203.0.113.2 listen=203.0.113.1 raft_listen=10.9.0.2:5001", "10.9.0.2:5001"),
        ] {
            let config = config(root.path(), settings).unwrap();
            assert_eq!(
                (config.start, config.raft_advertise.as_str()),
                (Start::Form, raft_advertise)
            );
        }
        for (settings, expected) in [
            ("nodes=n2=127.0.0.1", "--id n2"),
            ("nodes=n2=127.0.0.2:8081,n3=127.0.0.3:8083", "unclear on which port"),
            ("nodes=n2=127.0.0.2 listen=127.0.0.1:0", "unclear on which port"),
            ("nodes=n2=203.0.113.2 listen=127.0.0.1", "cannot connect to 127.0.0.1:8081"),
            ("nodes=n2=https://127.0.0.2", "has no certificate"),
        ] {
            let error = config(root.path(), settings).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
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
        ] {
            let error = config(root.path(), &settings).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
        for (settings, expected) in [
            ("init=true join=127.0.0.1", "both --init and --join"),
            ("init=true nodes=n1=127.0.0.1", "needs no such flag"),
        ] {
            let error = config(&root.path().join("empty"), settings).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
        assert!(config(root.path(), "id=n4 join=127.0.0.1 secret_file=x").is_ok());
        let moved = root.path().join("moved");
        std::fs::create_dir(&moved).unwrap();
        std::fs::rename(root.path().join("n3"), moved.join("n3")).unwrap();
        assert_eq!(config(&moved, "").unwrap().id.as_str(), "n3");
        crate::datadir::copy(&moved.join("n3"), &root.path().join("n3")).unwrap();
        assert!(config(&moved, "").unwrap_err().contains("is a copy of"));
        assert!(config(&moved, "join=127.0.0.1").is_ok());
        let files = [SETTINGS_FILE, SETTINGS_COPY_FILE].map(|it| root.path().join("n2").join(it));
        files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
        assert!(
            config(root.path(), "id=n2").unwrap_err().contains("start it once with the --peers")
        );
        std::fs::write(&files[0], "{").unwrap();
        let flags = "id=n2 join=127.0.0.1 listen=127.0.0.2";
        assert!(config(root.path(), flags).unwrap_err().contains("protect this node are unknown"));
        assert!(config(root.path(), &format!("{flags} allow_less_protection=true")).is_ok());
    }
}
