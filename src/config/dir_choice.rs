//! Chooses the node's data directory, and refuses flags that do not fit the member in it. Begin
//! with `NodeSettings::choose_dir`.
//!
//! Only the flags and the data directories decide. What the machine remembers only improves the
//! advice.

use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_api::machine::invite_advice;
use stegcluster_platform::executable::shell_word;

use crate::datadir::{DURABLE_SEQ_FILE, DataDir};
use crate::error::{ConfigError, Mismatch, Result};
use crate::layer::Layer;
use crate::nodes::{Machine, NodeList, PeerConfig};
use crate::saved::{SavedMember, SavedSettings, is_sole_founder};
use crate::settings::NodeSettings;
use crate::user_dirs::{FIRST_NODE_DIR, FURTHER_NODE_PREFIX, LocalNode, UserDirs, data_dirs_in};

const ID_DEFAULT: &str = "n1";
/// The parent of the default data directories, as the settings show it without a home directory.
const UNKNOWN_PARENT: &str = "~/.local/share/stegcluster";
/// What to do if a command under `sudo` finds no node.
pub const SUDO_ADVICE: &str = "Leave out sudo, which hides the nodes in your own home directory";

/// The node's name and its data directory.
pub(super) struct DataDirChoice {
    pub id: NodeName,
    pub dir: PathBuf,
}

/// The member in a data directory. A field is `None` if its file cannot be read; the node reports
/// that when it starts.
struct StoredMember {
    dir: PathBuf,
    name: Option<NodeName>,
    cluster: Option<ClusterUuid>,
    saved: Option<SavedMember>,
}

impl StoredMember {
    /// Returns the member in `dir`. A directory that never formed a cluster has none.
    fn read(dir: PathBuf) -> Option<Self> {
        let identity = match DataDir::peek(&dir) {
            Ok(Some(identity)) if identity.cluster_uuid.is_none() => return None,
            Ok(None) if !dir.join(DURABLE_SEQ_FILE).exists() => return None,
            peeked => peeked.ok().flatten(),
        };
        let saved = SavedSettings::load(&dir).unwrap_or_default().member;
        Some(Self {
            cluster: identity.as_ref().and_then(|it| it.cluster_uuid),
            name: identity.map(|it| it.node).or_else(|| Some(saved.as_ref()?.id.clone())),
            saved,
            dir,
        })
    }

    fn name(&self) -> &str {
        self.name.as_ref().map_or("NAME", NodeName::as_str)
    }

    /// Returns true if this node has never had a peer.
    fn is_single(&self) -> bool {
        let is_alone = match &self.saved {
            Some(saved) => saved.members.is_empty() && saved.extent().names.len() == 1,
            // Unreadable settings may list peers that were invited later.
            None => {
                SavedSettings::load(&self.dir).is_ok() && is_sole_founder(&self.dir) == Some(true)
            }
        };
        is_alone && !DataDir::is_outdated(&self.dir)
    }

    fn data_dir_flag(&self) -> String {
        format!(" --data-dir {}", shell_word(&self.dir.to_string_lossy()))
    }
}

fn default_members(user: &UserDirs) -> Vec<StoredMember> {
    user.data_dirs().into_iter().filter_map(StoredMember::read).collect()
}

/// Returns the members in the directories that the setting `data_dir` can mean, whatever its `{id}`
/// is.
fn members_at(data_dir: &Path) -> Vec<StoredMember> {
    let dirs = match data_dir.to_string_lossy().strip_suffix("/{id}") {
        Some(parent) => data_dirs_in(Path::new(parent), ""),
        None => vec![data_dir.to_owned()],
    };
    dirs.into_iter().filter_map(StoredMember::read).collect()
}

/// Returns true if `dir` has a member of a cluster, even an unreadable one. Blocks on the disk.
pub(super) fn has_member(dir: &Path) -> bool {
    StoredMember::read(dir.to_owned()).is_some()
}

/// Returns this user's default data directories that have a member. Blocks on the disk.
pub fn member_dirs() -> Vec<PathBuf> {
    default_members(&UserDirs::of_this_process()).into_iter().map(|member| member.dir).collect()
}

