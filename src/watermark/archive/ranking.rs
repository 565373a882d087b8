//! Orders the references that a suspect may show. Begin with [`candidates`].
//!
//! The index's score alone would not do. If a small leak lies on another photo, a hundred
//! look-alikes of that photo may have a better score than the leak's original. And among look-alikes,
//! such as several crops of one photo, the score says little. So the references that fit the same
//! part of the suspect form a group, the groups take turns, and within a group the outline decides.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use stegcluster_imaging::cancel::checkpoint;
use stegcluster_types::Digest;

use crate::archive::Archive;
use crate::archive::index::{InvertedFile, Location};
use crate::vision::homography::{Point, contains, signed_area};
use crate::vision::sift::Features;

/// A score that chance hardly gives. In 80 hard leaks, no other of 2,000 images had half of it.
const CLEAR_SCORE_MIN: f32 = 5.0;
/// The best of 20 unrelated photos had up to 1.8. Of 140 leaks that only a candidate has named, the
/// lowest had 2.4.
const CHANCE_SCORE_MAX: f32 = 2.0;
/// The suspect's long side has this many of the cells by which a group knows its part.
const CELLS: f64 = 48.0;
/// A candidate joins a group that has more than this share of its points.
const SHARED_POINTS_MIN: f64 = 0.33;
/// Each cell of the group's part outside an outline makes its candidate less likely by this much.
/// Like the two values above, it was tuned on 160 leaks of photos that had 100 crops each.
const OUTSIDE_CELL_NATS: f64 = 0.5;

/// A reference that a suspect may show.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub id: Digest,
    pub location: Location,
}

impl Candidate {
    /// Returns true if the suspect almost certainly shows the reference, or a look-alike of it.
    pub fn is_clear(&self) -> bool {
        self.location.score >= CLEAR_SCORE_MIN
    }

    /// Returns true if the suspect resembles the reference more than unrelated images usually do.
    pub fn is_above_chance(&self) -> bool {
        self.location.score > CHANCE_SCORE_MAX
    }
}

/// Returns all references, in the order in which to search `suspect` for them.
pub(crate) fn candidates(archive: &impl Archive, suspect: &Features) -> Vec<Candidate> {
    let inverted = InvertedFile::new(suspect);
    let mut all = Vec::new();
    archive.scan(&mut |id, entry| {
        checkpoint();
        all.push(Candidate { id, location: inverted.locate(entry) });
    });
    order(all, suspect.size)
}

/// Sorts `candidates` for a suspect of this `size`. Those that are not clear come last.
fn order(mut candidates: Vec<Candidate>, size: [f64; 2]) -> Vec<Candidate> {
    candidates.sort_by(|a, b| b.location.score.total_cmp(&a.location.score));
    let unclear = candidates.split_off(candidates.partition_point(Candidate::is_clear));
    let cell_side = size[0].max(size[1]) / CELLS;
    let mut groups: Vec<Group> = Vec::new();
    for candidate in candidates {
        let cell = |point: &Point| (point.map(|value| (value / cell_side) as u32), *point);
        let cells = candidate.location.points.iter().map(cell).collect_vec();
        let has_most = |group: &Group| {
            let shared = cells.iter().filter(|(cell, _)| group.part.contains_key(cell));
            shared.count() as f64 > SHARED_POINTS_MIN * cells.len() as f64
        };
        let index = groups.iter().position(has_most).unwrap_or(groups.len());
        if index == groups.len() {
            groups.push(Group::default());
        }
        groups[index].part.extend(cells);
        groups[index].members.push(candidate);
    }
    // A small part gets more turns, because a blind search finds the watermark of most large ones.
    let with_turns = |group: Group| {
        let cell_count = group.part.len();
        group.into_sorted().enumerate().map(move |(rank, member)| (rank * cell_count, member))
    };
    let turns = groups.into_iter().flat_map(with_turns).sorted_by_key(|(turn, _)| *turn);
    turns.map(|(_, member)| member).chain(unclear).collect()
}

/// The candidates that fit one part of the suspect.
#[derive(Default)]
struct Group {
    /// A point in each cell in which a member was found.
    part: BTreeMap<[u32; 2], Point>,
    members: Vec<Candidate>,
}

impl Group {
    /// Returns the members, the likeliest first. A leak shows nothing beyond its original, and
    /// usually most of it. So the best outline contains the group's part, and is small for its score.
    fn into_sorted(self) -> impl Iterator<Item = Candidate> {
        let misfit = |Candidate { location, .. }: &Candidate| {
            let Some(outline) = location.outline else { return f64::INFINITY };
            let outside = self.part.values().filter(|point| !contains(&outline, **point));
            let looseness = signed_area(&outline).abs() / f64::from(location.score).powi(2);
            looseness.ln() + OUTSIDE_CELL_NATS * outside.count() as f64
        };
        let misfits = self.members.iter().map(misfit).collect_vec();
        let pairs = misfits.into_iter().zip(self.members);
        pairs.sorted_by(|(a, _), (b, _)| a.total_cmp(b)).map(|(_, member)| member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vision::homography::upright;

    /// Returns a candidate that spans these columns, and was found in the `seen` ones.
    fn candidate(id: u8, score: f32, spanned: [f64; 2], seen: std::ops::Range<u8>) -> Candidate {
        let points = seen.map(|x| [f64::from(x) + 0.5, 0.5]).collect();
        let outline = Some(upright(spanned, [0.0, 1.0]));
        Candidate { id: Digest([id; 32]), location: Location { score, points, outline } }
    }

    #[test]
    fn parts_of_the_suspect_take_turns_and_the_tightest_outline_leads_each() {
        let poster = candidate(0, 300.0, [0.0, 25.0], 0..25);
        let whole = candidate(1, 20.0, [30.0, 40.0], 30..40);
        let crop = candidate(2, 25.0, [30.0, 34.0], 30..34);
        let wider = candidate(3, 22.0, [25.0, 48.0], 30..40);
        let chance = candidate(4, 2.0, [25.0, 30.0], 25..30);
        let candidates = [vec![chance, wider, crop, whole], vec![poster; 100]].concat();
        let order = order(candidates, [CELLS; 2]).iter().map(|it| it.id.0[0]).collect_vec();
        assert_eq!(order[..6], [0, 1, 3, 2, 0, 0]);
        assert_eq!((order.len(), order.last()), (104, Some(&4)));
    }
}
