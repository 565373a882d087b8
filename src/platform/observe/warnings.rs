//! Warnings for the operator, which the node's status shows until they are cleared.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::log;

/// At most one warning per subject. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Warnings {
    by_subject: Arc<Mutex<BTreeMap<&'static str, String>>>,
}

impl Warnings {
    /// Sets the warning for `subject`, and logs it if it is new.
    pub fn set(&self, subject: &'static str, message: String) {
        let mut warnings = self.by_subject.lock();
        if warnings.get(subject) != Some(&message) {
            tracing::warn!("{message}");
            warnings.insert(subject, message);
        }
    }

    /// Removes the warning for `subject`, if any.
    pub fn clear(&self, subject: &'static str) {
        self.by_subject.lock().remove(subject);
    }

    /// Sets the warning for `subject`, or removes it if `message` is `None`.
    pub fn update(&self, subject: &'static str, message: Option<String>) {
        match message {
            Some(message) => self.set(subject, message),
            None => self.clear(subject),
        }
    }

    /// Sets a warning about `nodes`, or removes it if there are none. `describe` gets their names as
    /// a list, such as `n1, n3`.
    pub fn update_for_nodes(
        &self,
        subject: &'static str,
        nodes: impl IntoIterator<Item = impl ToString>,
        describe: impl FnOnce(String) -> String,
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

    /// Returns all warnings, sorted by subject.
    pub fn list(&self) -> Vec<String> {
        let warnings = self.by_subject.lock();
        warnings.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_stays_until_it_is_cleared() {
        let warnings = Warnings::default();
        warnings.set("b", "second".into());
        warnings.set("a", "x".into());
        warnings.clone().set("a", "first".into());
        assert_eq!(warnings.list(), ["first", "second"]);
        warnings.clear("b");
        assert_eq!(warnings.list(), ["first"]);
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
