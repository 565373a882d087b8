//! Chooses the node's data directory. Begin with `choose`, which is pure and has all the rules.
//!
//! With `--data-dir`, a node uses that directory, and looks at no other. Without it, a machine has one
//! ledger, and begins no second one until `start-over`. The working directory never supplies a node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_api::machine::{OUTDATED, invite_advice, is_loopback_host, outdated_advice};
use stegcluster_platform::auth::Invitation;
use stegcluster_platform::executable::shell_word;

use crate::datadir::{DURABLE_SEQ_FILE, DataDir, LIST_PARENT, SECRET_FILE};
use crate::error::{ConfigError, Mismatch, Result};
use crate::layer::Layer;
use crate::nodes::{Machine, NodeList};
use crate::saved::{ClusterExtent, SavedSettings, is_sole_founder};
use crate::settings::NodeSettings;
use crate::user_dirs::{FIRST_NODE_DIR, FURTHER_NODE_PREFIX, UserDirs, data_dirs_in};

const ID_DEFAULT: &str = "n1";
/// The parent of the default data directories, as the settings show it without a home directory.
const UNKNOWN_PARENT: &str = "~/.local/share/stegcluster";

/// The node's name and its data directory.
pub(super) struct DataDirChoice {
    pub id: NodeName,
    pub dir: PathBuf,
    /// False if the node may only join the cluster that this machine is in.
    pub may_found: bool,
}

/// A member of a cluster that this machine has, or remembers.
#[derive(Debug, Clone)]
struct KnownNode {
    dir: PathBuf,
    state: DataState,
    /// `None` if the files cannot be read. The node reports that when it starts.
    name: Option<NodeName>,
    cluster: Option<ClusterUuid>,
    /// `None` if it is unknown.
    extent: Option<ClusterExtent>,
    has_peers: bool,
}

/// What has become of the data of a [`KnownNode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DataState {
    /// It is in a default data directory.
    Present,
    /// It is in a default data directory, but is a copy from before the node had peers.
    Outdated,
    /// Only `--data-dir` reaches it.
    Elsewhere,
    Lost,
}

/// What the settings of one start say about its node.
struct StartRequest {
    id: Option<NodeName>,
    /// The nodes of the node list, and this one.
    list: Option<ClusterExtent>,
    /// True if the list has other nodes, and all are on loopback.
    is_on_loopback: bool,
    /// The other nodes that the list places on this node's machine.
    neighbours: BTreeSet<NodeName>,
    invitation: Option<Invitation>,
    /// True if the node has the secret or a certificate, and an address at which to present it.
    has_credential: bool,
}

/// What a start without `--data-dir` does.
enum Decision<'a> {
    Start(&'a KnownNode),
    /// A new node begins a cluster, forms one from its list, or joins one.
    Create,
    /// A new node joins the cluster that this machine is in.
    Join,
    /// The flags are for another cluster than the one that this machine is in.
    RefuseOtherCluster,
    /// The flags select no node that can start.
    RefuseNoMatch,
}

/// Decides what `request` does on a machine with these `nodes`. The first rule that applies wins.
fn choose<'a>(request: &StartRequest, nodes: &'a [KnownNode]) -> Decision<'a> {
    if nodes.is_empty() {
        return Decision::Create;
    }
    if nodes.iter().all(|node| request.is_for_other_cluster(node)) {
        return Decision::RefuseOtherCluster;
    }
    let is_wanted = |node: &&KnownNode| match (&request.id, &node.name) {
        (Some(id), Some(name)) => id == name,
        (Some(_), None) => nodes.iter().all(|other| other.name != request.id),
        (None, _) => true,
    };
    let wanted = |state| nodes.iter().filter(is_wanted).filter(move |node| node.state == state);
    match wanted(DataState::Present).at_most_one() {
        Ok(Some(node)) if !request.has_foreign_list(node) => return Decision::Start(node),
        Ok(Some(_)) | Err(_) => return Decision::RefuseNoMatch,
        Ok(None) => {}
    }
    // A new node must not take the name from data that still exists.
    if wanted(DataState::Elsewhere).chain(wanted(DataState::Outdated)).next().is_some() {
        return Decision::RefuseNoMatch;
    }
    // No cluster forms from a list that has a member, so this begins no ledger.
    let is_neighbour = |node: &KnownNode| {
        node.state == DataState::Present
            && node.name.as_ref().is_some_and(|name| request.neighbours.contains(name))
    };
    if nodes.iter().any(is_neighbour) && wanted(DataState::Lost).next().is_none() {
        Decision::Create
    } else if request.invitation.is_some() || request.has_credential {
        Decision::Join
    } else {
        Decision::RefuseNoMatch
    }
}

