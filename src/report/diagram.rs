//! Draws a failover as a space-time diagram (Lamport, "Time, clocks, and the ordering of events in
//! a distributed system", 1978).
//!
//! Each node has a lane, and time runs downwards. Time is not to scale: an election takes a few
//! milliseconds, and the wait before it may take a hundred times as long. Instead, each moment gets
//! the room that its labels need.

use itertools::Itertools as _;
use maud::{Html, html};
use stegcluster_api::failover::{
    Arrow, ArrowKind, Lane, LaneState, Pause, PauseSource, Span, Step, Timeline, format_ms,
};
use stegcluster_api::ident::NodeName;

use super::frame::shortened;

// All lengths are in the units of the SVG's view box, in which the text is 11 high.
const TIME_RIGHT_X: i32 = 52;
const FIRST_LANE_X: i32 = 108;
const LANE_PITCH: i32 = 142;
/// More than three lanes stand closer together, so that the diagram need not shrink as much.
const CLOSE_LANE_PITCH: i32 = 128;
const LANE_WIDTH: i32 = 64;
/// From the middle of the last lane to the edge. The label of the pause is there.
const RIGHT_MARGIN: i32 = 68;
/// The summary and the names of the nodes are above this.
const LANES_TOP_Y: i32 = 44;
const FOOTER_HEIGHT: i32 = 22;
const LINE_HEIGHT: i32 = 12;
/// The room for the two lines that name a state.
const STATE_HEIGHT: i32 = 30;
const MARK_HEIGHT: i32 = 18;
const MARK_WIDTH_PER_CHAR: i32 = 6;
const GAP_MIN: i32 = 5;
const ARROW_HEAD: f64 = 7.0;
/// A failed probe ends this far before the lane of its leader.
const PROBE_SHORTFALL: i32 = 8;
/// With an ellipsis, so many characters of a monospace font fit into `CLOSE_LANE_PITCH`.
const NAME_CHARS_MAX: usize = 15;

/// The colour behind labels. A dark page overrides it for the class `halo`.
const PAPER: &str = "#fff";
const PAUSE_COLOUR: &str = "#e69f00";

/// Returns `timeline` as an `<svg>` element without styles, whose text is escaped. Lines and text
/// have the colour of the surrounding text.
///
/// For a replay, each step has an element of the class `step`. Its `data-y` is the height in the
/// view box up to which the diagram shows that step. The replay shows the texts of the classes
/// `summary` and `node` apart from the lanes.
pub fn diagram(timeline: &Timeline) -> Html {
    let layout = Layout::new(timeline);
    let width = layout.width;
    let height = layout.bottom_y + FOOTER_HEIGHT;
    let summary = summary(timeline);
    html! {
        svg class="diagram" xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (width) " " (height) }
            width=(width) height=(height) font-size="11" fill="currentColor" role="img"
            aria-label={ "Space-time diagram of a failover. " (summary) } {
            text class="summary" x=(width / 2) y=(LINE_HEIGHT) text-anchor="middle" font-size="12" font-weight="700" { (summary) }
            @for pause in &timeline.pauses { (layout.pause(*pause, timeline.pause_source)) }
            @for lane in &timeline.lanes { (layout.lane(lane)) }
            (layout.steps(&timeline.steps))
            @for arrow in &timeline.arrows { (layout.arrow(arrow)) }
            @for lane in &timeline.lanes { (layout.states(lane)) }
            @for label in arrow_labels(&timeline.arrows) { (layout.arrow_label(label)) }
            @for step in &timeline.steps { (layout.mark(step)) }
            text x=(width / 2) y=(height - GAP_MIN) text-anchor="middle" font-size="10" {
                "Time runs downwards from the fault, and is not to scale."
            }
        }
    }
}

fn summary(timeline: &Timeline) -> String {
    let times = timeline.times;
    let elected = times.elected_ms.map(|ms| format!("Elected after {}.", format_ms(ms)));
    let pause = match timeline.first_commit_ms() {
        Some(ms) => Some(format!("First commit after {}.", format_ms(ms))),
        None => times.pause_ms.map(|ms| format!("Writes paused for {}.", format_ms(ms))),
    };
    elected.into_iter().chain(pause).join(" ")
}