/// Returns the sentence that says how to start the members of `user`, without its full stop, or
/// `None` if there is none. Blocks on the disk.
pub fn start_advice(user: &UserDirs) -> Option<String> {
    let members = default_members(user);
    let remembered = user.remembered().into_iter().map(|(_, node)| node).collect_vec();
    let latest = remembered.iter().find_map(|node| StoredMember::read(node.data_dir.clone()));
    Some(match (latest, &members[..]) {
        (Some(latest), _) if members.iter().all(|member| member.dir != latest.dir) => {
            format!("To start {}, run `stegcluster serve{}`", latest.name(), latest.data_dir_flag())
        }
        (_, []) => {
            let name = remembered.into_iter().find(LocalNode::has_network_peers)?.membership?.id;
            format!(
                "The data of {name} is gone; to bring it back, {}",
                invite_advice(name.as_str())
            )
        }
        (_, [only]) => format!("To start {}, run `stegcluster serve`", only.name()),
        (_, several) => format!(
            "To start your nodes, run `stegcluster serve --id NAME` for each of {}",
            several.iter().map(StoredMember::name).join(", ")
        ),
    })
}

/// Returns the error of a start that finds no member in `dir`, and does not say how to begin.
pub(super) fn no_member(dir: &Path, user: &UserDirs) -> ConfigError {
    let is_default = dir.parent() == user.nodes.as_deref();
    let advice = if user.is_sudo && is_default {
        SUDO_ADVICE.to_owned()
    } else {
        start_advice(user).unwrap_or_else(|| {
            "If its cluster has not formed yet, repeat your line with --peers; a former member needs a \
             line from `stegcluster members invite NAME`"
                .to_owned()
        })
    };
    let flag = if is_default { "" } else { ", with the same --data-dir" };
    ConfigError::Refused(format!(
        "{} has no node. {advice}. To begin, run one of these{flag}:\n  \
         stegcluster serve --local 3   # a trial with three nodes on this machine\n  \
         stegcluster serve --init      # a single node with a new ledger\n  \
         stegcluster serve --id n1 --peers n1=HOST,n2=HOST,n3=HOST   # on each machine, with its own --id",
        dir.display()
    ))
}

impl NodeSettings {
    /// Returns the node's name and its data directory. Blocks on the disk, but changes nothing.
    ///
    /// # Errors
    /// A setting is invalid, or [`ConfigError::Refused`].
    pub(super) fn choose_dir(&self, layer: &Layer, user: &UserDirs) -> Result<DataDirChoice> {
        if let Some(given) = &self.data_dir {
            let choice = self.given_dir(given).map_err(|it| layer.locate(it))?;
            if let Some(member) = StoredMember::read(choice.dir.clone()) {
                self.check_cluster(&member, &choice.id)?;
            } else if self.init
                && let Some(other) = members_at(given).first()
            {
                return Err(ConfigError::Refused(format!(
                    "{} already has a ledger in {}, so {} begins no second one beside it. Start that \
                     node, or give the new one another data_dir",
                    other.name(),
                    other.dir.display(),
                    choice.id
                )));
            }
            return Ok(choice);
        }
        let members = default_members(user);
        let own = match (&self.id, &members[..]) {
            (None, [only]) => Some(only),
            (None, _) => None,
            (Some(_), _) => {
                let named = members.iter().find(|member| member.name == self.id);
                named.or_else(|| members.iter().find(|member| member.name.is_none()))
            }
        };
        let id = self.node_name(own.and_then(|member| member.name.clone()));
        if let Some(member) = own.or(members.first()) {
            self.check_cluster(member, &id)?;
        }
        if let Some(member) = own {
            return Ok(DataDirChoice { id, dir: member.dir.clone() });
        }

        // A further node may only join those on this machine. No cluster forms from a list with a
        // member.
        let neighbours = self.neighbours(&id);
        let is_neighbour =
            |member: &StoredMember| member.name.as_ref().is_some_and(|it| neighbours.contains(it));
        let joins = self.id.is_some() && (self.join.is_some() || members.iter().any(is_neighbour));
        if !members.is_empty() && !joins {
            return Err(ConfigError::Refused(format!(
                "this machine already has {}. {}. To give that cluster up instead, run `stegcluster \
                 start-over`",
                members.iter().map(StoredMember::name).join(", "),
                start_advice(&UserDirs { state: None, ..user.clone() }).unwrap_or_default()
            )));
        }
        // The list decides which node is the first, so that nodes that start together need no lock.
        let parent = user.nodes.as_deref().unwrap_or(Path::new(UNKNOWN_PARENT));
        let first = parent.join(FIRST_NODE_DIR);
        let is_first = neighbours.iter().all(|neighbour| id < *neighbour) && !has_member(&first);
        let dir = if is_first { first } else { parent.join(format!("{FURTHER_NODE_PREFIX}{id}")) };
        Ok(DataDirChoice { id, dir })
    }