impl StartRequest {
    fn is_for_other_cluster(&self, node: &KnownNode) -> bool {
        match (&self.invitation, node.cluster) {
            (Some(invitation), Some(cluster)) => !invitation.is_for(cluster),
            _ => self.has_foreign_list(node),
        }
    }

    /// Returns true if the cluster of `node` has only run on this machine, and the list has other
    /// machines or nodes. Also returns true if the cluster has several machines, and the list is on loopback.
    fn has_foreign_list(&self, node: &KnownNode) -> bool {
        let (Some(list), Some(cluster)) = (&self.list, &node.extent) else { return false };
        if cluster.spans_machines {
            self.is_on_loopback
        } else {
            list.spans_machines || !list.names.is_subset(&cluster.names)
        }
    }
}

impl KnownNode {
    /// Returns the member in `dir`. A directory that never formed a cluster has none.
    fn read(dir: PathBuf) -> Option<Self> {
        let identity = match DataDir::peek(&dir) {
            Ok(Some(identity)) if identity.cluster_uuid.is_none() => return None,
            Ok(None) if !dir.join(DURABLE_SEQ_FILE).exists() => return None,
            peeked => peeked.ok().flatten(),
        };
        let mut node = Self {
            state: if DataDir::is_outdated(&dir) {
                DataState::Outdated
            } else {
                DataState::Present
            },
            cluster: identity.as_ref().and_then(|it| it.cluster_uuid),
            name: identity.map(|it| it.node),
            extent: None,
            has_peers: true,
            dir,
        };
        match SavedSettings::load(&node.dir).map(|settings| settings.member) {
            Ok(Some(member)) => {
                node.extent = Some(member.extent());
                node.has_peers = !member.members.is_empty();
                node.name.get_or_insert(member.id);
            }
            Ok(None) if is_sole_founder(&node.dir) == Some(true) => {
                node.extent = node.name.as_ref().map(|name| ClusterExtent::of(name, None, &[]));
                node.has_peers = false;
            }
            Ok(None) | Err(_) => {}
        }
        Some(node)
    }

    /// Returns true if the node is present, and its cluster has only run on this machine.
    fn is_local_default(&self) -> bool {
        self.state == DataState::Present
            && self.extent.as_ref().is_some_and(|it| !it.spans_machines)
    }

    /// Says how to run this node again. `needs_id` is true if several nodes are present.
    fn advice(&self, needs_id: bool) -> String {
        let name = self.name.as_ref().map_or("NAME", NodeName::as_str);
        let dir = shell_word(&self.dir.to_string_lossy());
        let start = |flags| format!("To start {name}, run `stegcluster serve{flags}`");
        match self.state {
            DataState::Present if needs_id => start(format!(" --id {name}")),
            DataState::Present => start(String::new()),
            // Version 0.4.0 has not saved its list.
            DataState::Elsewhere if self.extent.is_none() => {
                format!(
                    "To start {name}, add --data-dir {dir} to its usual command with --peers or --config"
                )
            }
            DataState::Elsewhere => start(format!(" --data-dir {dir}")),
            DataState::Outdated => {
                format!("The data of {name} {OUTDATED}. {}", outdated_advice(name, &dir))
            }
            DataState::Lost if self.has_peers => format!(
                "The data of {name} is gone from {dir}. To bring it back, {}. If the other members \
                 are no majority, only `stegcluster recover` on one of them helps. If all are lost, run \
                 `stegcluster start-over`, and restore a backup",
                invite_advice(name)
            ),
            DataState::Lost => format!(
                "The data of {name} is gone from {dir}. Put it back, or run `stegcluster start-over` \
                 and restore a backup"
            ),
        }
    }
}

