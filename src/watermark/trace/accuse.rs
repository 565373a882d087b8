//! Decides from the scores of all copies of one image who is named. Begin with [`accuse`].
//!
//! A copy is named by one of three tests. Each probability is multiplied by the number of
//! hypotheses that could have passed (a Bonferroni correction).
//! 1. Its fingerprint alone, in the whole image.
//! 2. The fine band of its fingerprint, in a rectangle of tiles. That finds a small part of a
//!    collage.
//! 3. Its fingerprint and its periodic pattern together. The pattern can be forged, so the
//!    fingerprint must also pass a lower threshold by itself.

use itertools::{Itertools as _, iproduct};
use stegcluster_types::ForgeryCheck;

use crate::signal::fingerprint::{TILES, Tiles};
use crate::trace::normal::{combine, tail, threshold};
use crate::verify::observation::Mode;

/// The probability that a trace names anybody whose copy had no part in the image.
pub(crate) const CHANCE_MAX: f64 = 1e-9;
/// The same probability if somebody forged that person's periodic pattern.
const CHANCE_IF_FORGED_MAX: f64 = 1e-4;
/// The number of tests, among which [`CHANCE_MAX`] is divided.
const TESTS: f64 = 3.0;
/// The lowest pattern score for the third test.
const PATTERN_MIN: f32 = 4.0;
/// A fingerprint below this share of the strongest one names nobody. Such a faint trace remains
/// when a forger takes something from that person's copy.
const STRONGEST_SHARE_MIN: f32 = 0.2;
/// A fingerprint below this share of its pattern's score names nobody. Both are about equal in a
/// real copy, but a pattern that was estimated from a copy holds only a little of its fingerprint.
const INFORMED_PATTERN_SHARE_MIN: f32 = 0.35;
/// The same share for blind detection, where a textured image drowns the fingerprint first.
const BLIND_PATTERN_SHARE_MIN: f32 = 0.2;
/// The same share for the low band, of which an estimated pattern holds even less.
const LOW_PATTERN_SHARE_MIN: f32 = 0.5;
/// With this score of its fine band, a copy has a part in the leak.
const FINE_BAND_MIN: f32 = 4.5;
/// Beside such a copy, the low band of another one counts only if its fine band has this share of
/// that score.
const FINE_BAND_SHARE_MIN: f32 = 0.5;
/// A rectangle with less of the evidence's variance than this is not tested.
const VARIANCE_MIN: f32 = 0.01;

/// The measurements for one copy.
pub(crate) struct Measurement {
    pub id: u64,
    /// Each tile's part of the fine band's score.
    tiles: Tiles,
    /// The low band's score. `None` if the copy has no such band, or if detection is blind.
    low: Option<f32>,
    /// The score of both bands in the whole image.
    fingerprint: f32,
    /// The score of the periodic pattern's code word.
    pattern: f32,
}

impl Measurement {
    pub fn new(id: u64, tiles: Tiles, low: Option<f32>, pattern: f32) -> Self {
        let fine = tiles.iter().sum();
        Self { id, tiles, low, fingerprint: low.map_or(fine, |low| combine(fine, low)), pattern }
    }

    /// Returns the fine band's score in the whole image.
    fn fine(&self) -> f32 {
        self.tiles.iter().sum()
    }
}

/// A part of [`CHANCE_MAX`]. Each scoring raises the thresholds of the later ones on its account.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Account {
    #[default]
    Main,
    /// For an image that looks like an older one. Their number grows with the ledger, which must
    /// not raise the other thresholds.
    LookAlike,
}

/// How many hypotheses a trace has tested so far.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Hypotheses {
    /// The account on which fingerprints are scored now.
    pub account: Account,
    /// The alignments at which fingerprints were scored on each account, including the current one.
    scorings: usize,
    look_alike_scorings: usize,
    /// The alignments from which the best code word was chosen.
    pub alignments: usize,
}

impl Hypotheses {
    pub fn count_scoring(&mut self) {
        match self.account {
            Account::Main => self.scorings += 1,
            Account::LookAlike => self.look_alike_scorings += 1,
        }
    }

    /// Returns the number by which the current scoring divides the probability of a coincidence.
    fn spending(&self) -> f64 {
        const LOOK_ALIKE_SHARE: f64 = 0.2;
        let (count, share) = match self.account {
            Account::Main => (self.scorings, 1.0 - LOOK_ALIKE_SHARE),
            Account::LookAlike => (self.look_alike_scorings, LOOK_ALIKE_SHARE),
        };
        // The shares 1 / (k (k + 1)) of all scorings add up to at most 1, however many follow.
        (count * (count + 1)) as f64 / share
    }
}