/// The label of an arrow.
#[derive(Debug, Clone, Copy)]
struct ArrowLabel<'a> {
    arrow: &'a Arrow,
    /// The number of labels below this one, whose arrows begin at the same moment.
    line: i32,
}

/// Labels only the first of a node's failed probes. Of the messages of one kind that a node sends
/// at once, it labels only one.
fn arrow_labels(arrows: &[Arrow]) -> Vec<ArrowLabel<'_>> {
    let mut labels: Vec<ArrowLabel<'_>> = Vec::new();
    for arrow in arrows {
        let earlier = labels.iter().map(|label| label.arrow);
        let is_simultaneous = |other: &Arrow| other.sent_ms == arrow.sent_ms;
        let mut alike = earlier.clone().filter(|it| it.from == arrow.from && it.kind == arrow.kind);
        if !alike.any(|it| arrow.kind == ArrowKind::FailedProbe || is_simultaneous(it)) {
            let line = earlier.filter(|it| is_simultaneous(it)).count() as i32;
            labels.push(ArrowLabel { arrow, line });
        }
    }
    labels
}

/// A moment at which something is drawn.
#[derive(Debug, Clone, Copy)]
struct Row {
    at_ms: f64,
    /// The room that its labels need above and below its line.
    above: i32,
    below: i32,
    /// The room for a mark, which is above those labels.
    mark: i32,
    y: i32,
}

/// Where the nodes and the moments are.
struct Layout<'a> {
    nodes: Vec<&'a NodeName>,
    /// Sorted by time, with one row for each time.
    rows: Vec<Row>,
    lane_pitch: i32,
    width: i32,
    bottom_y: i32,
}

impl<'a> Layout<'a> {
    fn new(timeline: &'a Timeline) -> Self {
        let row = |at_ms, above, below| Row { at_ms, above, below, mark: 0, y: 0 };
        let mut rows: Vec<Row> =
            timeline.pauses.iter().map(|it| row(it.from_ms, GAP_MIN, 0)).collect();
        for step in &timeline.steps {
            rows.push(match step.mark {
                Some(_) => Row { mark: MARK_HEIGHT, ..row(step.at_ms, GAP_MIN, 0) },
                None => row(step.at_ms, LINE_HEIGHT, 0),
            });
        }
        let changes =
            timeline.lanes.iter().flat_map(|lane| &lane.spans).filter_map(|it| it.from_ms);
        rows.extend(changes.map(|ms| row(ms, GAP_MIN, STATE_HEIGHT)));
        let ends = timeline.arrows.iter().flat_map(|it| [it.sent_ms, it.arrived_ms]);
        rows.extend(ends.map(|ms| row(ms, GAP_MIN, 0)));
        for ArrowLabel { arrow, line } in arrow_labels(&timeline.arrows) {
            rows.push(row(arrow.sent_ms, (line + 1) * LINE_HEIGHT + GAP_MIN, 0));
        }
        rows.sort_by(|a, b| a.at_ms.total_cmp(&b.at_ms));
        rows.dedup_by(|row, kept| {
            let is_same = row.at_ms == kept.at_ms;
            if is_same {
                kept.above = kept.above.max(row.above);
                kept.mark = kept.mark.max(row.mark);
                kept.below = kept.below.max(row.below);
            }
            is_same
        });
        let mut y = LANES_TOP_Y + STATE_HEIGHT;
        for row in &mut rows {
            row.y = y + row.mark + row.above;
            y = row.y + row.below;
        }
        let nodes: Vec<&NodeName> = timeline.lanes.iter().map(|lane| &lane.node).collect();
        let lane_pitch = if nodes.len() > 3 { CLOSE_LANE_PITCH } else { LANE_PITCH };
        // The summary needs the width of three lanes.
        let width = FIRST_LANE_X + (nodes.len().max(3) as i32 - 1) * lane_pitch + RIGHT_MARGIN;
        Self { nodes, rows, lane_pitch, width, bottom_y: y + LINE_HEIGHT }
    }

    fn x(&self, node: &NodeName) -> i32 {
        FIRST_LANE_X
            + self.nodes.iter().position(|it| *it == node).unwrap_or(0) as i32 * self.lane_pitch
    }

    fn row(&self, at_ms: f64) -> Option<&Row> {
        self.rows.iter().find(|row| row.at_ms >= at_ms)
    }