/// Returns the members in the user's default data directories, and the others that the machine remembers.
fn known_nodes(user: &UserDirs) -> Vec<KnownNode> {
    let mut nodes = user.data_dirs().into_iter().filter_map(KnownNode::read).collect_vec();
    for (_, remembered) in user.remembered() {
        let Some(membership) = remembered.membership.clone() else { continue };
        let name = Some(membership.id.clone());
        let cluster = Some(membership.cluster);
        let has_peers = !remembered.peers.is_empty();
        let is_same = |node: &KnownNode| node.cluster == cluster && node.name == name;
        if let Some(node) = nodes.iter_mut().find(|it| is_same(it) || remembered.is_in(&it.dir)) {
            if is_same(node) && has_peers && !node.has_peers {
                node.state = DataState::Outdated;
            }
        } else if let Some(node) = KnownNode::read(remembered.data_dir.clone()) {
            if remembered.has_network_peers() {
                // Plain `serve` must not start an earlier trial in the place of this member.
                for trial in nodes.iter_mut().filter(|it| it.is_local_default()) {
                    trial.state = DataState::Elsewhere;
                }
            }
            let state =
                if node.state == DataState::Present { DataState::Elsewhere } else { node.state };
            nodes.push(KnownNode { state, name, ..node });
        } else if !remembered.is_discarded() {
            let spans_machines = remembered.has_network_peers();
            let extent = Some(ClusterExtent { names: [membership.id].into(), spans_machines });
            let dir = remembered.data_dir;
            nodes.push(KnownNode { dir, state: DataState::Lost, name, cluster, extent, has_peers });
        }
    }
    nodes
}

/// Returns this user's default data directories that have a member. Blocks on the disk.
pub fn member_dirs() -> Vec<PathBuf> {
    let dirs = UserDirs::of_this_process().data_dirs();
    dirs.into_iter().filter_map(KnownNode::read).map(|node| node.dir).collect()
}

/// Returns true if this user has a member, or remembers one. Blocks on the disk.
pub fn has_known_node() -> bool {
    !known_nodes(&UserDirs::of_this_process()).is_empty()
}

fn advice_for(nodes: &[KnownNode]) -> String {
    let needs_id = nodes.iter().filter(|node| node.state == DataState::Present).count() > 1;
    nodes.iter().map(|node| node.advice(needs_id)).join(". ")
}

/// Returns the sentences that say how to start this user's nodes, without the last full stop. Blocks on
/// the disk.
pub fn start_advice() -> String {
    let user = UserDirs::of_this_process();
    match &known_nodes(&user)[..] {
        [] if user.remembered().iter().any(|(_, node)| node.membership.is_none()) => format!(
            "This machine has not joined its cluster yet. Repeat its command with --id and --peers. If the \
             cluster has formed, {}",
            invite_advice("NAME")
        ),
        [] => "To start a node, run `stegcluster serve`, with --id and --peers for a node list, or with \
               --local 3 for a trial on this machine"
            .to_owned(),
        nodes @ [_, _, ..] if nodes.iter().all(|node| node.state == DataState::Present) => format!(
            "To start your nodes, run `stegcluster serve --id NAME` for each of {}",
            nodes.iter().filter_map(|node| node.name.as_ref()).join(", ")
        ),
        nodes => advice_for(nodes),
    }
}

