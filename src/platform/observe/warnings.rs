//! Warnings for the operator, which the node's status shows until they are cleared. Begin with
//! [`Warnings`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::ident::NodeName;

use super::log;
use crate::clock::{self, Instant};

/// A start, a join or a failover takes less than this, even on a busy machine.
const WARNING_DELAY: Duration = Duration::from_secs(5);

/// A `stegcluster` command or a page of the documentation that helps with a warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeRemedy {
    /// Form the cluster without these nodes.
    FormWithout(Vec<NodeName>),
    RemoveMember,
    ReplaceSecret,
    ResolveDivergence,
}

impl fmt::Display for NodeRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FormWithout(nodes) => write!(
                f,
                "Only if these will never start, and never belonged to a cluster: stegcluster \
                 members form --without {}",
                nodes.iter().join(",")
            ),
            Self::RemoveMember => {
                f.write_str("If one never runs again, use `stegcluster members remove`")
            }
            Self::ReplaceSecret => f.write_str(
                "Replace it on all nodes with the output of `openssl rand -hex 32`; see \
                 \"Revoke a node\" in SECURITY.md",
            ),
            Self::ResolveDivergence => {
                f.write_str("Keep all data directories, and see \"Diverged ledgers\" in RUNBOOK.md")
            }
        }
    }
}

/// A fact that the operator should know, and perhaps a remedy. A `String` converts to a warning
/// without a remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeWarning {
    /// Has no final full stop. It names no command and no page, unless it quotes an error.
    fact: String,
    remedy: Option<NodeRemedy>,
}

impl NodeWarning {
    /// Creates a warning that shows `remedy` as a sentence after `fact`.
    pub fn with_remedy(fact: String, remedy: NodeRemedy) -> Self {
        Self { fact, remedy: Some(remedy) }
    }
}

impl From<String> for NodeWarning {
    fn from(fact: String) -> Self {
        Self { fact, remedy: None }
    }
}

impl fmt::Display for NodeWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(f, "{}. {remedy}", self.fact),
            None => f.write_str(&self.fact),
        }
    }
}

/// At most one warning per subject. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Warnings {
    by_subject: Arc<Mutex<BTreeMap<&'static str, NodeWarning>>>,
    /// The warnings of [`Warnings::update_if_lasting`] that are not due yet, and since when each holds.
    pending: Arc<Mutex<BTreeMap<&'static str, (NodeWarning, Instant)>>>,
}

impl Warnings {
    /// Sets the warning for `subject`, and logs it if it is new.
    pub fn set(&self, subject: &'static str, warning: impl Into<NodeWarning>) {
        let warning: NodeWarning = warning.into();
        let mut warnings = self.by_subject.lock();
        if warnings.get(subject) != Some(&warning) {
            tracing::warn!("{warning}");
            warnings.insert(subject, warning);
        }
    }

    /// Removes the warning for `subject`, if any.
    pub fn clear(&self, subject: &'static str) {
        self.by_subject.lock().remove(subject);
    }

    /// Sets the warning for `subject`, or removes it if `warning` is `None`.
    pub fn update(&self, subject: &'static str, warning: Option<impl Into<NodeWarning>>) {
        match warning {
            Some(warning) => self.set(subject, warning),
            None => self.clear(subject),
        }
    }

    /// Like [`Self::update`], for a state that is normal for a while. A new warning appears only once every
    /// call has given it for `WARNING_DELAY`.
    pub fn update_if_lasting(
        &self,
        subject: &'static str,
        warning: Option<impl Into<NodeWarning>>,
    ) {
        let mut pending = self.pending.lock();
        let earlier = pending.remove(subject);
        let Some(warning) = warning.map(Into::into) else { return self.clear(subject) };
        let since = match earlier {
            Some((earlier, since)) if earlier == warning => since,
            _ => clock::now(),
        };
        if since.elapsed() >= WARNING_DELAY || self.has(subject) {
            self.set(subject, warning);
        } else {
            pending.insert(subject, (warning, since));
        }
    }

    /// Sets a warning about `nodes`, or removes it if there are none. `describe` gets their names as
    /// a list, such as `n1, n3`.
    pub fn update_for_nodes<W: Into<NodeWarning>>(
        &self,
        subject: &'static str,
        nodes: impl IntoIterator<Item = impl ToString>,
        describe: impl FnOnce(String) -> W,
    ) {
        let names: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
        if names.is_empty() {
            self.clear(subject);
        } else {
            self.set(subject, describe(names.join(", ")));
        }
    }

    /// Sets a warning while standard error is blocked, and clears it afterwards.
    pub fn check_log(&self) {
        if log::stderr_queue().is_some_and(|queue| queue.is_blocked()) {
            let message = "standard error is blocked, so log lines may be lost: press Ctrl-Q in \
                           the node's terminal, or check the program that reads its log";
            self.set("log", message.to_owned());
        } else {
            self.clear("log");
        }
    }

    /// Returns true if there is a warning for `subject`.
    pub fn has(&self, subject: &'static str) -> bool {
        self.by_subject.lock().contains_key(subject)
    }

    /// Returns the texts of all warnings, sorted by subject.
    pub fn list(&self) -> Vec<String> {
        let warnings = self.by_subject.lock();
        warnings.values().map(ToString::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn warning_waits_until_one_state_has_lasted() {
        let warnings = Warnings::default();
        for (state, is_shown) in [
            (Some("a"), false),
            (None, false),
            (Some("a"), false),
            (Some("b"), false),
            (Some("b"), true),
            (Some("c"), true),
            (None, false),
        ] {
            warnings.update_if_lasting("subject", state.map(str::to_owned));
            assert_eq!(warnings.has("subject"), is_shown, "{state:?}");
            tokio::time::sleep(WARNING_DELAY).await;
        }
    }

    #[test]
    fn a_warning_stays_until_it_is_cleared() {
        let warnings = Warnings::default();
        warnings.set("b", "second".to_owned());
        warnings.set("a", "x".to_owned());
        warnings.clone().set("a", "first".to_owned());
        assert_eq!(warnings.list(), ["first", "second"]);
        warnings.clear("b");
        assert_eq!(warnings.list(), ["first"]);
    }

    #[test]
    fn a_remedy_follows_its_fact() {
        let warnings = Warnings::default();
        let remedy = NodeRemedy::FormWithout(vec!["n4".parse().unwrap(), "n5".parse().unwrap()]);
        warnings.set("a", NodeWarning::with_remedy("missing: n4, n5".to_owned(), remedy));
        let expected = "missing: n4, n5. Only if these will never start, and never belonged to a \
                        cluster: stegcluster members form --without n4,n5";
        assert_eq!(warnings.list(), [expected]);
    }

    #[test]
    fn a_warning_about_nodes_ends_with_the_last_of_them() {
        let warnings = Warnings::default();
        warnings.update_for_nodes("down", ["n1", "n3"], |nodes| format!("down: {nodes}"));
        assert_eq!(warnings.list(), ["down: n1, n3"]);
        warnings.update_for_nodes("down", [""; 0], |nodes| format!("down: {nodes}"));
        assert!(warnings.list().is_empty());
    }
}