    /// Fails if the flags of the node `id` are for another cluster than that of `member`.
    fn check_cluster(&self, member: &StoredMember, id: &NodeName) -> Result<()> {
        let name = member.name();
        let flag = if self.data_dir.is_some() { member.data_dir_flag() } else { String::new() };
        let others = self.listed().iter().filter(|node| node.name != *id).count();
        let is_invited = match (&self.invitation, member.cluster) {
            (Some(invitation), Some(cluster)) => Some(invitation.is_for(cluster)),
            _ => None,
        };
        let is_further_node = is_invited == Some(true) && name != id.as_str();
        if member.is_single() && (others > 0 || self.join.is_some()) && !is_further_node {
            return Err(ConfigError::Refused(format!(
                "{name} is a single node with its own ledger, so it joins no other nodes. To keep that \
                 ledger and add machines, run `stegcluster serve{flag} --listen 0.0.0.0`, and then \
                 `stegcluster members invite`. To set it aside instead, run `stegcluster \
                 start-over{flag}`, and repeat this command"
            )));
        }
        // People try three nodes on one machine, and then give the same names to three laptops.
        let follows_trial = self.data_dir.is_none()
            && others > self.neighbours(id).len()
            && member.saved.as_ref().is_some_and(|saved| !saved.extent().spans_machines);
        if is_invited == Some(false) || follows_trial {
            return Err(ConfigError::Refused(format!(
                "{name} on this machine belongs to another cluster. To leave it, run `stegcluster \
                 start-over{flag}`, which keeps the old data under another name, and repeat this \
                 command. To stay in it, run `stegcluster serve --id {name}{flag}`"
            )));
        }
        Ok(())
    }

    fn listed(&self) -> Vec<PeerConfig> {
        self.nodes.as_ref().map(NodeList::peers).unwrap_or_default()
    }

    /// Returns the other nodes that the list places on the machine of `id`.
    fn neighbours(&self, id: &NodeName) -> Vec<NodeName> {
        let mut others = self.listed();
        let own = others.extract_if(.., |node| node.name == *id).next();
        let machine = own.map_or(Machine::This, |own| Machine::at(&own.raft_addr));
        others.retain(|node| Machine::at(&node.raft_addr) == machine);
        others.into_iter().map(|node| node.name).collect()
    }

    /// Returns the directory that `given` names. Without `--id`, `{id}` stands for the only node
    /// there.
    pub(super) fn given_dir(&self, given: &Path) -> Result<DataDirChoice, Mismatch> {
        let members = if self.id.is_none() { members_at(given) } else { Vec::new() };
        let names = members.into_iter().filter_map(|member| member.name);
        let member = names.at_most_one().map_err(|mut names| {
            let cause = format!(
                "several nodes have run there ({}); choose one with --id",
                names.join(", ")
            );
            Mismatch::new(&["data_dir"], cause)
        })?;
        let id = self.node_name(member);
        let dir = given.to_string_lossy().replace("{id}", id.as_str()).into();
        Ok(DataDirChoice { id, dir })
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
    use stegcluster_platform::auth::{ClusterSecret, Invitation, InvitationId};
    use uuid::Uuid;

    use super::*;
    use crate::datadir::{
        BOOTSTRAP_FILE, IDENTITY_FILE, Identity, SETTINGS_COPY_FILE, SETTINGS_FILE,
    };
    use crate::resolve::{Layers, resolve};
    use crate::user_dirs::RememberedMembership;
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

    /// A home directory.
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
            let layers = Layers { flags, user_dirs: self.user(), ..Layers::default() };
            let resolved = resolve(&layers)?;
            resolved.check_start(&layers.user_dirs)?;
            Ok(resolved.config)
        }

        fn user(&self) -> UserDirs {
            let [nodes, state] = ["stegcluster", "state"].map(|it| Some(self.path(it)));
            UserDirs { nodes, state, is_sudo: false }
        }

        /// Leaves the files of a node that has run with `settings`.
        fn run(&self, settings: &str) {
            let config = self.config(settings).unwrap();
            let dir = DataDir::open(&config.data_dir, &config.id).unwrap();
            dir.save_identity(&Identity { cluster_uuid: Some(CLUSTER), ..dir.identity() }).unwrap();
            let founders = vec![0; config.peers.len() + 1];
            dir.save(BOOTSTRAP_FILE, &json!({"chosen": {"founders": founders}})).unwrap();
            let member = SavedMember::new(&config, &config.advertise, config.contacts().collect());
            SavedSettings::save(&dir, &config, Some(member)).unwrap();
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
        home.assert_refuses("", "`stegcluster serve --id NAME` for each of n1, n2, n3");
        home.assert_uses(&invited("n4", CLUSTER), "node-n4");
        for id in ["n1", "n2"] {
            home.assert_refuses(&format!("id={id} {LAPTOPS}"), OTHER_CLUSTER);
        }
    }

