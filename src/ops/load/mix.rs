//! The weighted mix of request kinds in a load test.

use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use itertools::Itertools as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display(rename_all = "lowercase")]
pub enum LoadMode {
    /// Embed a secret in the node's default cover, or in a given one.
    Embed,
    /// Extract a secret from a stego image.
    Extract,
    /// Embed a secret, extract it again, and compare.
    Roundtrip,
    /// Store a record without an image.
    Commit,
}

impl LoadMode {
    /// Every mode.
    pub const ALL: [Self; 4] = [Self::Embed, Self::Extract, Self::Roundtrip, Self::Commit];
}

impl FromStr for LoadMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|mode| mode.to_string() == text);
        known.ok_or_else(|| {
            format!("unknown mode {text:?}; known: embed, extract, roundtrip, commit")
        })
    }
}

/// A non-empty list of distinct modes with positive weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestMix(Vec<(LoadMode, u32)>);

impl RequestMix {
    /// Iterates over the modes, without their weights.
    pub fn modes(&self) -> impl Iterator<Item = LoadMode> + '_ {
        self.0.iter().map(|(mode, _)| *mode)
    }

    /// Returns true if the mix includes `mode`.
    pub fn has(&self, mode: LoadMode) -> bool {
        self.modes().any(|each| each == mode)
    }

    /// Chooses a random mode by weight.
    pub fn pick(&self, rng: &mut SmallRng) -> LoadMode {
        let chosen = self.0.choose_weighted(rng, |(_, weight)| u64::from(*weight));
        chosen.expect("a mix has a mode with a positive weight").0
    }
}

impl From<LoadMode> for RequestMix {
    fn from(mode: LoadMode) -> Self {
        Self(vec![(mode, 1)])
    }
}

impl fmt::Display for RequestMix {
    /// Formats the mix as `embed` or `embed=70,extract=30`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(mode, _)] = &self.0[..] {
            return mode.fmt(f);
        }
        f.pad(&self.0.iter().map(|(mode, weight)| format!("{mode}={weight}")).join(","))
    }
}

impl FromStr for RequestMix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts: Vec<(LoadMode, u32)> = Vec::new();
        for part in text.split(',') {
            let (name, weight) = match part.split_once('=') {
                Some(split) => split,
                // A single mode needs no weight.
                None if !text.contains(',') => (part, "1"),
                None => {
                    return Err(format!("{part:?} has no weight; write {part}=50, for instance"));
                }
            };
            let mode = name.trim().parse::<LoadMode>()?;
            let weight = weight.trim().parse().ok().filter(|weight| *weight > 0);
            let weight =
                weight.ok_or_else(|| format!("{part:?}: a weight must be a positive integer"))?;
            if parts.iter().any(|(known, _)| *known == mode) {
                return Err(format!("{mode} is given twice"));
            }
            parts.push((mode, weight));
        }
        Ok(Self(parts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_and_parse_round_trip() {
        for mode in LoadMode::ALL {
            assert_eq!(mode.to_string().parse(), Ok(mode));
            assert_eq!(mode.to_string().parse::<RequestMix>(), Ok(mode.into()));
        }
        let mix: RequestMix = "embed=70, extract=30".parse().unwrap();
        assert_eq!(mix.to_string(), "embed=70,extract=30");
        assert!(mix.has(LoadMode::Extract) && !mix.has(LoadMode::Commit));
    }

    #[test]
    fn invalid_mixes_are_rejected() {
        for (text, reason) in [
            ("flood", "known: embed"),
            ("embed,extract", "has no weight"),
            ("embed=0", "positive integer"),
            ("embed=1,embed=2", "given twice"),
            ("embed=1,", "has no weight"),
        ] {
            let error = text.parse::<RequestMix>().unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn modes_are_sampled_by_weight() {
        let mix: RequestMix = "embed=70,extract=20,commit=10".parse().unwrap();
        let mut rng = crate::load::seeded_rng(3, 0);
        let drawn: Vec<LoadMode> = (0..10_000).map(|_| mix.pick(&mut rng)).collect();
        for (mode, expected) in
            [(LoadMode::Embed, 7000), (LoadMode::Extract, 2000), (LoadMode::Commit, 1000)]
        {
            let count = drawn.iter().filter(|each| **each == mode).count();
            assert!(count.abs_diff(expected) < 200, "{mode}: {count}");
        }
        assert_eq!(RequestMix::from(LoadMode::Commit).pick(&mut rng), LoadMode::Commit);
    }
}