    fn y(&self, at_ms: f64) -> i32 {
        self.row(at_ms).map_or(self.bottom_y, |row| row.y)
    }

    fn pause(&self, pause: Pause, source: PauseSource) -> Html {
        let label = match source {
            PauseSource::Probe => "pause in writes",
            PauseSource::FirstCommit => "until the first commit",
        };
        let top = self.y(pause.from_ms);
        let bottom = self.y(pause.to_ms);
        let label_y = top.midpoint(bottom).min(self.bottom_y - STATE_HEIGHT);
        let left = TIME_RIGHT_X + GAP_MIN;
        html! {
            rect class="pause" x=(left) y=(top) width=(self.width - left) height=(bottom - top)
                fill=(PAUSE_COLOUR) fill-opacity="0.2" {}
            text transform={ "translate(" (self.width - LINE_HEIGHT) " " (label_y) ") rotate(90)" }
                text-anchor="middle" font-weight="700" { (label) }
        }
    }

    /// Returns the spans of `lane` that have a height, each with its top and bottom.
    fn spans(&self, lane: &Lane) -> Vec<(Span, (i32, i32))> {
        let tops = lane.spans.iter().map(|it| it.from_ms.map_or(LANES_TOP_Y, |ms| self.y(ms)));
        let edges = tops.chain([self.bottom_y]).tuple_windows::<(i32, i32)>();
        lane.spans.iter().copied().zip(edges).filter(|(_, (top, bottom))| top < bottom).collect()
    }

    fn lane(&self, lane: &Lane) -> Html {
        let x = self.x(&lane.node);
        html! {
            text class="node" x=(x) y=(LANES_TOP_Y - GAP_MIN) text-anchor="middle" font-family="monospace"
                font-size="13" font-weight="700" {
                (shortened(lane.node.as_str(), NAME_CHARS_MAX))
            }
            @for (span, (top, bottom)) in self.spans(lane) {
                rect class={ "span " (span.state) } x=(x - LANE_WIDTH / 2) y=(top) width=(LANE_WIDTH)
                    height=(bottom - top - 1) rx="3" fill=(colour(span.state)) {}
            }
        }
    }

    /// Names the states of `lane`. The outline of a name hides the arrows that cross it.
    fn states(&self, lane: &Lane) -> Html {
        let x = self.x(&lane.node);
        html! {
            @for (span, (top, _)) in self.spans(lane) {
                g class={ "state " (span.state) } fill=(PAPER) text-anchor="middle" stroke=(colour(span.state)) stroke-width="3"
                    stroke-linejoin="round" paint-order="stroke" {
                    text x=(x) y=(top + LINE_HEIGHT) font-size="10.5" font-weight="700" { (span.state) }
                    text x=(x) y=(top + 2 * LINE_HEIGHT) { "term " (span.term) }
                }
            }
        }
    }

    /// Draws the time of each step.
    fn steps(&self, steps: &[Step]) -> Html {
        let reach = |step: &Step| {
            self.row(step.at_ms).map_or(self.bottom_y, |it| it.y + it.below.max(GAP_MIN))
        };
        html! {
            @for step in steps { g class="step" data-y=(reach(step)) {} }
            @for step in steps.iter().dedup_by(|a, b| a.at_ms == b.at_ms) {
                @let y = self.y(step.at_ms);
                text x=(TIME_RIGHT_X) y=(y + 3) text-anchor="end" font-size="10" { (format_ms(step.at_ms)) }
                line x1=(TIME_RIGHT_X + 2) x2=(FIRST_LANE_X - LANE_WIDTH / 2) y1=(y) y2=(y) stroke="currentColor"
                    stroke-opacity="0.35" {}
            }
        }
    }

    /// Returns 1 if `arrow` points to the right, and otherwise -1.
    fn direction(&self, arrow: &Arrow) -> i32 {
        (self.x(&arrow.to) - self.x(&arrow.from)).signum()
    }

    fn start(&self, arrow: &Arrow) -> (i32, i32) {
        (self.x(&arrow.from) + self.direction(arrow) * LANE_WIDTH / 2, self.y(arrow.sent_ms))
    }

