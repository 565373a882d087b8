//! Chooses the node's data directory. Begin with `LayerMerger::data_dir`.
//!
//! A node with a node list uses `./data/ID`. Any other node is the user's node, and uses the user's
//! data directory. `--data-dir` overrides both.

use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;

use super::merge::LayerMerger;
use super::raw::key;
use super::saved::SavedSettings;
use super::source::{ConfigError, Result, Source};
use crate::auth::Invitation;
use crate::datadir::{DataDir, Identity};
use crate::executable::shell_word;
use crate::user_dirs::{FoundLedger, UserDirs, ledgers_in};

const ID_DEFAULT: &str = "n1";
/// `{id}` stands for the node's name, so that nodes on one machine have different directories.
const LIST_DIR_DEFAULT: &str = "./data/{id}";

/// The node's name and its data directory.
pub(super) struct DataDirChoice {
    pub id: NodeName,
    pub dir: PathBuf,
    /// The user's data directory, if it is to become a link to `dir`.
    pub link: Option<PathBuf>,
    /// Names another ledger that the user may have meant.
    pub warning: Option<String>,
}

impl LayerMerger<'_> {
    /// Returns the node's name and its data directory. Blocks on the disk, but changes nothing.
    ///
    /// # Errors
    /// A setting is invalid, or it is unclear which ledger is meant.
    pub(super) fn data_dir(&mut self, user: &UserDirs) -> Result<DataDirChoice> {
        let is_default = self.lookup(key::DATA_DIR).is_none();
        if let (true, None, Some(node_dir)) = (is_default, self.nodes(), &user.node) {
            return self.users_dir(user, node_dir);
        }
        let text = self.lookup(key::DATA_DIR).map_or(LIST_DIR_DEFAULT, |raw| raw.value.trim());
        let member = match text.strip_suffix("/{id}") {
            _ if self.lookup(key::ID).is_some() => None,
            Some(_) if self.nodes().is_some() => None,
            Some(parent) => {
                let mut ledgers = ledgers_in(Path::new(parent), ID_DEFAULT);
                ledgers.retain(FoundLedger::has_saved_members);
                let names = ledgers.iter().filter_map(|ledger| member_name(&ledger.dir));
                names.at_most_one().map_err(|_| several(&ledgers))?
            }
            None => member_name(Path::new(text)),
        };
        let id = self.node_name(member)?;
        let dir = self.get(key::DATA_DIR, LIST_DIR_DEFAULT, |text| match text {
            "" => Err("must name a directory".to_owned()),
            text => Ok(PathBuf::from(text)),
        })?;
        Ok(DataDirChoice { id, dir, link: None, warning: None })
    }

    /// Chooses `node_dir`, or else the ledger that an earlier version kept for the same command.
    fn users_dir(&mut self, user: &UserDirs, node_dir: &Path) -> Result<DataDirChoice> {
        if let Some(dir) = self.further_dir(node_dir) {
            let id = self.node_name(None)?;
            self.record(key::DATA_DIR, dir.display(), Source::Default);
            return Ok(DataDirChoice { id, dir, link: None, warning: None });
        }
        let mut ledgers =
            user.ledgers_here(self.lookup(key::ID).map_or(ID_DEFAULT, |it| &it.value));
        ledgers.extend(user.earlier_ledgers());
        let mut ledgers: Vec<_> = ledgers.into_iter().unique_by(|it| it.dir.clone()).collect();
        let is_new = node_dir.symlink_metadata().is_err();
        let is_other_node = DataDir::peek_member(node_dir).is_some_and(|it| !self.is_wanted(&it));
        let earlier =
            if is_new || is_other_node { self.only_wanted(ledgers.clone())? } else { None };
        let link = if is_new && earlier.is_some() { Some(node_dir.to_owned()) } else { None };
        let dir = earlier.map_or_else(|| node_dir.to_owned(), |ledger| ledger.dir);
        let id = self.node_name(member_name(&dir))?;
        self.record(key::DATA_DIR, dir.display(), Source::Default);

        let used = [&dir, node_dir].map(|dir| dir.canonicalize().ok());
        ledgers.retain(|ledger| !used.iter().flatten().contains(&ledger.dir));
        let warning = ledgers.first().map(|unused| {
            format!(
                "this node uses {}, and not the ledger in {}. To run that one, start with its \
                 --peers or --data-dir. To put it aside, run `stegcluster start-over --data-dir {}`",
                dir.display(),
                list(&ledgers),
                shell_word(&unused.dir.to_string_lossy())
            )
        });
        Ok(DataDirChoice { id, dir, link, warning })
    }

    /// Returns a directory beside `node_dir` for a further member that the running node there has invited
    /// to its own machine. That member has the same ledger, so this cannot begin a second one.
    fn further_dir(&self, node_dir: &Path) -> Option<PathBuf> {
        let id: NodeName = self.lookup(key::ID)?.value.trim().parse().ok()?;
        let first = DataDir::peek_member(node_dir).filter(|first| first.node != id)?;
        let cluster = first.cluster_uuid?;
        let dir = node_dir.with_file_name(format!("node-{id}"));
        let is_invited = || {
            let invitation =
                self.lookup(key::INVITATION).and_then(|it| it.value.trim().parse().ok());
            invitation.is_some_and(|it: Invitation| it.is_for(cluster))
                && DataDir::lock_holder(node_dir).is_some()
        };
        let has_joined =
            DataDir::peek_member(&dir).is_some_and(|it| it.cluster_uuid == Some(cluster));
        (has_joined || is_invited()).then_some(dir)
    }

    /// Reads the node's name. It defaults to that of the `member` in the data directory.
    fn node_name(&mut self, member: Option<NodeName>) -> Result<NodeName> {
        let default = member.as_ref().map_or(ID_DEFAULT, NodeName::as_str);
        let parse = |text: &str| text.parse::<NodeName>().map_err(|error| error.to_string());
        let id = self.get(key::ID, default, parse)?;
        self.id = id.to_string();
        Ok(id)
    }

    /// Returns true unless `--id` or `--invitation` is for another node than `member`.
    fn is_wanted(&self, member: &Identity) -> bool {
        let text = |key| self.lookup(key).map(|raw| raw.value.trim());
        let invitation = text(key::INVITATION).and_then(|text| text.parse::<Invitation>().ok());
        text(key::ID).is_none_or(|id| id == member.node.as_str())
            && invitation.zip(member.cluster_uuid).is_none_or(|(it, cluster)| it.is_for(cluster))
    }

    /// Returns the one of `ledgers` that these settings can start, if there is one.
    fn only_wanted(&self, mut ledgers: Vec<FoundLedger>) -> Result<Option<FoundLedger>> {
        ledgers.retain(|ledger| {
            ledger.identity.as_ref().is_some_and(|it| self.is_wanted(it)) && ledger.needs_no_list()
        });
        if ledgers.len() > 1 {
            return Err(several(&ledgers));
        }
        Ok(ledgers.pop())
    }
}

