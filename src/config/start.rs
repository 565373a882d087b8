//! Decides which node starts, in which data directory, and how it gets into its cluster. Begin with
//! [`decide`], which changes nothing. `tests/it/start.rs` shows its decisions in a table.
//!
//! A node without a directory and without addresses is that of the current ledger. **A ledger begins
//! only with [`Start::Init`], which only [`choose_start`] returns,** and never for a restart.

use std::path::Path;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::step::NodeRef;

use crate::error::Mismatch;
use crate::ledger::WayBack;
use crate::ledger::choice::no_current_ledger;
use crate::ledger::current::Current;
use crate::refusal::Refusal;
use crate::serve_config::Start;
use crate::settings::NodeSettings;
use crate::stored::{NodeData, PeerHistory, Stored, StoredSettings, with_id};
use crate::survey::Survey;

type Result<T> = std::result::Result<T, Refusal>;

/// The settings on which a start depends.
pub(super) struct StartFlags<'a> {
    pub node: &'a NodeSettings,
    pub has_secret_file: bool,
    pub allows_less_protection: bool,
    /// True if the node restarts by itself, or by its supervisor.
    pub is_restart: bool,
}

/// What a start does.
pub(super) struct Decision<'a> {
    pub id: NodeName,
    /// The node's data directory.
    pub stored: &'a Stored,
    pub start: Start,
    /// Why the node cannot start, although its settings are valid. `--print-config` ignores this.
    pub refusal: Option<Refusal>,
}

/// Decides what a start with `flags` does on the machine of `survey`.
pub(super) fn decide<'a>(flags: &StartFlags<'_>, survey: &'a Survey) -> Result<Decision<'a>> {
    let (id, stored) = match &flags.node.data_dir {
        Some(setting) => choose_given_dir(flags, setting, survey)?,
        None => match choose_current_dir(flags.node, survey)? {
            Some(current) => current,
            None => choose_default_dir(flags, survey)?,
        },
    };
    check_usable(flags, stored)?;
    let start = choose_start(flags, &id, stored)?;
    if matches!(stored.data, NodeData::Outdated(_)) && start != Start::Isolated {
        return Err(Refusal::Outdated { id });
    }
    let refusal = if flags.node.data_dir.is_none() && survey.dirs.nodes.is_none() {
        Some(Refusal::NoHome)
    } else if stored.history == PeerHistory::NotSaved && !has_addresses(flags.node) {
        let id = stored.name().unwrap_or(&id).clone();
        Some(Refusal::PeersNotSaved { id, dir: stored.dir.clone() })
    } else if start == Start::NoNode {
        let is_default = stored.dir.parent() == survey.dirs.nodes.as_deref();
        let node = NodeRef { name: flags.node.id.clone(), dir: Some(stored.dir.clone()) };
        match &survey.current {
            Current::Several(_) | Current::Unreadable(..) if is_default => {
                Some(Refusal::NoChoice(no_current_ledger(&survey.current)))
            }
            Current::None if let NodeData::Unformed(identity) = &stored.data => {
                Some(Refusal::Unformed { id: identity.node.clone() })
            }
            _ => Some(Refusal::NoNode { node, way_back: way_back(is_default, survey) }),
        }
    } else {
        refuse_second_ledger(flags.node, &start, stored, survey)
    };
    Ok(Decision { id, stored, start, refusal })
}

/// Returns the way back to the user's ledger, or else to the package's.
fn way_back(is_default: bool, survey: &Survey) -> Option<WayBack> {
    let package = survey.package.as_ref();
    let service = package.map(|package| package.nodes_or_unknown());
    let has_service = package.is_some_and(|package| !package.nodes.is_empty());
    match &survey.current {
        _ if survey.dirs.is_sudo && is_default && !has_service => {
            Some(WayBack::LeaveOutSudo(service))
        }
        Current::One(ledger) => Some(WayBack::to(ledger, true, package)),
        _ => service.map(WayBack::StartService),
    }
}

