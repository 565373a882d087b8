//! Plots the requests of a run over time, with its faults.

use maud::{Html, html};
use stegcluster_ops::load::series::TimeBucket;
use stegcluster_report::plot::{Axis, Colour, Event, Figure, Series, SeriesStyle, colours};

/// What a chart shows.
pub(super) struct Chart<'a> {
    /// Contiguous, from the start of the run to its end.
    pub buckets: &'a [TimeBucket],
    /// The rate of an open loop, in requests per second.
    pub rate_rps: Option<f64>,
    /// Their x is in seconds since the start of the run.
    pub events: Vec<Event>,
}

impl Chart<'_> {
    pub fn html(&self) -> Html {
        html! {
            figure {
                (self.throughput().html())
                (self.latency().html())
                @if !self.events.is_empty() {
                    figcaption { "Each dashed line is a numbered row of the table below." }
                }
            }
        }
    }

    fn throughput(&self) -> Figure {
        let succeeded = self.rates(|bucket| bucket.ok);
        let mut series = vec![self.steps("ok", colours::BLUE, SeriesStyle::Area, succeeded)];
        if self.buckets.iter().any(|bucket| bucket.failed > 0) {
            let failed = self.rates(|bucket| bucket.failed);
            series.push(self.steps("failed", colours::RED, SeriesStyle::Area, failed));
        }
        if let Some(rate) = self.rate_rps {
            series.insert(
                0,
                self.steps("due", colours::GREY, SeriesStyle::Line, std::iter::repeat(rate)),
            );
        }
        self.figure(Axis::from_zero("Requests per second"), series)
    }

    fn latency(&self) -> Figure {
        // A bucket without responses is NaN, which leaves a gap in the line.
        let line = |name, colour, ms: fn(&TimeBucket) -> Option<f64>| {
            let values = self.buckets.iter().map(|bucket| ms(bucket).unwrap_or(f64::NAN));
            self.steps(name, colour, SeriesStyle::Line, values)
        };
        let series = vec![
            line("max", colours::ORANGE, |bucket| bucket.max_ms),
            line("p50", colours::GREEN, |bucket| bucket.p50_ms),
        ];
        self.figure(Axis::logarithmic("Latency in ms (logarithmic)"), series)
    }

    fn figure(&self, y: Axis, series: Vec<Series>) -> Figure {
        Figure {
            x: Axis::from_zero("Seconds since the start"),
            y,
            series,
            events: self.events.clone(),
        }
    }

    /// Returns `count` per second for each bucket. If the last bucket is less than half as long as
    /// the others, it is too short for a rate of its own, and includes the bucket before it.
    fn rates(&self, count: fn(&TimeBucket) -> u64) -> impl Iterator<Item = f64> {
        let buckets = self.buckets;
        (0..buckets.len()).map(move |index| {
            let is_short = buckets[index].length_s < buckets[0].length_s / 2.0;
            let first = if is_short { index - 1 } else { index };
            let window = &buckets[first..=index];
            let length_s: f64 = window.iter().map(|bucket| bucket.length_s).sum();
            window.iter().map(count).sum::<u64>() as f64 / length_s
        })
    }

    /// Returns a series that holds each of `values` for the length of its bucket.
    fn steps(
        &self,
        name: &str,
        colour: Colour,
        style: SeriesStyle,
        values: impl Iterator<Item = f64>,
    ) -> Series {
        let steps = self.buckets.iter().zip(values);
        let points = steps.flat_map(|(it, y)| [(it.t_s, y), (it.t_s + it.length_s, y)]).collect();
        Series { name: name.into(), colour, style, points }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_covers_the_whole_run_and_its_short_last_bucket_does_not_dip() {
        let bucket = |t_s, length_s, ok| TimeBucket { t_s, length_s, ok, ..TimeBucket::default() };
        let buckets = [bucket(0.0, 1.0, 100), bucket(1.0, 0.25, 25)];
        let chart = Chart { buckets: &buckets, rate_rps: None, events: Vec::new() };
        assert_eq!(
            chart.throughput().series[0].points,
            [(0.0, 100.0), (1.0, 100.0), (1.0, 100.0), (1.25, 100.0)]
        );
    }
}
