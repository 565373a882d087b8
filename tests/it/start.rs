//! Shows what `serve` decides, for each state of a data directory and each way to start.
//!
//! After you change a decision, update its snapshot with `INSTA_UPDATE=always`, and review the diff.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use itertools::Itertools as _;
use serde_json::json;
use stegcluster_api::ident::{ClusterUuid, RaftId};
use stegcluster_config::datadir::{
    self, BOOTSTRAP_FILE, DURABLE_SEQ_FILE, DataDir, IDENTITY_FILE, Identity, SECRET_FILE,
    SETTINGS_COPY_FILE, SETTINGS_FILE,
};
use stegcluster_config::ledger::LedgerNode;
use stegcluster_config::ledger::current::{Current, Occasion};
use stegcluster_config::resolve::{Layers, resolve};
use stegcluster_config::saved::{SavedMember, SavedSettings};
use stegcluster_config::stored::inspect;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{Layer, ServeConfig, Start};
use stegcluster_platform::auth::{ClusterSecret, Invitation, InvitationId};
use tempfile::TempDir;
use uuid::Uuid;

const CLUSTER: ClusterUuid = ClusterUuid(Uuid::from_u128(7 << 100));
const LAPTOPS: &str = "nodes=n1=203.0.113.1,n2=203.0.113.2,n3=203.0.113.3";
const TRIAL: &str = "nodes=n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083";

/// The ways to start, as settings. [`Home::resolve`] explains the words in capitals.
const STARTS: [&str; 16] = [
    "",
    "id=n2",
    "listen=0.0.0.0",
    "init=true",
    "id=n2 init=true",
    "id=n1 LAPTOPS",
    "id=n2 LAPTOPS",
    "id=n1 LAPTOPS secret_file=secret",
    "id=n2 TRIAL",
    "id=n1 nodes=n1=127.0.0.1",
    "join=127.0.0.2",
    "join=127.0.0.2 secret_file=secret",
    "join=127.0.0.2 allow_less_protection=true",
    "id=n1 INVITED",
    "id=n4 INVITED",
    "id=n1 INVITED_ELSEWHERE",
];

type CreateState = fn(&Home);

/// The states of a data directory, each with the function that creates it.
const STATES: [(&str, CreateState); 19] = [
    ("no node has run", |_| {}),
    ("only a copy of the secret", |home| {
        let dir = home.resolve("init=true").unwrap().data_dir;
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(SECRET_FILE), "").unwrap();
    }),
    ("a cluster that never formed", |home| home.leave_unformed("LAPTOPS")),
    ("the same, with tokens", |home| home.leave_unformed("LAPTOPS tokens=tokens")),
    ("a single node", |home| drop(home.run("init=true"))),
    ("a single node of version 0.5.0", |home| delete_settings(home.run("init=true"))),
    ("n1 of three laptops", |home| drop(home.run("LAPTOPS"))),
    ("n1 of three laptops, of version 0.4.0", |home| delete_settings(home.run("LAPTOPS"))),
    ("three nodes on this machine", |home| {
        for id in ["n3", "n1", "n2"] {
            home.run(&format!("id={id} TRIAL"));
        }
    }),
    ("a member whose data was deleted", |home| fs::remove_dir_all(home.run("LAPTOPS")).unwrap()),
    ("the current ledger is elsewhere", |home| drop(home.run_elsewhere())),
    ("the same, and its data is gone", |home| fs::remove_dir_all(home.run_elsewhere()).unwrap()),
    ("the current ledger's directory has another one", |home| {
        let dir = DataDir::open_corrupt(&home.run("init=true")).unwrap();
        let cluster_uuid = Some(ClusterUuid(Uuid::from_u128(8 << 100)));
        dir.save_identity(&Identity { cluster_uuid, ..dir.identity() }).unwrap();
    }),
    ("a link to data that is gone", |home| {
        let dir = home.run("LAPTOPS");
        fs::remove_dir_all(&dir).unwrap();
        std::os::unix::fs::symlink(home.path("gone"), dir).unwrap();
    }),
    ("a copy of a member whose original exists", |home| {
        let (dir, original) = (home.run("LAPTOPS"), home.path("original"));
        datadir::copy(&dir, &original).unwrap();
        let config = ServeConfig { data_dir: original, ..home.resolve("LAPTOPS").unwrap() };
        save_member(&DataDir::open(&dir, &config.id).unwrap(), &config);
    }),
    ("data from before the others joined", |home| {
        DataDir::open_corrupt(&home.run("init=true")).unwrap().mark_outdated().unwrap();
    }),
    ("a corrupt identity", |home| fs::write(home.run("LAPTOPS").join(IDENTITY_FILE), "{").unwrap()),
    ("a lost identity", |home| fs::remove_file(home.run("LAPTOPS").join(IDENTITY_FILE)).unwrap()),
    ("corrupt settings", |home| {
        let dir = home.run("init=true");
        for file in [SETTINGS_FILE, SETTINGS_COPY_FILE] {
            fs::write(dir.join(file), "{").unwrap();
        }
    }),
];

fn delete_settings(dir: PathBuf) {
    for file in [SETTINGS_FILE, SETTINGS_COPY_FILE] {
        fs::remove_file(dir.join(file)).unwrap();
    }
}