/// Returns a refusal if this start would take the place of the user's ledger. `--init` without a
/// directory must resume that ledger, and no other one may begin where its data was.
fn refuse_second_ledger(
    node: &NodeSettings,
    start: &Start,
    stored: &Stored,
    survey: &Survey,
) -> Option<Refusal> {
    let known = survey.ledger_of(stored);
    let is_replaced = match known {
        _ if *start == Start::Init && known.is_some() => true,
        _ if !node.init || node.data_dir.is_some() || has_addresses(node) => false,
        // The node explains a damaged identity, or repairs it.
        Some(ledger) => stored.cluster().zip(ledger.cluster).is_some_and(|(now, was)| now != was),
        None => survey.current != Current::None,
    };
    if !is_replaced {
        return None;
    }
    let way_back = |ledger| WayBack::to(ledger, true, survey.package.as_ref());
    Some(match (known, &survey.current) {
        (Some(ledger), _) | (None, Current::One(ledger)) => Refusal::HasLedger(way_back(ledger)),
        (None, other) => Refusal::NoChoice(no_current_ledger(other)),
    })
}

/// Returns the node's name if `data_dir` is set. Without `--id`, it is the only member there.
fn name_in_given_dir(
    node: &NodeSettings,
    members: &[Stored],
) -> std::result::Result<NodeName, Mismatch> {
    match members.iter().filter_map(Stored::name).at_most_one() {
        Ok(only) => Ok(node.name_or(only)),
        Err(_) if node.id.is_some() => Ok(node.name_or(None)),
        Err(mut names) => {
            let names = names.join(", ");
            let cause = format!("several nodes have run there ({names}); choose one with --id");
            Err(Mismatch::new(&["data_dir"], cause))
        }
    }
}

fn choose_given_dir<'a>(
    flags: &StartFlags<'_>,
    setting: &Path,
    survey: &'a Survey,
) -> Result<(NodeName, &'a Stored)> {
    let id = name_in_given_dir(flags.node, &survey.given)?;
    let stored = survey.at(&with_id(setting, &id));
    if stored.has_member() {
        check_cluster(flags, &id, stored, survey)?;
    } else if flags.node.init
        && let Some(other) = survey.given.first()
    {
        return Err(Refusal::SecondLedger { id, other: other.node_ref() });
    }
    Ok((id, stored))
}

/// Returns the member of the current ledger that the flags mean, if they mean one.
fn choose_current_dir<'a>(
    node: &NodeSettings,
    survey: &'a Survey,
) -> Result<Option<(NodeName, &'a Stored)>> {
    let Current::One(ledger) = &survey.current else { return Ok(None) };
    let package = survey.package.as_ref();
    if has_addresses(node) || package.is_some_and(|package| package.has(ledger)) {
        return Ok(None);
    }
    let nodes = ledger.nodes.iter().map(|it| survey.at(&it.dir));
    let members = nodes.filter(|stored| stored.has_member()).collect_vec();
    if node.id.is_none() && members.len() > 1 {
        let members = members.into_iter().map(|it| survey.node_ref(it)).collect();
        return Err(Refusal::OtherNodes { members, way_back: WayBack::to(ledger, true, package) });
    }
    Ok(meant_member(node, &members).map(|own| (node.name_or(own.name()), own)))
}

/// Returns that of the `members` which `--id` means. Without that flag, it is the only one.
fn meant_member<'a>(node: &NodeSettings, members: &[&'a Stored]) -> Option<&'a Stored> {
    match (&node.id, members) {
        (None, [only]) => Some(only),
        (None, _) => None,
        (Some(id), _) => {
            let named = members.iter().find(|member| member.name() == Some(id));
            named.or_else(|| members.iter().find(|member| member.name().is_none())).copied()
        }
    }
}

