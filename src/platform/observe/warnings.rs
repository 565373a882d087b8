//! Warnings for the operator, which the node's status shows until they are cleared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{self, Instant};

/// A start, a join or a failover takes less than this, even on a busy machine.
const WARNING_DELAY: Duration = Duration::from_secs(5);

/// At most one warning per subject. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Warnings {
    by_subject: Arc<Mutex<BTreeMap<&'static str, String>>>,
    /// The warnings of [`Warnings::update_if_lasting`] that are not due yet, and since when each
    /// holds.
    pending: Arc<Mutex<BTreeMap<&'static str, (String, Instant)>>>,
}

impl Warnings {
    /// Sets the warning for `subject`, and logs it if it is new.
    pub fn set(&self, subject: &'static str, warning: String) {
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
    pub fn update(&self, subject: &'static str, warning: Option<String>) {
        match warning {
            Some(warning) => self.set(subject, warning),
            None => self.clear(subject),
        }
    }

    /// Like [`Self::update`], for a state that is normal for a while. A new warning appears only
    /// once every call has given it for `WARNING_DELAY`.
    pub fn update_if_lasting(&self, subject: &'static str, warning: Option<String>) {
        let mut pending = self.pending.lock();
        let earlier = pending.remove(subject);
        let Some(warning) = warning else { return self.clear(subject) };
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

    /// Returns true if there is a warning for `subject`.
    pub fn has(&self, subject: &'static str) -> bool {
        self.by_subject.lock().contains_key(subject)
    }

    /// Returns the warning for `subject`, if there is one.
    pub fn get(&self, subject: &'static str) -> Option<String> {
        self.by_subject.lock().get(subject).cloned()
    }

    /// Returns the texts of all warnings, sorted by subject.
    pub fn list(&self) -> Vec<String> {
        self.by_subject.lock().values().cloned().collect()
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
}