fn save_member(dir: &DataDir, config: &ServeConfig) {
    let member = SavedMember::new(config, &config.advertise, config.contacts().collect());
    SavedSettings::save(dir, config, Some(member)).unwrap();
}

fn invited(cluster: ClusterUuid) -> String {
    let secret = ClusterSecret::from_bytes(&[1; 16]).unwrap();
    format!("join=127.0.0.2 invitation={}", Invitation::new(cluster, &secret, InvitationId(1)))
}

/// A home directory.
struct Home {
    dir: Rc<TempDir>,
    /// A setting that every start has.
    data_dir: &'static str,
}

impl Home {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join(name)
    }

    fn user(&self) -> UserDirs {
        let [nodes, state] = ["stegcluster", "state"].map(|name| Some(self.path(name)));
        UserDirs { nodes, state, ..UserDirs::default() }
    }

    /// Decides a start with `settings`, which are `KEY=VALUE` with spaces between.
    fn resolve(&self, settings: &str) -> Result<ServeConfig, String> {
        let settings = format!("{settings} {}", self.data_dir)
            .replace("LAPTOPS", LAPTOPS)
            .replace("TRIAL", TRIAL)
            .replace("INVITED_ELSEWHERE", &invited(ClusterUuid(Uuid::nil())))
            .replace("INVITED", &invited(CLUSTER));
        let mut flags = Layer::default();
        for setting in settings.split_whitespace() {
            flags.assignment(&setting.replace("~/", self.path("").to_str().unwrap())).unwrap();
        }
        let layers = Layers { flags, user_dirs: self.user(), ..Layers::default() };
        let resolved = resolve(&layers).map_err(|error| error.to_string())?;
        resolved.check_start().map_err(|error| error.to_string())?;
        let config = resolved.config;
        inspect(&config.data_dir).check_restrictions(&config).map_err(|error| error.to_string())?;
        Ok(config)
    }

    /// Leaves the files of a node that has waited for its cluster in vain.
    fn leave_unformed(&self, settings: &str) {
        let config = self.resolve(settings).unwrap();
        let dir = DataDir::open(&config.data_dir, &config.id).unwrap();
        SavedSettings::save(&dir, &config, None).unwrap();
    }

    /// Leaves the files of a member that has run with `settings`. Returns its data directory.
    fn run(&self, settings: &str) -> PathBuf {
        let config = self.resolve(settings).unwrap();
        let dir = DataDir::open(&config.data_dir, &config.id).unwrap();
        let identity =
            Identity { cluster_uuid: Some(CLUSTER), raft_id: Some(RaftId(1)), ..dir.identity() };
        dir.save_identity(&identity).unwrap();
        let founders = vec![0; config.peers.len() + 1];
        dir.save(BOOTSTRAP_FILE, &json!({"chosen": {"founders": founders}})).unwrap();
        fs::write(config.data_dir.join(DURABLE_SEQ_FILE), "").unwrap();
        save_member(&dir, &config);

        let ledger = LedgerNode::in_dir(&config.data_dir).into();
        Current::update(&self.user(), |it| it.with_running(&ledger, Occasion::Start)).unwrap();
        config.data_dir
    }

    /// Like [`Self::run`], for a single node in a directory that no start names.
    fn run_elsewhere(&self) -> PathBuf {
        let home = Self { dir: Rc::clone(&self.dir), data_dir: "data_dir=~/work" };
        home.run("init=true")
    }

    /// Says in one line what a start with `settings` does.
    fn decision(&self, settings: &str) -> String {
        let text = match self.resolve(settings) {
            Ok(config) => {
                let dir = &config.data_dir;
                let action = match config.start {
                    Start::Resume => "resumes",
                    Start::NoNode => "STARTS WITHOUT A NODE",
                    Start::Isolated => "runs in isolation",
                    Start::Init => "BEGINS A LEDGER",
                    Start::Form => "waits for its list",
                    Start::Invited(_) => "has an invitation",
                    Start::JoinWithSecret => "joins with the secret",
                };
                format!("{} {action} in {}", config.id, dir.display())
            }
            Err(refusal) => format!("refused: {}", refusal.split_whitespace().join(" ")),
        };
        // A temporary directory with a space in its path gets quotes.
        text.replace(self.path("").to_str().unwrap(), "~/").replace('\'', "")
    }
}

/// Returns the decisions for all [`STATES`] and [`STARTS`]. Starts with the same decision share a
/// line.
fn transcript(data_dir: &'static str) -> String {
    stegcluster_advice::install();
    let mut text = String::new();
    for (state, create) in STATES {
        let home = Home { dir: TempDir::new().unwrap().into(), data_dir };
        create(&home);
        writeln!(text, "== {state}").unwrap();
        let decisions = STARTS.map(|start| (home.decision(start), start));
        for decision in decisions.iter().map(|(decision, _)| decision).unique() {
            let starts = decisions.iter().filter(|(other, _)| other == decision);
            let starts = starts.map(|(_, start)| format!("[{start}]")).join(" ");
            writeln!(text, "{starts}\n    {decision}").unwrap();
        }
    }
    text
}

#[test]
fn decisions_in_the_default_directory() {
    insta::assert_snapshot!("default_directory", transcript(""));
}

#[test]
fn decisions_in_a_given_directory() {
    insta::assert_snapshot!("given_directory", transcript("data_dir=~/lib/{id}"));
}