    #[test]
    fn plain_start_never_begins_a_ledger() {
        let home = Home::new();
        let assert_all_refused = || {
            for settings in ["", "id=n2", "data_dir=~/other", "listen=0.0.0.0", "secret_file=x"] {
                for way in ["--local 3", "--init", "--peers", "members invite"] {
                    home.assert_refuses(settings, way);
                }
            }
        };
        assert_all_refused();
        // The cluster of this node never formed.
        DataDir::open(&home.path("stegcluster/node"), &"n3".parse().unwrap()).unwrap();
        assert_all_refused();
        home.run(LAPTOPS);
        home.delete("stegcluster");
        assert_all_refused();
        assert_eq!(home.assert_uses(LAPTOPS, "node").entry, Entry::Form);
        assert_eq!(home.assert_uses("init=true", "node").entry, Entry::Init);
    }

    #[test]
    fn refusal_first_names_the_way_to_an_existing_member() {
        let home = Home::new();
        home.run(&format!("id=n2 {LAPTOPS} data_dir=~/real"));
        home.assert_refuses("", "no node. To start n2, run `stegcluster serve --data-dir ");
        let error =
            no_member(&home.path("stegcluster/node"), &UserDirs { is_sudo: true, ..home.user() });
        assert!(error.to_string().contains("no node. Leave out sudo"), "{error}");
    }

    #[test]
    fn single_node_that_gets_other_nodes_is_told_to_invite_them() {
        for dir in ["", "data_dir=~/own"] {
            let home = Home::new();
            home.run(&format!("init=true {dir}"));
            for others in [LAPTOPS, LOCAL, &format!("id=n2 {LAPTOPS}"), "join=203.0.113.2"] {
                let error = home.config(&format!("{others} {dir}")).unwrap_err().to_string();
                assert!(error.find("members invite").unwrap() < error.find("start-over").unwrap());
            }
        }
    }

    #[test]
    fn single_node_stays_on_loopback_until_it_is_given_an_address() {
        let home = Home::new();
        let unformed = home.config(&format!("{LAPTOPS} listen=203.0.113.1")).unwrap();
        SavedSettings::save(
            &DataDir::open(&unformed.data_dir, &unformed.id).unwrap(),
            &unformed,
            None,
        )
        .unwrap();
        for settings in ["init=true", "init=true", ""] {
            let config = home.assert_uses(settings, "node");
            SavedSettings::check_restrictions(&config).unwrap();
            assert!(config.listen.ip().is_loopback() && config.raft_listen.ip().is_loopback());
            home.run(settings);
        }
        home.assert_uses(&invited("n2", CLUSTER), "node-n2");
        for settings in ["listen=0.0.0.0", "init=true", ""] {
            let config = home.assert_uses(settings, "node");
            SavedSettings::check_restrictions(&config).unwrap();
            assert!(config.listen.ip().is_unspecified(), "{settings}");
            home.run(settings);
        }
    }

    #[test]
    fn configuration_of_the_package_begins_no_second_ledger_under_another_name() {
        let home = Home::new();
        home.run("id=n1 init=true data_dir=~/lib/{id}");
        home.assert_refuses("id=n2 init=true data_dir=~/lib/{id}", "n1 already has a ledger");
    }

    #[test]
    fn address_of_a_node_that_never_formed_does_not_restrict_an_invited_one() {
        let home = Home::new();
        let unformed = home.config(&format!("{LAPTOPS} listen=203.0.113.1")).unwrap();
        let dir = DataDir::open(&unformed.data_dir, &unformed.id).unwrap();
        SavedSettings::save(&dir, &unformed, None).unwrap();
        home.assert_uses(&invited("n1", CLUSTER), "node");
        home.assert_refuses(LAPTOPS, "listens only on 203.0.113.1");
    }

    #[test]
    fn founder_with_corrupt_settings_may_join_the_nodes_that_it_invited() {
        let home = Home::new();
        home.run("init=true");
        for file in [SETTINGS_FILE, SETTINGS_COPY_FILE] {
            fs::write(home.path("stegcluster/node").join(file), "corrupt").unwrap();
        }
        home.assert_uses("join=127.0.0.2 allow_less_protection=true", "node");
    }

    #[test]
    fn separate_raft_host_survives_a_plain_start() {
        let home = Home::new();
        home.run("nodes=n1=127.0.0.1:8081/127.0.0.2:5001,n2=127.0.0.1:8082");
        assert_eq!(home.assert_uses("", "node").raft_advertise, "127.0.0.2:5001");
    }

    #[test]
    fn broken_link_to_the_data_is_refused() {
        let home = Home::new();
        fs::create_dir(home.path("stegcluster")).unwrap();
        std::os::unix::fs::symlink(home.path("gone"), home.path("stegcluster/node")).unwrap();
        home.assert_refuses("init=true", "which is gone");
    }
}
