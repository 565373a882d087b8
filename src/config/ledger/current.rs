//! The file that names the user's *current ledger*. Begin with [`Current::load`].
//!
//! **Once that ledger may have a copy, no node takes its place.** Only `use`, `start-over` and
//! `recover` then change which ledger the file names.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stegcluster_platform::clock;
use stegcluster_platform::draft::{self, Existing, SHARED_MODE, parent_dir};
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_platform::step::Step;

use super::conversion;
use super::known::{KnownLedger, LedgerNode};
use crate::datadir::LOCK_FILE;
use crate::package::Package;
use crate::user_dirs::UserDirs;

/// How long a writer waits for another one, which may be frozen.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_POLL: Duration = Duration::from_millis(2);

/// What the file says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Current {
    /// The user has no ledger.
    #[default]
    None,
    /// This is the current ledger.
    One(KnownLedger),
    /// The user had several ledgers before the file existed, and has not chosen one yet.
    Several(Vec<KnownLedger>),
    /// This file cannot be read, for this reason.
    Unreadable(PathBuf, String),
}

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct LedgerFile {
    ledgers: Vec<KnownLedger>,
}

/// Why a node registers its ledger in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// The user has started the node with `serve`, or has begun its ledger.
    Start,
    /// A command runs the node of a ledger that exists, which may be an old one.
    Command,
    /// Anything else, such as a new member, a first copy, or a restart after a crash.
    Update,
}

impl From<Vec<KnownLedger>> for Current {
    fn from(ledgers: Vec<KnownLedger>) -> Self {
        match <[KnownLedger; 1]>::try_from(ledgers) {
            Ok([only]) => Self::One(only),
            Err(none) if none.is_empty() => Self::None,
            Err(several) => Self::Several(several),
        }
    }
}

impl Current {
    /// Reads the file, and the directories that it names. If it names none, a member in a default
    /// directory is current. Blocks on the disk.
    pub fn load(dirs: &UserDirs, package: Option<&Package>) -> Self {
        let Some(file) = dirs.ledger_file().filter(|file| file.exists()) else {
            return conversion::without_file(dirs, package).into();
        };
        let read = || io::Result::Ok(serde_json::from_slice(&fs::read(&file)?)?);
        match read() {
            Ok(LedgerFile { ledgers }) if ledgers.is_empty() => {
                conversion::in_default_dirs(dirs).into()
            }
            Ok(LedgerFile { mut ledgers }) => {
                ledgers.iter_mut().flat_map(|it| &mut it.nodes).for_each(LedgerNode::inspect);
                for ledger in &mut ledgers {
                    if ledger.has_copies == Some(false) && has_run_since(ledger, &file) {
                        ledger.has_copies = None;
                    }
                }
                ledgers.into()
            }
            Err(cause) => Self::Unreadable(file, cause.to_string()),
        }
    }

    /// Replaces what the file says by the result of `change`, durably, and returns that. Writers
    /// take turns. A user without a home directory has no file. Blocks on the disk.
    pub fn update(dirs: &UserDirs, change: impl FnOnce(Self) -> Self) -> io::Result<Self> {
        let load = || Self::load(dirs, Package::find().as_ref());
        let Some(file) = dirs.ledger_file() else { return Ok(change(load())) };
        draft::create_dir(parent_dir(&file))?;
        let _lock = lock(parent_dir(&file))?;
        let current = change(load());
        if !matches!(current, Self::Unreadable(..)) {
            let ledgers = current.ledgers().to_vec();
            // See `has_run_since`.
            let needs_new_time = ledgers.iter().any(|ledger| ledger.has_copies == Some(false));
            let json = serde_json::to_vec(&LedgerFile { ledgers })?;
            if needs_new_time || !fs::read(&file).is_ok_and(|old| old == json) {
                draft::write(&file, SHARED_MODE, &json, Existing::Replace)?;
            }
        }
        Ok(current)
    }

    /// Updates the file for `running`, the ledger of a node, and returns what it then says. Blocks
    /// on the disk.
    pub fn register(
        dirs: &UserDirs,
        running: &KnownLedger,
        occasion: Occasion,
    ) -> io::Result<Self> {
        if !dirs.is_lasting(running.dir()) {
            return Ok(Self::load(dirs, None));
        }
        Self::update(dirs, |current| match current {
            Self::None if is_beside_package(running) => current,
            _ => current.with_running(running, occasion),
        })
    }

    /// Returns the current ledger, or those among which the user must choose.
    pub fn ledgers(&self) -> &[KnownLedger] {
        match self {
            Self::One(only) => std::slice::from_ref(only),
            Self::Several(all) => all,
            Self::None | Self::Unreadable(..) => &[],
        }
    }

