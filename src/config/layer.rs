//! Collects the text of the settings from each source, and lets clap parse what the sources add up
//! to.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fmt::Display;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};
use itertools::Itertools as _;
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::auth::access::INHERITED_TOKEN_VARIABLE;

use crate::error::{ConfigError, Mismatch, Result, Source};
use crate::tls::TlsSettings;
use crate::user_dirs::expand_tilde;
use crate::{settings, values};

/// Set for a node that restarts itself, or that `--supervise` restarts. It then ignores `--init`,
/// because nobody has asked for another ledger.
pub const RESTART_VARIABLE: &str = "STEGCLUSTER_RESTARTED";
/// Known `STEGCLUSTER_` variables that are not `serve` settings.
const OTHER_VARIABLES: [&str; 10] = [
    RESTART_VARIABLE,
    INHERITED_TOKEN_VARIABLE,
    "STEGCLUSTER_CA",
    "STEGCLUSTER_CONFIG",
    "STEGCLUSTER_TOKEN",
    "STEGCLUSTER_TOKEN_FILE",
    "STEGCLUSTER_SERVERS",
    "STEGCLUSTER_COMMIT",
    "STEGCLUSTER_TARGET",
    "STEGCLUSTER_REGENERATE",
];

/// Returns true for the variables that Kubernetes sets for each service, such as one named
/// `stegcluster`.
fn describes_service(name: &str, value: &str) -> bool {
    name.contains("_SERVICE_")
        || name.contains("_TCP")
        || (name.ends_with("_PORT") && value.starts_with("tcp://"))
}

/// The text of some settings by their keys, and where each comes from. A command flattens it into
/// its arguments to get the values of the [`settings::flags`] that it has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layer {
    values: BTreeMap<&'static str, SourcedText>,
    /// Problems that do not stop the node from starting.
    pub(super) warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct SourcedText {
    text: String,
    source: Source,
}

impl Layer {
    /// Reads the settings from environment variables. Warns of other variables with our prefix.
    pub fn from_environment(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut layer = Self::default();
        // Compose files and systemd units may pass unset variables as empty ones.
        for (name, value) in variables.into_iter().filter(|(_, value)| !value.is_empty()) {
            if let Some(setting) = settings::with_variable(&name) {
                layer.fall_back(setting.get_id().as_str(), value, Source::Variable(name));
            } else if name.starts_with("STEGCLUSTER_")
                && !OTHER_VARIABLES.contains(&name.as_str())
                && !describes_service(&name, &value)
            {
                layer.warnings.push(format!(
                    "{name} is set, but serve ignores it; put settings into cluster.yaml, or use --set"
                ));
            }
        }
        layer
    }

    /// Adds a `--set KEY=VALUE`.
    pub fn assignment(&mut self, text: &str) -> Result<()> {
        let at = Source::Flag("--set".to_owned());
        let Some((key, value)) = text.split_once('=') else {
            let cause = format!("{text:?} is not KEY=VALUE, such as snapshots.every_entries=500");
            return Err(ConfigError::Syntax { at, cause });
        };
        self.insert(at, key.trim(), value)
    }

    /// Adds a value from the source `at`.
    pub fn insert(&mut self, at: Source, key: &str, text: &str) -> Result<()> {
        if let Some(earlier) = self.values.get(key) {
            let cause = format!("given twice; {} sets {:?}", earlier.source, earlier.text);
            return Err(ConfigError::Value { at, key: key.to_owned(), cause });
        }
        self.fall_back(known_key(&at, key)?, text, at);
        Ok(())
    }

    /// Sets `key`, unless it is set already.
    pub(super) fn fall_back(&mut self, key: &'static str, value: impl Display, source: Source) {
        let text = value.to_string().trim().to_owned();
        self.values.entry(key).or_insert(SourcedText { text, source });
    }

    pub(super) fn set_default(&mut self, key: &'static str, value: impl Display) {
        self.fall_back(key, value, Source::Default);
    }

    /// Sets `key` to what its text has turned out to mean, and keeps its source.
    pub(super) fn replace(&mut self, key: &'static str, value: impl Display) {
        self.values.insert(key, SourcedText { text: value.to_string(), source: self.source(key) });
    }

    /// Returns these settings, and those of `lower` that they leave unset.
    pub(super) fn over(&self, lower: &Self) -> Self {
        let mut merged = lower.clone();
        merged.values.extend(self.values.clone());
        merged.warnings.extend(self.warnings.clone());
        merged
    }