/// The result for one copy. Scores are in standard deviations of the noise.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CopyScore {
    /// The watermark's id.
    pub id: u64,
    /// The score in the whole image, or in the part of a collage that named the copy.
    pub fingerprint: f32,
    /// The score of the periodic pattern's code word. A forger can raise it.
    pub pattern: f32,
    /// What these scores prove.
    pub outcome: Outcome,
    /// The share of the visible image that has the fingerprint of a named copy, 0 to 1. `None`
    /// unless the rest certainly lacks it.
    pub marked_share: Option<f32>,
}

/// What the scores of a copy prove.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Outcome {
    /// The image was made from this copy.
    Named {
        /// An upper bound on the probability of a coincidence. It is at most 1e-9.
        chance: f64,
        /// The same bound without trusting the periodic pattern. It is at most 1e-4.
        chance_if_forged: f64,
    },
    /// The pattern is no coincidence, but the fingerprint does not confirm it.
    Unconfirmed,
    /// The fingerprint is no coincidence, but far weaker than that of another copy.
    Faint,
    /// The fingerprint is only in the coarse structure, although the suspect has the image's fine
    /// detail. An AI editor may have redrawn this copy, or somebody may have added a thumbnail of it
    /// to the original.
    UnmarkedDetail,
    /// The fingerprint is in the coarse structure, but the fine detail comes from another copy.
    ForeignDetail,
    /// The scores could be a coincidence.
    Absent,
}

impl CopyScore {
    /// Returns true if the suspect was made from this copy.
    pub fn is_named(&self) -> bool {
        matches!(self.outcome, Outcome::Named { .. })
    }
}

/// The results for all copies of one image.
#[derive(Debug, Clone, PartialEq)]
pub struct Scores {
    /// The named copies first, then by descending fingerprint score.
    pub copies: Vec<CopyScore>,
    /// The fingerprint score that names a copy by itself.
    pub threshold: f32,
    /// The fingerprint score that confirms a strong pattern.
    pub confirmation_threshold: f32,
    /// What could explain the weakest name.
    pub forgery_check: ForgeryCheck,
}

impl Scores {
    /// Returns true if a score is so far below zero that somebody has subtracted that copy.
    pub fn has_subtracted_copy(&self) -> bool {
        self.copies.iter().any(|copy| copy.fingerprint < -self.threshold)
    }

    /// Restores the order of [`Self::copies`].
    pub(crate) fn sort(&mut self) {
        self.copies.sort_by(|a, b| {
            b.is_named().cmp(&a.is_named()).then(b.fingerprint.total_cmp(&a.fingerprint))
        });
    }
}

/// A rectangle of tiles, with the standard deviation and the highest value of its scores.
struct Part {
    tiles: Vec<usize>,
    deviation: f32,
    strongest: f32,
}

impl Part {
    fn new(tiles: Vec<usize>, variances: &Tiles, copies: &[Measurement]) -> Option<Self> {
        let variance: f32 = tiles.iter().map(|&tile| variances[tile]).sum();
        let part = Self { tiles, deviation: variance.sqrt(), strongest: 0.0 };
        let strongest = copies.iter().map(|copy| part.score(copy)).fold(0.0, f32::max);
        (variance >= VARIANCE_MIN).then_some(Self { strongest, ..part })
    }

    fn score(&self, copy: &Measurement) -> f32 {
        self.tiles.iter().map(|&tile| copy.tiles[tile]).sum::<f32>() / self.deviation
    }
}

/// The three tests, prepared for the copies of one image.
struct Judge {
    /// The rectangles for the second test.
    parts: Vec<Part>,
    /// The highest score of a fine band in the whole image, and of a low band.
    strongest_fine: f32,
    strongest_low: f32,
    pattern_share_min: f32,
    /// The number of hypotheses about a fingerprint in the whole image.
    fingerprint_hypotheses: f64,
    /// The number of hypotheses about a code word, which was also chosen among alignments.
    word_hypotheses: f64,
    /// The number of hypotheses about a fingerprint that a forged pattern could have suggested.
    forgery_hypotheses: f64,
}