    /// Returns what the file must say once a node has registered `running`, its own ledger.
    pub fn with_running(self, running: &KnownLedger, occasion: Occasion) -> Self {
        let mut ledgers = self.ledgers().to_vec();
        if let Some(known) = ledgers.iter_mut().find(|known| is_same(known, running)) {
            known.cluster = running.cluster;
            // A member that is behind may not have the copies yet.
            known.has_copies = known.has_copies.max(running.has_copies);
            known.add(running.nodes.clone());
            return ledgers.into();
        }
        match &self {
            Self::None if occasion != Occasion::Command => Self::One(running.clone()),
            Self::One(known) if occasion == Occasion::Start && gives_way(known, running) => {
                Self::One(running.clone())
            }
            Self::Several(_) if occasion == Occasion::Start => {
                Self::Several([ledgers, vec![running.clone()]].concat())
            }
            Self::None | Self::One(_) | Self::Several(_) | Self::Unreadable(..) => self,
        }
    }

    /// Returns what the file must say once the directories `real_dirs` are set aside.
    pub fn without(self, real_dirs: &[PathBuf]) -> Self {
        let mut ledgers = self.ledgers().to_vec();
        for ledger in &mut ledgers {
            ledger.nodes.retain(|node| !real_dirs.contains(&node.real_dir));
        }
        ledgers.retain(|ledger| !ledger.nodes.is_empty());
        if matches!(self, Self::Unreadable(..)) { self } else { ledgers.into() }
    }

    /// Returns what the user must know after the start of `running`, if anything. `before` is what
    /// the file said until then. Blocks on the disk.
    pub fn start_notice(&self, before: &Self, running: &KnownLedger) -> Option<String> {
        let step = Step::Use(running.dir().to_owned());
        match (before, self) {
            (Self::One(old), Self::One(new)) if is_same(new, running) && !is_same(old, running) => {
                Some(format!(
                    "your current ledger is now in {}, because the one in {} has no copies on this \
                     machine",
                    running.dir().display(),
                    old.dir().display()
                ))
            }
            (_, Self::One(current)) if !is_same(current, running) => Some(format!(
                "commands such as `mark` keep to your current ledger in {}; to make them use this \
                 one, {step}",
                current.dir().display()
            )),
            (_, Self::Several(_) | Self::Unreadable(..)) => {
                Some(format!("you have no current ledger; to make commands use this one, {step}"))
            }
            (_, Self::None) if is_beside_package(running) => Some(format!(
                "commands such as `mark` keep to the ledger of the installed package; to make \
                 them use this one, {step}"
            )),
            (_, Self::One(_) | Self::None) => None,
        }
    }
}

/// Returns true if a node of `ledger` has started since `file` was written. One that has not
/// registered, for example because it had another home directory, may have marked copies.
fn has_run_since(ledger: &KnownLedger, file: &Path) -> bool {
    let modified = |file: &Path| file.metadata().and_then(|it| it.modified()).ok();
    ledger.nodes.iter().any(|node| modified(&node.dir.join(LOCK_FILE)) > modified(file))
}

/// Returns true if the package's node has another ledger than `running`. That one may have copies.
fn is_beside_package(running: &KnownLedger) -> bool {
    Package::find().is_some_and(|package| package.may_have_data && !package.has(running))
}

/// Returns true if `running` is the ledger `known`. A copy of a single node's directory is another
/// ledger, although it has the same id.
fn is_same(known: &KnownLedger, running: &KnownLedger) -> bool {
    let has_same_dir = known.shares_dir_with(running);
    match known.cluster {
        Some(_) if known.cluster != running.cluster => false,
        Some(_) => has_same_dir || running.has_peers(),
        None => has_same_dir,
    }
}

/// Returns true if the current ledger `known` yields its place to `started`.
fn gives_way(known: &KnownLedger, started: &KnownLedger) -> bool {
    // The other machines may have marked copies while this one was off.
    known.has_copies == Some(false) && (started.has_peers() || !known.has_network_peers())
}

fn lock(dir: &Path) -> io::Result<File> {
    let lock = File::open(dir)?;
    let started = clock::now();
    loop {
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_TIMEOUT => {
                sleep_blocking(LOCK_POLL);
            }
            Err(error @ TryLockError::WouldBlock) => return Err(error.into()),
            // Some network file systems cannot lock a directory. Each write is still atomic.
            Ok(()) | Err(TryLockError::Error(_)) => return Ok(lock),
        }
    }
}