    /// Unsets each setting whose key `is_unwanted`.
    pub(super) fn remove(&mut self, is_unwanted: impl Fn(&str) -> bool) {
        self.values.retain(|key, _| !is_unwanted(key));
    }

    /// Applies [`expand_tilde`] to all paths.
    pub(super) fn expand_tildes(&mut self) {
        for (key, value) in &mut self.values {
            if declared(key).get_value_hint() == clap::ValueHint::AnyPath {
                value.text = expand_tilde(value.text.as_ref(), "".as_ref()).display().to_string();
            }
        }
    }

    /// Replaces `{id}` in all values.
    pub(super) fn substitute_id(&mut self, id: &str) {
        for value in self.values.values_mut() {
            value.text = value.text.replace("{id}", id);
        }
    }

    /// Returns each key that is set, with its text.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.values.iter().map(|(key, value)| (*key, value.text.as_str()))
    }

    fn get(&self, key: &str) -> Option<&SourcedText> {
        self.values.get(declared(key).get_id().as_str())
    }

    /// Returns the text of the declared setting `key`.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key).map(|value| value.text.as_str())
    }

    pub(super) fn source(&self, key: &str) -> Source {
        self.get(key).map_or(Source::Default, |value| value.source.clone())
    }

    /// Returns true if `key` has a value that is no default.
    pub fn has(&self, key: &str) -> bool {
        self.source(key) != Source::Default
    }

    /// Points `mismatch` at the first of its settings that has no default value.
    pub(super) fn locate(&self, mismatch: Mismatch) -> ConfigError {
        let key =
            mismatch.keys.iter().copied().find(|key| self.has(key)).unwrap_or(mismatch.keys[0]);
        ConfigError::Value { at: self.source(key), key: key.to_owned(), cause: mismatch.cause }
    }

    /// Returns what a command trusts by these settings: the CA and the node's certificate, as far
    /// as this host has them. Returns `None` if TLS is off. Blocks on the disk.
    pub fn root_certs(&self) -> Result<Option<RootCerts>> {
        self.parse::<TlsSettings>()?.root_certs().map_err(|mismatch| self.locate(mismatch))
    }

    /// Parses the settings that `T` declares.
    pub(super) fn parse<T: clap::Args>(&self) -> Result<T> {
        let group = T::augment_args(Command::new("serve"));
        // Clap's error does not have the id of its argument, so each setting is first parsed alone.
        for setting in group.get_arguments() {
            self.parse_alone(setting)?;
        }
        let parsed = self.matches(group.get_arguments()).and_then(|it| T::from_arg_matches(&it));
        Ok(parsed.expect("each setting is optional or has a default"))
    }

    /// Parses the setting `key`, which is `default` unless it is set.
    pub(super) fn parse_or<T>(&mut self, key: &'static str, default: T) -> Result<T>
    where
        T: Display + Clone + Send + Sync + 'static,
    {
        self.set_default(key, &default);
        Ok(self.parse_alone(declared(key))?.remove_one(key).unwrap_or(default))
    }

    fn parse_alone(&self, setting: &Arg) -> Result<ArgMatches> {
        self.matches([setting]).map_err(|error| {
            let key = setting.get_id().to_string();
            // Only clap's parser for paths gives no cause.
            let cause = error.source().map_or("must name a path".to_owned(), ToString::to_string);
            ConfigError::Value { at: self.source(&key), key, cause }
        })
    }

    /// Gives `settings` to clap, each as `--KEY=TEXT`.
    fn matches<'a>(
        &self,
        settings: impl IntoIterator<Item = &'a Arg>,
    ) -> Result<ArgMatches, clap::Error> {
        let mut command = Command::new("serve").no_binary_name(true);
        let mut words = Vec::new();
        for setting in settings {
            let key = setting.get_id().to_string();
            words.extend(self.text(&key).map(|text| format!("--{key}={text}")));
            let mut option = setting.clone().long(key).env(None).action(ArgAction::Set);
            if !setting.get_action().takes_values() {
                option = option.value_parser(values::switch).default_value("false");
            }
            command = command.arg(option.required(false));
        }
        command.try_get_matches_from(words)
    }
}