fn choose_default_dir<'a>(
    flags: &StartFlags<'_>,
    survey: &'a Survey,
) -> Result<(NodeName, &'a Stored)> {
    let node = flags.node;
    let members = survey.defaults.iter().collect_vec();
    let own = meant_member(node, &members);
    let id = node.name_or(own.and_then(Stored::name));
    if let Some(member) = own.or(members.first().copied()) {
        check_cluster(flags, &id, member, survey)?;
    }
    if let Some(member) = own {
        return Ok((id, member));
    }

    // A further node may only join those on this machine. No cluster forms from a list with a
    // member.
    let neighbours = survey.neighbours(&id);
    let has_member_as_neighbour =
        members.iter().filter_map(|member| member.name()).any(|name| neighbours.contains(&name));
    let joins = node.id.is_some() && (node.join.is_some() || has_member_as_neighbour);
    if !members.is_empty() && !joins {
        let members = members.into_iter().map(|it| survey.node_ref(it)).collect_vec();
        return Err(Refusal::OtherNodes { way_back: WayBack::Start(members.clone()), members });
    }
    // The list decides which node is the first, so that nodes that start together need no lock.
    let first = survey.at(&survey.dirs.first_node_dir());
    let is_first = neighbours.iter().all(|neighbour| id < **neighbour) && !first.has_member();
    let stored = if is_first { first } else { survey.at(&survey.dirs.further_node_dir(&id)) };
    Ok((id, stored))
}

/// Fails if the flags of the node `id` are for another cluster than that of `member`.
fn check_cluster(
    flags: &StartFlags<'_>,
    id: &NodeName,
    member: &Stored,
    survey: &Survey,
) -> Result<()> {
    let node = flags.node;
    let is_dir_given = node.data_dir.is_some();
    let others = node.listed_others(id);
    let (is_invited_here, is_invited_elsewhere) = match (&node.invitation, member.cluster()) {
        (Some(invitation), Some(cluster)) => {
            (invitation.is_for(cluster), !invitation.is_for(cluster))
        }
        _ => (false, false),
    };
    let is_single =
        member.history == PeerHistory::Single && !matches!(member.data, NodeData::Outdated(_));
    let is_further_node = is_invited_here && member.name() != Some(id);
    // With a secret file, the listed nodes can join a single node without invitations.
    let is_listed = member.name() == Some(id) && node.listed().iter().any(|it| it.name == *id);
    let grows = is_single && is_listed && flags.has_secret_file && node.join.is_none();
    let member_ref = if is_dir_given { member.node_ref() } else { survey.node_ref(member) };
    if is_invited_elsewhere {
        return Err(Refusal::OtherCluster { member: member_ref });
    }
    if grows {
        return Ok(());
    }
    if is_single && (others > 0 || node.join.is_some()) && !is_further_node {
        return Err(Refusal::SingleNode { member: member_ref });
    }
    // People try three nodes on one machine, and then give the same names to three laptops.
    let follows_trial = !is_dir_given
        && others > survey.neighbours(id).len()
        && matches!(member.history, PeerHistory::Single | PeerHistory::OneMachine);
    if follows_trial {
        return Err(Refusal::OtherCluster { member: member_ref });
    }
    Ok(())
}

/// Fails if the data is gone, or if the restrictions are unknown and the user does not accept that.
fn check_usable(flags: &StartFlags<'_>, stored: &Stored) -> Result<()> {
    match (&stored.data, &stored.settings) {
        (NodeData::BrokenLink(target), _) => {
            Err(Refusal::BrokenLink { dir: stored.dir.clone(), target: target.clone() })
        }
        (_, StoredSettings::Corrupt(cause)) if !flags.allows_less_protection => {
            Err(Refusal::UnknownRestrictions { cause: cause.clone() })
        }
        _ => Ok(()),
    }
}

fn choose_start(flags: &StartFlags<'_>, id: &NodeName, stored: &Stored) -> Result<Start> {
    let node = flags.node;
    let has_join = node.join.is_some();
    let has_peers = node.listed_others(id) > 0;
    check_consistent(node, has_peers, stored)?;
    if !has_addresses(node) {
        check_not_a_copy(id, stored)?;
    }
    if let Some(invitation) = &node.invitation {
        Ok(Start::Invited(invitation.clone()))
    } else if stored.has_member() && !has_join && node.lists_only_itself_on_loopback(id) {
        // A list with only this node on loopback is the documented way to look into a member's data
        // (docs/repair.md, "A node with old data").
        Ok(Start::Isolated)
    } else if stored.has_member() {
        Ok(Start::Resume)
    } else if has_join && (flags.has_secret_file || stored.has_secret) {
        Ok(Start::JoinWithSecret)
    } else if has_join {
        Err(Refusal::NoCredential { id: node.id.clone(), dir: stored.dir.clone() })
    } else if has_peers {
        Ok(Start::Form)
    } else if (node.init || node.nodes.is_some()) && !flags.is_restart {
        Ok(Start::Init)
    } else {
        Ok(Start::NoNode)
    }
}

