//! Plots the requests of a run over time, with its faults and its new leaders. Begin with [`Chart`].

use stegcluster_ops::load::series::TimeBucket;
use stegcluster_report::plot::{
    Annotation, Axis, Colour, Figure, Panel, Series, SeriesStyle, colours,
};

/// With more events than this, their labels would cover the chart, so only their lines are drawn.
const LABELS_MAX: usize = 24;

/// What a chart shows.
pub(super) struct Chart<'a> {
    /// Contiguous, and all of the same length.
    pub buckets: &'a [TimeBucket],
    /// The length of a bucket, in seconds.
    pub bucket_s: f64,
    /// The rate of an open loop, in requests per second.
    pub rate_rps: Option<f64>,
    pub events: Vec<Event>,
}

/// Something that happened `t_s` seconds after the start of the run.
pub(super) struct Event {
    pub t_s: f64,
    pub kind: EventKind,
    pub label: String,
}

#[derive(Clone, Copy)]
pub(super) enum EventKind {
    Fault,
    NewLeader,
}

impl Chart<'_> {
    /// Returns an `<svg>` element, whose text is escaped.
    pub fn svg(&self) -> String {
        let figure = Figure {
            title: "Requests over time".to_owned(),
            subtitle:
                "A dashed line marks each fault (orange-red) and each elected leader (purple)."
                    .to_owned(),
            x: Axis { label: "Seconds since the start".to_owned(), ..Axis::default() },
            panels: vec![self.throughput(), self.latency()],
        };
        figure.svg()
    }

    fn throughput(&self) -> Panel {
        let mut panel = Panel::new(Axis::from_zero("Requests per second"));
        let rate = |count: u64| count as f64 / self.bucket_s;
        panel
            .series
            .push(self.series("succeeded", colours::BLUE, SeriesStyle::Area, |it| rate(it.ok)));
        if self.buckets.iter().any(|bucket| bucket.failed > 0) {
            panel
                .series
                .push(self.series("failed", colours::RED, SeriesStyle::Area, |it| rate(it.failed)));
        }
        if let Some(y) = self.rate_rps {
            let label = format!("due: {y} a second");
            panel.annotations.push(Annotation::Horizontal { y, label, colour: colours::GREY });
        }
        let has_labels = self.events.len() <= LABELS_MAX;
        for event in &self.events {
            panel.annotations.push(event.line(if has_labels { &event.label } else { "" }));
        }
        panel
    }

    fn latency(&self) -> Panel {
        let mut panel = Panel::new(Axis::logarithmic("Response time in ms (logarithmic)"));
        // A bucket without responses is NaN, which leaves a gap in the line.
        let line = |name, colour, ms: fn(&TimeBucket) -> Option<f64>| {
            self.series(name, colour, SeriesStyle::Line, |bucket| ms(bucket).unwrap_or(f64::NAN))
        };
        panel.series = vec![
            line("slowest", colours::ORANGE, |bucket| bucket.max_ms),
            line("median", colours::GREEN, |bucket| bucket.p50_ms),
        ];
        panel.annotations = self.events.iter().map(|event| event.line("")).collect();
        panel
    }

    fn series(
        &self,
        name: &str,
        colour: Colour,
        style: SeriesStyle,
        y: impl Fn(&TimeBucket) -> f64,
    ) -> Series {
        let points = self.buckets.iter().map(|it| (it.t_s + self.bucket_s / 2.0, y(it))).collect();
        Series { name: name.into(), colour, style, points }
    }
}

impl Event {
    fn line(&self, label: &str) -> Annotation {
        let colour = match self.kind {
            EventKind::Fault => colours::RED,
            EventKind::NewLeader => colours::PURPLE,
        };
        Annotation::Vertical { x: self.t_s, label: label.to_owned(), colour }
    }
}