/// Fails if version 0.4.0 may have used a ledger in `./data` for this start.
fn reject_working_dir(
    user: &UserDirs,
    request: &StartRequest,
    id: &NodeName,
    decision: &Decision<'_>,
) -> Result<()> {
    let is_meant = |node: &KnownNode| match decision {
        // Version 0.4.0 may have made the default data directory a link to it.
        Decision::Start(own) if own.dir.canonicalize().ok() == node.dir.canonicalize().ok() => {
            false
        }
        _ if request.list.is_some() => node.dir.ends_with(id.as_str()),
        Decision::Start(_) | Decision::RefuseNoMatch | Decision::RefuseOtherCluster => false,
        Decision::Create | Decision::Join => !request.is_for_other_cluster(node),
    };
    let dirs = user.working.iter().flat_map(|dir| data_dirs_in(&dir.join(LIST_PARENT), ""));
    let Some(node) = dirs.filter_map(KnownNode::read).find(is_meant) else { return Ok(()) };
    let dir = shell_word(&node.dir.to_string_lossy());
    Err(ConfigError::Refused(format!(
        "{dir} has a node, but stegcluster no longer takes one from the working directory. If it is \
         yours, add --data-dir {dir} to this command. Otherwise change to another directory, or run \
         `stegcluster start-over --data-dir {dir}`"
    )))
}

/// Returns true if a node in `dir` has a certificate or a secret.
pub(super) fn has_credential(layer: &Layer, dir: &Path) -> bool {
    let keys = ["tls.dir", "tls.cert", "secret_file"];
    keys.iter().any(|key| layer.has(key)) || dir.join(SECRET_FILE).exists()
}

impl NodeSettings {
    /// Returns the node's name and its data directory. Blocks on the disk, but changes nothing.
    ///
    /// # Errors
    /// A setting is invalid, or [`ConfigError::Refused`].
    pub(super) fn choose_dir(&self, layer: &Layer, user: &UserDirs) -> Result<DataDirChoice> {
        if let Some(given) = &self.data_dir {
            return self.given_dir(&given.to_string_lossy()).map_err(|it| layer.locate(it));
        }
        let nodes = known_nodes(user);
        let sole_name = nodes.iter().exactly_one().ok().and_then(|node| node.name.clone());
        let id = self.node_name(sole_name);
        let mut request = self.start_request(&id);

        // The list decides which node is the first, so that nodes that start together need no lock.
        let parent = user.nodes.as_deref().unwrap_or(Path::new(UNKNOWN_PARENT));
        let first = parent.join(FIRST_NODE_DIR);
        let is_first = request.neighbours.iter().all(|neighbour| id < *neighbour)
            && KnownNode::read(first.clone()).is_none();
        let new_dir =
            if is_first { first } else { parent.join(format!("{FURTHER_NODE_PREFIX}{id}")) };
        let has_contacts =
            request.list.as_ref().is_some_and(|list| list.names.len() > 1) || self.join.is_some();
        request.has_credential = has_contacts && has_credential(layer, &new_dir);

        let decision = choose(&request, &nodes);
        reject_working_dir(user, &request, &id, &decision)?;
        match decision {
            Decision::Start(node) => {
                let id = self.node_name(node.name.clone());
                Ok(DataDirChoice { id, dir: node.dir.clone(), may_found: false })
            }
            Decision::Create => Ok(DataDirChoice { id, dir: new_dir, may_found: true }),
            Decision::Join => Ok(DataDirChoice { id, dir: new_dir, may_found: false }),
            Decision::RefuseOtherCluster => Err(ConfigError::Refused(format!(
                "this machine belongs to another cluster. To leave it, run `stegcluster \
                     start-over`, which keeps the old data under another name, and then repeat this \
                     command. Or stay in it. {}",
                advice_for(&nodes)
            ))),
            Decision::RefuseNoMatch => Err(ConfigError::Refused(format!(
                "this machine is in a cluster, and begins no second ledger. {}. To give that \
                     cluster up instead, run `stegcluster start-over`",
                advice_for(&nodes)
            ))),
        }
    }