/// Fails if the flags name two ways into a cluster, or only a part of one.
fn check_consistent(node: &NodeSettings, has_peers: bool, stored: &Stored) -> Result<()> {
    let begins = node.init && !stored.has_member();
    let cause = if node.invitation.is_some() && node.join.is_none() && !has_peers {
        "needs --join and a member's address"
    } else if begins && node.join.is_some() {
        "a node cannot have both --init and --join"
    } else if begins && node.nodes.is_some() {
        "a node with a node list (--peers) needs no such flag; leave out --init to form a cluster \
         with the listed nodes, or leave out the list to start a single node"
    } else {
        return Ok(());
    };
    Err(Mismatch::new(&["invitation", "join", "init"], cause).into())
}

fn has_addresses(node: &NodeSettings) -> bool {
    node.join.is_some() || node.nodes.is_some()
}

/// Fails if the member is a copy whose original still exists, because its peers would take it for a
/// rollback.
fn check_not_a_copy(id: &NodeName, stored: &Stored) -> Result<()> {
    let (id, dir) = (stored.name().unwrap_or(id).clone(), stored.dir.clone());
    match &stored.original {
        Some(original) if stored.settings.has_peers() => {
            Err(Refusal::Copy { id, dir, original: original.clone() })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use serde_json::json;
    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_platform::auth::{ClusterSecret, Invitation, InvitationId};
    use uuid::Uuid;

    use crate::datadir::{
        BOOTSTRAP_FILE, DataDir, IDENTITY_FILE, Identity, SETTINGS_COPY_FILE, SETTINGS_FILE,
    };
    use crate::error::Result;
    use crate::layer::Layer;
    use crate::ledger::LedgerNode;
    use crate::ledger::current::{Current, Occasion};
    use crate::resolve::{Layers, resolve};
    use crate::saved::{SavedMember, SavedSettings};
    use crate::stored::inspect;
    use crate::user_dirs::UserDirs;
    use crate::{ServeConfig, Start};

    const CLUSTER: ClusterUuid = ClusterUuid(Uuid::from_u128(7 << 100));
    const LAPTOPS: &str = "nodes=n1=203.0.113.1:8081,n2=203.0.113.2:8082,n3=203.0.113.3:8083";
    const LOCAL: &str = "nodes=n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083";
    const OTHER_CLUSTER: &str =
        "under another name, stop the node if it runs, and run `stegcluster start-over`";

    fn invited(id: &str, cluster: ClusterUuid) -> String {
        let secret = ClusterSecret::from_bytes(&[1; 16]).unwrap();
        let invitation = Invitation::new(cluster, &secret, InvitationId(1));
        format!("id={id} join=127.0.0.2 invitation={invitation}")
    }

    /// A home directory.
    struct Home(tempfile::TempDir);

    impl Home {
        fn new() -> Self {
            stegcluster_advice::install();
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
            resolved.check_start()?;
            Ok(resolved.config)
        }

        fn user(&self) -> UserDirs {
            let [nodes, state] = ["stegcluster", "state"].map(|it| Some(self.path(it)));
            UserDirs { nodes, state, ..UserDirs::default() }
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
            let ledger = LedgerNode::in_dir(&config.data_dir).into();
            Current::update(&self.user(), |it| it.with_running(&ledger, Occasion::Start)).unwrap();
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
            assert_eq!(config.start, Start::Resume);
        }
        home.assert_refuses(&format!("id=n3 {LAPTOPS}"), "to start n2, run `stegcluster serve`");
        home.assert_refuses(&invited("n2", ClusterUuid(Uuid::nil())), OTHER_CLUSTER);
        fs::write(home.path("stegcluster/node").join(IDENTITY_FILE), "corrupt").unwrap();
        assert_eq!(home.assert_uses("", "node").id.as_str(), "n2");
    }

    #[test]
    fn three_nodes_on_one_machine_get_a_directory_each_in_any_order() {
        let home = Home::new();
        for (id, dir) in [("n3", "node-n3"), ("n1", "node"), ("n2", "node-n2")] {
            let line = format!("id={id} {LOCAL}");
            assert_eq!(home.assert_uses(&line, dir).start, Start::Form);
            home.run(&line);
            assert!(home.assert_uses(&format!("id={id}"), dir).listen.ip().is_loopback());
        }
        home.assert_refuses("", "--id n2` and `stegcluster serve --id n3`");
        home.assert_uses(&invited("n4", CLUSTER), "node-n4");
        for id in ["n1", "n2"] {
            home.assert_refuses(&format!("id={id} {LAPTOPS}"), OTHER_CLUSTER);
        }
    }

    #[test]
    fn plain_start_never_begins_a_ledger() {
        let home = Home::new();
        let assert_all_refused = |advice| {
            for settings in ["", "id=n2", "listen=0.0.0.0", "secret_file=x"] {
                home.assert_refuses(settings, advice);
            }
            home.assert_refuses("data_dir=~/other", "has no node");
        };
        ["--local 3", "--init", "--peers", "members invite"]
            .into_iter()
            .for_each(assert_all_refused);
        // The cluster of this node never formed.
        DataDir::open(&home.path("stegcluster/node"), &"n3".parse().unwrap()).unwrap();
        assert_all_refused("n3 has not joined a cluster yet");
        home.run(LAPTOPS);
        home.delete("stegcluster");
        assert_all_refused("members invite n1");
        assert_eq!(home.assert_uses(LAPTOPS, "node").start, Start::Form);
        home.assert_refuses("init=true", "none was begun");
    }

    #[test]
    fn refusal_first_names_the_way_to_an_existing_member() {
        let home = Home::new();
        home.run(&format!("id=n2 {LAPTOPS} data_dir=~/real"));
        assert_eq!(home.config("").unwrap().data_dir, home.path("real"));
        home.assert_refuses("id=n3", "no node; to start n2, run `stegcluster serve`");
        let user_dirs = UserDirs { is_sudo: true, state: None, ..home.user() };
        let resolved = resolve(&Layers { user_dirs, ..Layers::default() }).unwrap();
        let error = resolved.check_start().unwrap_err();
        assert!(error.to_string().contains("no node; leave out sudo"), "{error}");
    }

    #[test]
    fn single_node_that_gets_other_nodes_is_told_to_invite_them() {
        for dir in ["", "data_dir=~/own"] {
            let home = Home::new();
            home.run(&format!("init=true {dir}"));
            for others in [LAPTOPS, LOCAL, &format!("id=n2 {LAPTOPS}"), "join=203.0.113.2"] {
                let error = home.config(&format!("{others} {dir}")).unwrap_err().to_string();
                assert!(
                    error.find("members invite").unwrap() < error.find("Leave a cluster").unwrap()
                );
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
            inspect(&config.data_dir).check_restrictions(&config).unwrap();
            assert!(config.listen.ip().is_loopback() && config.raft_listen.ip().is_loopback());
            home.run(settings);
        }
        home.assert_uses(&invited("n2", CLUSTER), "node-n2");
        for settings in ["listen=0.0.0.0", "init=true", ""] {
            let config = home.assert_uses(settings, "node");
            inspect(&config.data_dir).check_restrictions(&config).unwrap();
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
    fn restart_never_begins_a_ledger() {
        for setting in ["init=true", "nodes=n1=127.0.0.1"] {
            let home = Home::new();
            let mut flags = Layer::default();
            flags.assignment(setting).unwrap();
            let layers = Layers { flags, user_dirs: home.user(), ..Layers::default() };
            assert_eq!(resolve(&layers).unwrap().config.start, Start::Init);
            let restart = resolve(&Layers { is_restart: true, ..layers }).unwrap();
            assert_eq!(restart.config.start, Start::NoNode);
        }
    }

    #[test]
    fn broken_link_to_the_data_is_refused() {
        let home = Home::new();
        fs::create_dir(home.path("stegcluster")).unwrap();
        std::os::unix::fs::symlink(home.path("gone"), home.path("stegcluster/node")).unwrap();
        home.assert_refuses("init=true", "which is gone");
    }
}