impl Judge {
    fn new(copies: &[Measurement], variances: &Tiles, tested: Hypotheses, mode: Mode) -> Self {
        let spending = tested.spending();
        let fingerprint_hypotheses = TESTS * spending * copies.len().max(1) as f64;
        let suggested = copies.iter().filter(|copy| copy.pattern >= PATTERN_MIN).count();
        let ranges = (0..=TILES).array_combinations().map(|[start, end]| start..end);
        let tiles =
            |(rows, columns)| iproduct!(rows, columns).map(|(y, x)| y * TILES + x).collect();
        let rectangles = iproduct!(ranges.clone(), ranges).map(tiles);
        Self {
            parts: rectangles.filter_map(|tiles| Part::new(tiles, variances, copies)).collect(),
            strongest_fine: copies.iter().map(Measurement::fine).fold(0.0, f32::max),
            strongest_low: copies.iter().filter_map(|copy| copy.low).fold(0.0, f32::max),
            pattern_share_min: match mode {
                Mode::Blind => BLIND_PATTERN_SHARE_MIN,
                Mode::Informed => INFORMED_PATTERN_SHARE_MIN,
            },
            fingerprint_hypotheses,
            word_hypotheses: fingerprint_hypotheses * (tested.alignments + 1) as f64,
            forgery_hypotheses: spending * suggested.max(1) as f64,
        }
    }

    fn judge(&self, copy: &Measurement) -> CopyScore {
        // The lower score keeps the bound on the probability of a coincidence.
        let whole = if self.trusts_low_band(copy) {
            copy.fingerprint
        } else {
            copy.fingerprint.min(copy.fine())
        };
        let pattern = copy.pattern;
        let result = |fingerprint, outcome| CopyScore {
            id: copy.id,
            fingerprint,
            pattern,
            outcome,
            marked_share: None,
        };

        // The first and the third test.
        let alone = tail(whole) * self.fingerprint_hypotheses;
        let together = tail((whole + pattern) / 2f32.sqrt()) * self.word_hypotheses;
        let forged = tail(whole) * self.forgery_hypotheses;
        let is_confirmed = pattern >= PATTERN_MIN && forged <= CHANCE_IF_FORGED_MAX;
        let chance = if is_confirmed { alone.min(together) } else { alone };
        if chance <= CHANCE_MAX && self.is_proportionate(copy) {
            let chance_if_forged = if alone <= CHANCE_MAX { alone } else { forged.max(chance) };
            return result(whole, Outcome::Named { chance, chance_if_forged });
        }

        // The second test.
        let local = self.best_part_score(copy);
        let chance = tail(local) * self.fingerprint_hypotheses * self.parts.len().max(1) as f64;
        if chance <= CHANCE_MAX {
            result(local, Outcome::Named { chance, chance_if_forged: chance })
        } else if tail(pattern) * self.word_hypotheses <= CHANCE_MAX {
            result(copy.fingerprint, Outcome::Unconfirmed)
        } else if tail(copy.fingerprint) * self.fingerprint_hypotheses <= CHANCE_MAX {
            result(copy.fingerprint, Outcome::Faint)
        } else {
            result(copy.fingerprint, Outcome::Absent)
        }
    }

    /// Returns false if the fine band comes from another copy. A forger can take the low band from
    /// a thumbnail. Unlike [`super::thumbnail_check`], this also works in an image without any
    /// texture.
    fn trusts_low_band(&self, copy: &Measurement) -> bool {
        self.strongest_fine < FINE_BAND_MIN
            || copy.fine() >= FINE_BAND_SHARE_MIN * self.strongest_fine
    }

    /// Returns true if one band of `copy` is in proportion to its pattern and to the other copies.
    fn is_proportionate(&self, copy: &Measurement) -> bool {
        let low_min =
            (STRONGEST_SHARE_MIN * self.strongest_low).max(LOW_PATTERN_SHARE_MIN * copy.pattern);
        copy.fine() >= self.proportionate_min(copy, self.strongest_fine)
            || (copy.low.is_some_and(|low| low >= low_min) && self.trusts_low_band(copy))
    }

    /// Returns the fine band's lowest score that is in proportion to the pattern of `copy`, and to
    /// the `strongest` fingerprint in the same place.
    fn proportionate_min(&self, copy: &Measurement, strongest: f32) -> f32 {
        (STRONGEST_SHARE_MIN * strongest).max(self.pattern_share_min * copy.pattern)
    }

    /// Returns the highest proportionate score of `copy` in any rectangle, or 0.
    fn best_part_score(&self, copy: &Measurement) -> f32 {
        let scores = self.parts.iter().filter_map(|part| {
            let score = part.score(copy);
            (score >= self.proportionate_min(copy, part.strongest)).then_some(score)
        });
        scores.fold(0.0, f32::max)
    }
}

