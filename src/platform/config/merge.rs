//! Parses each setting from the first source that sets it: flags, environment, config file or saved
//! restrictions. Start at [`LayerMerger::get`].

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::de::value::Error as ValueError;
use serde::de::{DeserializeOwned, IntoDeserializer as _};
use stegcluster_api::limits;

use super::nodes::NodeEntry;
use super::raw::{ConfigError, Layer, SETTINGS};
use super::source::{Result, Source, SourcedValue};

/// An effective setting, for `serve --print-config`. `value` is empty if it is unset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedValue {
    pub key: &'static str,
    pub value: String,
    pub source: Source,
}

/// Reads settings from the layers, and records their sources. Earlier layers take precedence.
pub(super) struct LayerMerger<'a> {
    layers: Vec<&'a Layer>,
    values: Vec<ResolvedValue>,
    /// This node's name, which replaces `{id}` in settings. Empty until it is known.
    pub id: String,
}

impl<'a> LayerMerger<'a> {
    /// Creates a merger over `layers`, highest precedence first.
    pub fn new(layers: [&'a Layer; 3]) -> Self {
        Self { layers: layers.into(), values: Vec::new(), id: String::new() }
    }

    /// Adds a layer with the lowest precedence.
    pub fn add_layer(&mut self, layer: &'a Layer) {
        self.layers.push(layer);
    }

    /// Returns the raw value from the first layer that sets `key`.
    pub fn lookup(&self, key: &str) -> Option<&'a SourcedValue<String>> {
        self.layers.iter().find_map(|layer| layer.value(key))
    }

    /// Returns the node list from the first layer that has one. Lists are not merged.
    pub fn nodes(&self) -> Option<&'a SourcedValue<Vec<NodeEntry>>> {
        self.layers.iter().find_map(|layer| layer.nodes.as_ref())
    }

    /// Records a value for `--print-config`. Replaces an earlier value of the same key.
    pub fn record(&mut self, key: &'static str, value: impl Display, source: Source) {
        self.values.retain(|earlier| earlier.key != key);
        self.values.push(ResolvedValue { key, value: value.to_string(), source });
    }

    /// Parses the value of `key`, or `default` if it is unset, after substituting `{id}`.
    ///
    /// # Errors
    /// [`ConfigError::Value`] if `parse` fails.
    pub fn get<T>(
        &mut self,
        key: &'static str,
        default: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T> {
        let (text, source) = match self.lookup(key) {
            Some(raw) => (raw.value.trim(), raw.source.clone()),
            None => (default, Source::Default),
        };
        let text = text.replace("{id}", &self.id);
        match parse(&text) {
            Ok(value) => {
                self.record(key, text, source);
                Ok(value)
            }
            Err(cause) => Err(ConfigError::Value { at: source, field: key.to_owned(), cause }),
        }
    }

    /// Parses a setting as the serde name of a variant of `T`.
    pub fn variant<T: DeserializeOwned>(&mut self, key: &'static str, default: &str) -> Result<T> {
        self.get(key, default, |text| {
            T::deserialize(text.into_deserializer()).map_err(|error: ValueError| error.to_string())
        })
    }

    /// Parses a setting as an integer in `range`.
    pub fn integer<T: FromStr + Display + PartialOrd>(
        &mut self,
        key: &'static str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T> {
        self.get(key, &default.to_string(), |text| {
            text.parse().ok().filter(|value| range.contains(value)).ok_or_else(|| {
                format!("{text:?} is not an integer from {} to {}", range.start(), range.end())
            })
        })
    }

    /// Parses a setting as a positive number of milliseconds.
    pub fn milliseconds(&mut self, key: &'static str, default: u64) -> Result<u64> {
        self.integer(key, default, 1..=limits::TIMING_MS_MAX)
    }

    /// Parses a setting that has no default.
    pub fn optional<T>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>> {
        if self.lookup(key).is_none() {
            self.record(key, "", Source::Default);
            return Ok(None);
        }
        self.get(key, "", parse).map(Some)
    }

    /// Parses an optional path, without opening it.
    pub fn path(&mut self, key: &'static str) -> Result<Option<PathBuf>> {
        self.optional(key, |text| match text {
            "" => Err("must name a file".to_owned()),
            text => Ok(PathBuf::from(text)),
        })
    }

    /// Fails with [`Self::error`] unless `condition` holds.
    pub fn require(&self, condition: bool, cause: String, involved: &[&str]) -> Result<()> {
        if condition { Ok(()) } else { Err(self.error(cause, involved)) }
    }

    /// Returns an error that points at the first of the `involved` keys that the user has set.
    pub fn error(&self, cause: String, involved: &[&str]) -> ConfigError {
        let set = involved.iter().find_map(|key| Some((*key, self.lookup(key)?.source.clone())));
        let (field, at) = set.unwrap_or(("settings", Source::Default));
        ConfigError::Value { at, field: field.to_owned(), cause }
    }

    /// Returns the recorded values, in the order of [`SETTINGS`].
    pub fn into_values(mut self) -> Vec<ResolvedValue> {
        self.values.sort_by_key(|value| SETTINGS.iter().position(|known| known.key == value.key));
        self.values
    }
}

pub(super) fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        other => Err(format!("{other:?} is neither true nor false")),
    }
}

/// Formats `solo_after` in config file syntax.
pub(super) fn format_solo_after(time: Option<Duration>) -> String {
    time.map_or("never".to_owned(), |time| humantime::format_duration(time).to_string())
}
