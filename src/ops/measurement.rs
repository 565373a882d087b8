//! A failover as the reports of `kill-leader`, the drill and `bench` have it.

use serde::{Serialize, Serializer};
use stegcluster_api::failover::{Arrow, Lane, Step, Timeline, Times};

/// The timeline of a fault. There is none if the nodes' histories lack its election.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Measurement(pub Option<Timeline>);

impl Measurement {
    /// Returns the three times.
    pub fn times(&self) -> Times {
        self.0.as_ref().map(|timeline| timeline.times).unwrap_or_default()
    }

    /// Returns the steps, sorted by time.
    pub fn steps(&self) -> &[Step] {
        self.0.as_ref().map_or(&[], |timeline| &timeline.steps)
    }
}

impl Serialize for Measurement {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            #[serde(flatten)]
            times: Times,
            timeline: &'a [Step],
            lanes: &'a [Lane],
            arrows: &'a [Arrow],
        }
        let fields = Fields {
            times: self.times(),
            timeline: self.steps(),
            lanes: self.0.as_ref().map_or(&[], |timeline| &timeline.lanes),
            arrows: self.0.as_ref().map_or(&[], |timeline| &timeline.arrows),
        };
        fields.serialize(serializer)
    }
}

/// The name of a time in JSON, and how to read it.
type NamedTime = (&'static str, fn(Times) -> Option<f64>);

/// The three times of a failover.
pub const TIMES: [NamedTime; 3] = [
    ("elected_ms", |times| times.elected_ms),
    ("pause_ms", |times| times.pause_ms),
    ("caught_up_ms", |times| times.caught_up_ms),
];