/// Applies the three tests to each of `copies`. `variances` are those of the tiles' scores.
pub(crate) fn accuse(
    copies: &[Measurement],
    variances: &Tiles,
    tested: Hypotheses,
    mode: Mode,
) -> Scores {
    let judge = Judge::new(copies, variances, tested, mode);
    let mut scores = Scores {
        copies: copies.iter().map(|copy| judge.judge(copy)).collect(),
        threshold: threshold(CHANCE_MAX / judge.fingerprint_hypotheses),
        confirmation_threshold: threshold(CHANCE_IF_FORGED_MAX / judge.forgery_hypotheses),
        forgery_check: match mode {
            Mode::Blind => ForgeryCheck::NotChecked,
            Mode::Informed => ForgeryCheck::Thumbnail,
        },
    };
    scores.sort();
    scores
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: f32 = 1.0 / (TILES * TILES) as f32;
    const FIRST: Hypotheses =
        Hypotheses { account: Account::Main, scorings: 1, look_alike_scorings: 0, alignments: 0 };

    /// Returns the outcome for the first of `copies`, which have a fingerprint and a pattern score.
    fn outcome(copies: &[(f32, f32)], tested: Hypotheses) -> Outcome {
        let measure = |(id, &(fingerprint, pattern)): (u64, &(f32, f32))| {
            Measurement::new(id, [fingerprint * SHARE; TILES * TILES], None, pattern)
        };
        let copies: Vec<_> = (0..).zip(copies).map(measure).collect();
        let scores = accuse(&copies, &[SHARE; TILES * TILES], tested, Mode::Blind);
        scores.copies.iter().find(|copy| copy.id == 0).unwrap().outcome
    }

    #[test]
    fn all_scorings_together_spend_at_most_the_whole_chance() {
        let mut tested = Hypotheses::default();
        let mut spent = 0.0;
        for account in [Account::Main, Account::LookAlike].repeat(1000) {
            tested.account = account;
            tested.count_scoring();
            spent += tested.spending().recip();
        }
        assert!((0.99..=1.0).contains(&spent), "{spent}");
    }

    #[test]
    fn pattern_alone_names_nobody() {
        assert_eq!(outcome(&[(3.5, 15.0)], FIRST), Outcome::Unconfirmed);
        assert_eq!(outcome(&[(5.0, 30.0)], FIRST), Outcome::Unconfirmed);
        assert_eq!(outcome(&[(5.0, 0.0)], FIRST), Outcome::Absent);
    }

    #[test]
    fn name_that_relies_on_the_pattern_says_so() {
        let Outcome::Named { chance, chance_if_forged } = outcome(&[(4.2, 9.0)], FIRST) else {
            panic!("the fingerprint confirms the pattern");
        };
        assert!(chance < 1e-9 && (1e-5..1e-4).contains(&chance_if_forged), "{chance_if_forged}");
    }

    #[test]
    fn faint_fingerprint_beside_a_strong_one_names_nobody() {
        assert_eq!(outcome(&[(9.0, 0.0), (80.0, 25.0)], FIRST), Outcome::Faint);
    }

    #[test]
    fn low_band_names_nobody_if_the_detail_is_from_another_copy() {
        let copy = |id, fine: f32, low, pattern| {
            Measurement::new(id, [fine * SHARE; TILES * TILES], Some(low), pattern)
        };
        let is_named_beside = |other| {
            let copies = [copy(0, 2.5, 14.0, 2.0), other];
            let scores = accuse(&copies, &[SHARE; TILES * TILES], FIRST, Mode::Informed);
            scores.copies.iter().any(|copy| copy.id == 0 && copy.is_named())
        };
        assert!(!is_named_beside(copy(1, 9.0, 10.0, 8.0)), "a forger");
        assert!(is_named_beside(copy(1, 3.0, 14.0, 4.0)), "a colluder");
        assert!(is_named_beside(copy(1, 1.0, 0.0, 1.0)), "an uninvolved copy");
    }

    #[test]
    fn forged_pattern_does_not_make_a_low_band_count() {
        let victim = Measurement::new(0, [2.0 * SHARE; TILES * TILES], Some(20.0), 24.0);
        let forger = Measurement::new(1, [40.0 * SHARE; TILES * TILES], Some(10.0), 0.0);
        let scores = accuse(&[victim, forger], &[SHARE; TILES * TILES], FIRST, Mode::Informed);
        let named = scores.copies.iter().filter(|copy| copy.is_named());
        assert_eq!(named.map(|copy| copy.id).collect_vec(), [1]);
    }

    #[test]
    fn more_copies_and_more_alignments_raise_the_threshold() {
        let mut copies = vec![(6.6, 0.0)];
        assert!(matches!(outcome(&copies, FIRST), Outcome::Named { .. }));
        assert_eq!(outcome(&copies, Hypotheses { scorings: 9, ..FIRST }), Outcome::Absent);
        copies.resize(100, (0.0, 0.0));
        assert_eq!(outcome(&copies, FIRST), Outcome::Absent);
    }
}