    /// Returns the directory that `text` names. Without `--id`, `{id}` stands for the only node there.
    fn given_dir(&self, text: &str) -> Result<DataDirChoice, Mismatch> {
        let dirs = match text.strip_suffix("/{id}") {
            Some(_) if self.id.is_some() => Vec::new(),
            Some(parent) => data_dirs_in(Path::new(parent), ""),
            None => vec![text.into()],
        };
        let names = dirs.into_iter().filter_map(|dir| KnownNode::read(dir)?.name);
        let member = names.at_most_one().map_err(|mut names| {
            let cause = format!(
                "several nodes have run there ({}); choose one with --id",
                names.join(", ")
            );
            Mismatch::new(&["data_dir"], cause)
        })?;
        let id = self.node_name(member);
        let dir = text.replace("{id}", id.as_str()).into();
        Ok(DataDirChoice { id, dir, may_found: true })
    }

    /// Returns the request of the node `id`, as yet without a credential.
    fn start_request(&self, id: &NodeName) -> StartRequest {
        let mut others = self.nodes.as_ref().map(NodeList::peers).unwrap_or_default();
        let own_addr =
            others.extract_if(.., |node| node.name == *id).next().map(|own| own.raft_addr);
        let own_machine = own_addr.as_deref().map_or(Machine::This, Machine::at);
        let neighbours = others.iter().filter(|node| Machine::at(&node.raft_addr) == own_machine);
        let contacts = others.iter().map_into().collect_vec();
        let extent = ClusterExtent::of(id, own_addr.as_deref(), &contacts);
        StartRequest {
            id: self.id.clone(),
            list: if self.nodes.is_some() { Some(extent) } else { None },
            is_on_loopback: !others.is_empty()
                && others.iter().all(|node| is_loopback_host(&split_addr(&node.raft_addr).0)),
            neighbours: neighbours.map(|node| node.name.clone()).collect(),
            invitation: self.invitation.clone(),
            has_credential: false,
        }
    }