impl FromArgMatches for Layer {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut layer = Self::default();
        layer.update_from_arg_matches(matches)?;
        Ok(layer)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in settings::all() {
            let key = setting.get_id().as_str();
            if let Some(flag) = setting.get_long()
                && let Ok(Some(values)) = matches.try_get_raw(key)
                && matches.value_source(key) == Some(ValueSource::CommandLine)
            {
                // A repeated --peers adds to the list.
                let text = values.map(|value| value.display()).join(",");
                self.fall_back(key, text, Source::Flag(format!("--{flag}")));
            }
        }
        Ok(())
    }
}

/// Adds no flag, because each command chooses its own.
impl clap::Args for Layer {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Returns the setting that our own code names. A misspelt or renamed key must not count as unset.
fn declared(key: &str) -> &'static Arg {
    settings::with_key(key).expect("the code names only declared keys")
}

/// Returns the declared key that equals `key`.
///
/// # Errors
/// No setting has this key. The error lists the keys of its section.
pub(super) fn known_key(at: &Source, key: &str) -> Result<&'static str> {
    if let Some(setting) = settings::with_key(key) {
        return Ok(setting.get_id().as_str());
    }
    let section = key.split('.').next();
    let keys = settings::all().map(|setting| setting.get_id().as_str());
    let in_section = keys.filter(|known| known.split('.').next() == section).join(", ");
    let known = if in_section.is_empty() { keys_under("") } else { in_section };
    let cause = format!("unknown key `{key}`; the keys here are {known}");
    Err(ConfigError::Syntax { at: at.clone(), cause })
}

/// Lists the keys directly under `prefix`, which is empty or ends in a dot.
pub(super) fn keys_under(prefix: &str) -> String {
    let below = settings::all().filter_map(|it| it.get_id().as_str().strip_prefix(prefix));
    below.filter_map(|rest| rest.split('.').next()).unique().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_flags(line: &str) -> Layer {
        let command = Command::new("serve").no_binary_name(true).args(settings::flags());
        Layer::from_arg_matches(&command.try_get_matches_from(line.split(' ')).unwrap()).unwrap()
    }

    #[test]
    fn only_the_given_flags_are_set() {
        let layer = from_flags("--peers n1=a --open --peers n2=b --log debug");
        let expected = [("log.filter", "debug"), ("nodes", "n1=a,n2=b"), ("open", "true")];
        assert_eq!(layer.iter().collect_vec(), expected);
        assert_eq!(layer.source("nodes").to_string(), "--peers");
    }

    #[test]
    fn unknown_variables_warn_and_do_not_apply() {
        let variables = || settings::all().filter_map(Arg::get_env);
        let known = variables().map(|name| (name.display().to_string(), "n1=a:4000".to_owned()));
        let other = ["STEGCLUSTER_PORT", "STEGCLUSTER_COVER", "STEGCLUSTER_SERVERS", "HOME"];
        let other = other.map(|name| (name.to_owned(), "1".to_owned()));
        let layer = Layer::from_environment(known.chain(other));
        assert_eq!(layer.values.len(), variables().count());
        let rest = "is set, but serve ignores it; put settings into cluster.yaml, or use --set";
        let expected = ["PORT", "COVER"].map(|name| format!("STEGCLUSTER_{name} {rest}"));
        assert_eq!(layer.warnings, expected);
        assert_eq!(layer.source("log.filter").to_string(), "STEGCLUSTER_LOG_FILTER");
    }

    #[test]
    fn duplicate_flag_is_rejected() {
        let mut layer = from_flags("--listen a:1");
        let error = layer.assignment("listen=b:2").unwrap_err();
        assert_eq!(error.to_string(), "--set: listen: given twice; --listen sets \"a:1\"");
        assert!(layer.assignment("nonsense").unwrap_err().to_string().contains("KEY=VALUE"));
        assert!(layer.assignment("a.b=1").unwrap_err().to_string().contains("unknown key `a.b`"));
        let error = layer.assignment("timings=wan").unwrap_err().to_string();
        assert!(error.contains("the keys here are timings.preset"), "{error}");
    }

    #[test]
    fn variables_about_a_kubernetes_service_are_ignored() {
        let variables = [
            ("PORT", "tcp://10.96.0.7:8081"),
            ("CLIENT_SERVICE_HOST", "10.96.0.7"),
            ("PORT_8081_TCP_PROTO", "tcp"),
        ];
        let variables =
            variables.map(|(name, value)| (format!("STEGCLUSTER_{name}"), value.to_owned()));
        assert_eq!(Layer::from_environment(variables), Layer::default());
    }
}