    fn arrow(&self, arrow: &Arrow) -> Html {
        let has_failed = arrow.kind == ArrowKind::FailedProbe;
        let shortfall = if has_failed { PROBE_SHORTFALL } else { 0 };
        let (x1, y1) = self.start(arrow);
        let x2 = self.x(&arrow.to) - self.direction(arrow) * (LANE_WIDTH / 2 + shortfall);
        let y2 = self.y(arrow.arrived_ms);
        let degrees = f64::from(y2 - y1).atan2(f64::from(x2 - x1)).to_degrees();
        let head = if has_failed {
            "M-3 -3L3 3M-3 3L3 -3".to_owned()
        } else {
            format!("M0 0L-{ARROW_HEAD} -3L-{ARROW_HEAD} 3Z")
        };
        let width = if arrow.kind == ArrowKind::Vote { "2.5" } else { "1.2" };
        html! {
            g class="arrow" stroke="currentColor" stroke-width=(width) {
                circle cx=(x1) cy=(y1) r="1.5" {}
                line x1=(x1) y1=(y1) x2=(x2) y2=(y2) stroke-dasharray=[has_failed.then_some("3 3")] {}
                path d=(head) transform=(format!("translate({x2} {y2}) rotate({degrees:.0})")) {}
            }
        }
    }

    fn arrow_label(&self, ArrowLabel { arrow, line }: ArrowLabel<'_>) -> Html {
        let (x, y) = self.start(arrow);
        let direction = self.direction(arrow);
        let anchor = if direction > 0 { "start" } else { "end" };
        html! {
            text class="halo" x=(x + 3 * direction) y=(y - 4 - line * LINE_HEIGHT) text-anchor=(anchor) font-size="10"
                stroke=(PAPER) stroke-width="2.5" paint-order="stroke" font-weight=[(arrow.kind == ArrowKind::Vote).then_some("700")] {
                (words(arrow.kind))
            }
        }
    }

    fn mark(&self, step: &Step) -> Html {
        let (Some(node), Some(mark)) = (&step.node, &step.mark) else { return html! {} };
        let x = self.x(node);
        let y = self.row(step.at_ms).map_or(self.bottom_y, |row| row.y - row.above + GAP_MIN);
        let width = MARK_WIDTH_PER_CHAR * (mark.chars().count() as i32 + 2);
        html! {
            rect class="mark" x=(x - width / 2) y=(y - MARK_HEIGHT) width=(width) height=(MARK_HEIGHT)
                rx=(MARK_HEIGHT / 2) fill=(PAPER) stroke="#22262b" {}
            text x=(x) y=(y - GAP_MIN) text-anchor="middle" fill="#22262b" font-size="10" font-weight="700" { (mark) }
        }
    }
}

/// Returns the colour that the dashboard's table and ring give to `state`. White text on it has a
/// contrast of at least 4.5.
fn colour(state: LaneState) -> &'static str {
    match state {
        LaneState::Leader => "#443bc4",
        LaneState::Candidate => "#845100",
        LaneState::Follower => "#555d70",
        LaneState::Stopping | LaneState::Silent | LaneState::Down => "#b3242b",
    }
}

/// Returns what the sender of a message says.
fn words(kind: ArrowKind) -> &'static str {
    match kind {
        ArrowKind::FailedProbe => "are you there?",
        ArrowKind::SuspicionPoll => "leader dead?",
        ArrowKind::Agreement => "yes, dead",
        ArrowKind::Transfer => "take over",
        ArrowKind::VoteRequest => "vote for me?",
        ArrowKind::Vote => "my vote",
        ArrowKind::Denial => "no vote",
        ArrowKind::FirstEntry => "first entry",
        ArrowKind::Acknowledgement => "stored",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_of_one_moment_get_a_line_each_and_a_broadcast_gets_one_label() {
        let arrow = |from: &str, to: &str, kind| Arrow {
            from: from.parse().unwrap(),
            to: to.parse().unwrap(),
            kind,
            sent_ms: 1.0,
            arrived_ms: 2.0,
        };
        let arrows = [
            arrow("n1", "n2", ArrowKind::FirstEntry),
            arrow("n1", "n3", ArrowKind::FirstEntry),
            arrow("n2", "n1", ArrowKind::Vote),
        ];
        assert_eq!(arrow_labels(&arrows).iter().map(|it| it.line).collect_vec(), [0, 1]);
    }
}