    /// Returns the node's name. It defaults to that of the `member` in the data directory.
    fn node_name(&self, member: Option<NodeName>) -> NodeName {
        let default = || ID_DEFAULT.parse().expect("the default name is valid");
        self.id.clone().or(member).unwrap_or_else(default)
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use std::fs;

    use serde_json::json;
    use stegcluster_platform::auth::{ClusterSecret, InvitationId};
    use uuid::Uuid;

    use super::*;
    use crate::datadir::{IDENTITY_FILE, Identity, PROMISES_FILE};
    use crate::resolve::{Layers, resolve};
    use crate::saved::SavedMember;
    use crate::user_dirs::{LocalNode, RememberedMembership};
    use crate::{Entry, ServeConfig};

    const CLUSTER: ClusterUuid = ClusterUuid(Uuid::from_u128(7 << 100));
    const LAPTOPS: &str = "nodes=n1=203.0.113.1:8081,n2=203.0.113.2:8082,n3=203.0.113.3:8083";
    const LOCAL: &str = "nodes=n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083";
    const OTHER_CLUSTER: &str = "To leave it, run `stegcluster start-over`";

    fn invited(id: &str, cluster: ClusterUuid) -> String {
        let secret = ClusterSecret::from_bytes(&[1; 16]).unwrap();
        let invitation = Invitation::new(cluster, &secret, InvitationId(1));
        format!("id={id} join=127.0.0.2 invitation={invitation}")
    }

    /// A home directory, which is also the working directory.
    struct Home(tempfile::TempDir);

    impl Home {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        /// Resolves `settings`, which are `KEY=VALUE` with spaces between. `~` is this directory.
        fn config(&self, settings: &str) -> Result<ServeConfig> {
            let mut flags = Layer::default();
            for setting in settings.split_whitespace() {
                flags.assignment(&setting.replace('~', self.0.path().to_str().unwrap())).unwrap();
            }
            let [nodes, state, working] =
                ["stegcluster", "state", ""].map(|it| Some(self.path(it)));
            let user_dirs = UserDirs { nodes, state, working };
            Ok(resolve(&Layers { flags, user_dirs, ..Layers::default() })?.config)
        }

        /// Leaves the files of a node that has run with `settings`.
        fn run(&self, settings: &str) {
            let config = self.config(settings).unwrap();
            let dir = DataDir::open(&config.data_dir, &config.id).unwrap();
            dir.save_identity(&Identity { cluster_uuid: Some(CLUSTER), ..dir.identity() }).unwrap();
            let founders = vec![0; config.peers.len() + 1];
            dir.save(PROMISES_FILE, &json!({"chosen": {"founders": founders}})).unwrap();
            if config.has_raft_port() {
                let member =
                    SavedMember::new(&config, &config.advertise, config.contacts().collect());
                SavedSettings::save(&dir, &config, Some(member)).unwrap();
            }
            let node = LocalNode {
                peers: config.contacts().map(|it| it.http_addr).collect(),
                membership: Some(RememberedMembership { id: config.id.clone(), cluster: CLUSTER }),
                data_dir: config.data_dir,
                ..LocalNode::default()
            };
            fs::create_dir_all(self.path("state")).unwrap();
            fs::write(self.path("state").join(config.id.as_str()), json!(node).to_string())
                .unwrap();
        }

        fn delete(&self, dir: &str) {
            fs::remove_dir_all(self.path(dir)).unwrap();
        }

        #[track_caller]
        fn assert_uses(&self, settings: &str, dir: &str) -> ServeConfig {
            let config = self.config(settings).unwrap();
            assert_eq!(config.data_dir, self.path("stegcluster").join(dir), "{settings}");
            config
        }

        #[track_caller]
        fn assert_refuses(&self, settings: &str, advice: &str) {
            let error = self.config(settings).unwrap_err().to_string();
            assert!(error.contains(advice), "{settings}: {error}");
        }
    }

    #[test]
    fn member_from_a_list_starts_with_any_hint_but_under_no_other_name() {
        let home = Home::new();
        home.run(&format!("id=n2 {LAPTOPS}"));
        for settings in
            ["", "id=n2", "init=true", "join=203.0.113.9", LAPTOPS, "nodes=n1=203.0.113.7"]
        {
            let config = home.assert_uses(settings, "node");
            assert_eq!((config.id.as_str(), config.listen.port()), ("n2", 8082));
            assert_eq!(config.entry, Entry::Join);
        }
        home.assert_refuses(&format!("id=n3 {LAPTOPS}"), "To start n2, run `stegcluster serve`");
        home.assert_refuses(&invited("n2", ClusterUuid(Uuid::nil())), OTHER_CLUSTER);
        home.assert_refuses(&format!("id=n2 {LOCAL}"), OTHER_CLUSTER);
        fs::write(home.path("stegcluster/node").join(IDENTITY_FILE), "corrupt").unwrap();
        assert_eq!(home.assert_uses("", "node").id.as_str(), "n2");
    }

    #[test]
    fn three_nodes_on_one_machine_get_a_directory_each_in_any_order() {
        let home = Home::new();
        for (id, dir) in [("n3", "node-n3"), ("n1", "node"), ("n2", "node-n2")] {
            let line = format!("id={id} {LOCAL}");
            assert_eq!(home.assert_uses(&line, dir).entry, Entry::Form);
            home.run(&line);
            assert!(home.assert_uses(&format!("id={id}"), dir).listen.ip().is_loopback());
        }
        home.assert_refuses("", "To start n3, run `stegcluster serve --id n3`");
        home.assert_uses(&invited("n4", CLUSTER), "node-n4");
        home.delete("stegcluster/node-n2");
        home.assert_refuses(&format!("id=n2 {LOCAL}"), "`stegcluster members invite n2`");
    }

    #[test]
    fn list_for_another_cluster_than_a_trial_is_refused() {
        for trial in ["", "init=true listen=127.0.0.1", LOCAL, "data_dir=~/trial"] {
            let home = Home::new();
            home.run(trial);
            for id in ["n1", "n2"] {
                home.assert_refuses(&format!("id={id} {LAPTOPS} secret_file=x"), OTHER_CLUSTER);
                home.assert_refuses(&format!("id={id} {LOCAL},n4=127.0.0.1:8084"), OTHER_CLUSTER);
            }
        }
    }

    #[test]
    fn directory_that_never_formed_and_a_deleted_trial_are_no_nodes() {
        let home = Home::new();
        DataDir::open(&home.path("stegcluster/node"), &"n3".parse().unwrap()).unwrap();
        home.run("data_dir=~/trial");
        home.assert_refuses("", "run `stegcluster serve --data-dir ");
        home.delete("trial");
        assert_eq!(home.assert_uses(LAPTOPS, "node").entry, Entry::Form);
    }

    #[test]
    fn machine_that_has_lost_its_data_only_joins_and_needs_a_credential() {
        let home = Home::new();
        home.run(LAPTOPS);
        home.delete("stegcluster");
        for settings in ["", "init=true", LAPTOPS, LOCAL, "secret_file=x", "join=203.0.113.2"] {
            home.assert_refuses(settings, "`stegcluster members invite n1`");
        }
        home.assert_uses(&invited("n1", CLUSTER), "node");
        assert_eq!(home.assert_uses(&format!("{LAPTOPS} tls.dir=x"), "node").entry, Entry::Join);
        fs::create_dir_all(home.path("stegcluster/node")).unwrap();
        fs::write(home.path("stegcluster/node").join(SECRET_FILE), "").unwrap();
        assert_eq!(home.assert_uses(LAPTOPS, "node").entry, Entry::Join);
        assert_eq!(home.config("data_dir=~/other").unwrap().entry, Entry::Alone);
    }

    #[test]
    fn copy_from_before_the_peers_joined_does_not_start() {
        let home = Home::new();
        home.run("");
        fs::rename(home.path("stegcluster"), home.path("copy")).unwrap();
        home.run(&format!("{LAPTOPS} data_dir=~/stegcluster/node"));
        home.delete("stegcluster");
        fs::rename(home.path("copy"), home.path("stegcluster")).unwrap();
        for settings in ["", "init=true", &invited("n1", CLUSTER)] {
            home.assert_refuses(settings, OUTDATED);
        }
    }

    #[test]
    fn trial_does_not_start_in_the_place_of_a_member_elsewhere() {
        let home = Home::new();
        home.run("");
        home.run(&format!("id=n2 {LAPTOPS} data_dir=~/real"));
        home.assert_refuses("", "To start n2, run `stegcluster serve --data-dir ");
    }

    #[test]
    fn separate_raft_host_survives_a_plain_start() {
        let home = Home::new();
        home.run("nodes=n1=127.0.0.1:8081/127.0.0.2:5001,n2=127.0.0.1:8082");
        assert_eq!(home.assert_uses("", "node").raft_advertise, "127.0.0.2:5001");
    }

    #[test]
    fn working_directory_supplies_no_node() {
        let home = Home::new();
        home.run(&format!("{LAPTOPS} data_dir=~/data/n1"));
        home.delete("state");
        for settings in ["", "init=true", LAPTOPS] {
            home.assert_refuses(settings, "add --data-dir");
        }
        home.assert_uses(&format!("id=n2 {LAPTOPS}"), "node");

        // Version 0.4.0 made such links.
        fs::create_dir(home.path("stegcluster")).unwrap();
        std::os::unix::fs::symlink(home.path("data/n1"), home.path("stegcluster/node")).unwrap();
        home.assert_uses(LAPTOPS, "node");
        home.delete("data");
        home.assert_refuses("", "which is gone");
    }
}