/// Returns the name of the member in `dir`, even if its identity is corrupt.
fn member_name(dir: &Path) -> Option<NodeName> {
    match DataDir::peek_member(dir) {
        Some(identity) => Some(identity.node),
        None => Some(SavedSettings::load(dir).ok()?.member?.id),
    }
}

fn several(ledgers: &[FoundLedger]) -> ConfigError {
    ConfigError::in_data_dir(format!(
        "several nodes have run on this machine ({}). Start one with --data-dir. To make it the \
         default, put each of the others aside with `stegcluster start-over --data-dir DIR`",
        list(ledgers)
    ))
}

fn list(ledgers: &[FoundLedger]) -> String {
    ledgers.iter().map(|ledger| ledger.dir.display().to_string()).join(", ")
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use std::fs;

    use serde_json::json;
    use stegcluster_api::ident::ClusterUuid;

    use super::super::raw::Layer;
    use super::super::resolve::{Layers, ResolvedConfig, resolve};
    use super::*;
    use crate::datadir::{PROMISES_FILE, set_aside};
    use crate::{clock, user_dirs};

    /// A home directory, with the working directory `work` in it.
    struct Home(tempfile::TempDir);

    impl Home {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().canonicalize().unwrap().join(name)
        }

        /// Creates a ledger that this many `founders` have begun.
        fn create(&self, dir: &str, id: &str, founders: usize) {
            let datadir = DataDir::open(&self.path(dir), &id.parse().unwrap()).unwrap();
            let cluster_uuid = Some(ClusterUuid(clock::uuid_v4()));
            datadir.save_identity(&Identity { cluster_uuid, ..datadir.identity() }).unwrap();
            datadir
                .save(PROMISES_FILE, &json!({"chosen": {"founders": vec![0; founders]}}))
                .unwrap();
        }

        fn resolve(&self, settings: &str) -> Result<ResolvedConfig, String> {
            let mut flags = Layer::default();
            settings.split_whitespace().for_each(|it| flags.assignment(it).unwrap());
            let [node, state, working] = ["node", "state", "work"].map(|it| Some(self.path(it)));
            let user_dirs = UserDirs { node, state, working };
            resolve(&Layers { flags, user_dirs, ..Layers::default() }).map_err(|it| it.to_string())
        }

        /// Returns the data directory, and whether there is a warning.
        fn choice(&self, settings: &str) -> (PathBuf, bool) {
            let config = self.resolve(settings).unwrap().config;
            (config.data_dir, config.other_ledger.is_some())
        }
    }

    #[test]
    fn only_a_node_with_a_list_uses_the_working_directory() {
        let home = Home::new();
        assert_eq!(home.choice("id=anna"), (home.path("node"), false));
        assert_eq!(home.choice("nodes=n1=127.0.0.1"), ("./data/n1".into(), false));
        home.create("node", "anna", 1);
        assert_eq!(home.resolve("").unwrap().config.id.as_str(), "anna");
    }

    #[test]
    fn earlier_ledger_is_linked_if_it_is_the_only_one_that_fits() {
        let home = Home::new();
        home.create("work/data/n2", "n2", 1);
        home.create("work/data/n2.copy", "n2", 1);
        let earlier = home.path("work/data/n2");
        assert_eq!(home.choice(""), (earlier.clone(), false));
        assert_eq!(home.choice("id=n3"), (home.path("node"), true));

        home.create("work/data/n3", "n3", 1);
        assert!(home.resolve("").unwrap_err().contains("several nodes have run"));
        user_dirs::link(&home.resolve("id=n2").unwrap().link.unwrap(), &earlier).unwrap();
        assert_eq!(home.choice(""), (home.path("node"), true));
        assert_eq!(home.choice("id=n3"), (home.path("work/data/n3"), false));

        fs::remove_dir_all(&earlier).unwrap();
        assert!(home.resolve("").unwrap_err().contains("which is gone"));
        assert_eq!(set_aside(&home.path("node")).unwrap(), None);
        assert_eq!(home.choice(""), (home.path("work/data/n3"), false));
    }

    #[test]
    fn ledger_that_needs_its_list_or_is_corrupt_gets_a_warning() {
        let home = Home::new();
        home.create("work/data/n1", "n1", 3);
        assert_eq!(home.choice(""), (home.path("node"), true));
        for file in ["identity.json", "store.seq"] {
            fs::write(home.path("work/data/n1").join(file), "corrupt").unwrap();
        }
        assert_eq!(home.choice(""), (home.path("node"), true));
        set_aside(&home.path("work/data/n1")).unwrap().unwrap();
        assert_eq!(home.choice(""), (home.path("node"), false));
    }

    #[test]
    fn ledger_that_an_earlier_version_used_elsewhere_is_found() {
        let home = Home::new();
        home.create("clone/data/n1", "n1", 1);
        let list = json!([{"path": home.path("clone/data/n1"), "client_port": 8081, "peers": []}]);
        fs::create_dir_all(home.path("state/data-dirs")).unwrap();
        fs::write(home.path("state/data-dirs/n1.json"), list.to_string()).unwrap();
        assert_eq!(home.choice(""), (home.path("clone/data/n1"), false));
        home.create("work/data/n1", "n1", 1);
        assert!(home.resolve("").unwrap_err().contains("several nodes have run"));
    }
}
