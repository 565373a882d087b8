//! Draws SVG charts for reports with `plotters`. See [`Figure`].

use std::ops::Range;

use maud::{Html, html};
use plotters::coord::Shift;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged};
use plotters::coord::types::RangedCoordf64;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
pub use plotters::style::RGBColor as Colour;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::frame::shortened;

/// A colour-blind safe palette, based on Okabe and Ito, "Color Universal Design", 2008.
pub mod colours {
    use super::Colour;

    /// For axes, grid lines and reference lines.
    pub const GREY: Colour = Colour(0x7b, 0x82, 0x8b);
    /// For the main series.
    pub const BLUE: Colour = Colour(0x00, 0x72, 0xb2);
    /// Vermilion, for points that need attention.
    pub const RED: Colour = Colour(0xd5, 0x5e, 0x00);
    /// Bluish green, for a further series.
    pub const GREEN: Colour = Colour(0x00, 0x9e, 0x73);
    /// Reddish purple, which also marks the events of a figure.
    pub const PURPLE: Colour = Colour(0xb5, 0x5c, 0x91);
    /// For a further series or a second reference line.
    pub const ORANGE: Colour = Colour(0xe6, 0x9f, 0x00);
}
use colours::{GREY, PURPLE};

/// A chart with its legend.
#[derive(Debug, Clone)]
pub struct Figure {
    /// The horizontal axis. Its label is below the plot.
    pub x: Axis,
    /// Its label is the title of the figure.
    pub y: Axis,
    /// Drawn in this order.
    pub series: Vec<Series>,
    /// Sorted by `x`.
    pub events: Vec<Event>,
}

/// The label, scale and range of an axis.
#[derive(Debug, Clone, Default)]
pub struct Axis {
    /// Text of the label, with the unit.
    pub label: String,
    /// True for a logarithmic axis, to base ten. Such an axis can show only positive values.
    pub log: bool,
    /// Labels for the values 0, 1, 2, ... If empty, the axis shows numbers.
    pub names: Vec<String>,
    /// Extends the range down to this value. The range always includes all data.
    pub min: Option<f64>,
    /// Extends the range up to this value.
    pub max: Option<f64>,
}

/// A set of points that are drawn in one colour and shape.
#[derive(Debug, Clone)]
pub struct Series {
    /// The text in the legend.
    pub name: String,
    /// Usually one of [`colours`].
    pub colour: Colour,
    /// Whether the points are joined or drawn as dots.
    pub style: SeriesStyle,
    /// Pairs of x and y. A y that is not finite, or not positive on a logarithmic axis, leaves a
    /// gap in the line.
    pub points: Vec<(f64, f64)>,
}

/// How a series is drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeriesStyle {
    /// A line through the points, in their order.
    Line,
    /// A line, with the area below it lightly filled.
    Area,
    /// A small dot for each point, without a line.
    Dots,
    /// Larger dots, for a few points that must stand out.
    LargeDots,
}

/// A dashed vertical line, with a label above the plot.
#[derive(Debug, Clone)]
pub struct Event {
    /// The position, in the unit of the x axis.
    pub x: f64,
    /// Refers to a row of a table. It stands alone if the descriptions do not fit.
    pub number: usize,
    /// A few words that follow the number in the label.
    pub description: String,
}

/// One CSS pixel in the units of the view box, which all lengths below use. `plotters` rounds to
/// them.
const PX: i32 = 4;
/// The width of the page's text on a desktop, and on a phone.
const WIDE: i32 = 896 * PX;
const NARROW: i32 = 358 * PX;
const HEIGHT: i32 = 240 * PX;
/// The labels of the events are above the plot, in this margin.
const TOP_MARGIN: i32 = 22 * PX;
const RIGHT_MARGIN: i32 = 16 * PX;
const X_LABELS_HEIGHT: i32 = 42 * PX;
const Y_LABELS_WIDTH: i32 = 52 * PX;
const X_TICK_PITCH_MIN: i32 = 50 * PX;
const Y_TICKS_MAX: usize = 7;
/// `plotters` divides this by 1.24, so the text is 12 pixels high.
const FONT_SIZE: i32 = 15 * PX;
/// A little more than the width of a character in a monospace font of that size.
const CHAR_WIDTH: i32 = 30;
/// Factor by which the y axis exceeds the largest value.
const HEADROOM: f64 = 1.05;

type DrawResult = Result<(), DrawingAreaErrorKind<std::io::Error>>;
type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<AxisScale, AxisScale>>;

impl Axis {
    /// Returns a linear axis that begins at 0.
    pub fn from_zero(label: impl Into<String>) -> Self {
        Self { label: label.into(), min: Some(0.0), ..Self::default() }
    }

    /// Returns a base-10 logarithmic axis.
    pub fn logarithmic(label: impl Into<String>) -> Self {
        Self { label: label.into(), log: true, ..Self::default() }
    }

    /// Returns an axis with names at x = 0, 1, 2, ...
    pub fn categorical(label: impl Into<String>, names: Vec<String>) -> Self {
        let min = Some(-0.6);
        let max = Some(names.len().max(1) as f64 - 0.4);
        Self { label: label.into(), names, min, max, ..Self::default() }
    }

    fn can_show(&self, value: f64) -> bool {
        value.is_finite() && (!self.log || value > 0.0)
    }

    /// Returns a scale that covers all `values`.
    fn scale(&self, values: impl Iterator<Item = f64>) -> AxisScale {
        let mut low = f64::INFINITY;
        let mut high = f64::NEG_INFINITY;
        for value in values.chain(self.min).chain(self.max).filter(|value| self.can_show(*value)) {
            low = low.min(value);
            high = high.max(value);
        }
        if low > high {
            low = 1.0;
            high = 2.0;
        }
        if self.log {
            // Leave some space, and show at least one decade.
            high = (high * 1.3).max(low * 10.0);
            low /= 1.3;
        } else if low == high {
            high += 1.0;
        }
        AxisScale { low, high, log: self.log, names: self.names.len() }
    }

    /// Returns the label at `value`, for an axis that is `length` long.
    fn tick_label(&self, value: f64, length: i32) -> String {
        match self.names.get(value as usize) {
            Some(name) => {
                let chars = (length / CHAR_WIDTH) as usize / self.names.len();
                shortened(name, chars.saturating_sub(2))
            }
            // Round to six decimals to remove floating-point noise.
            None => ((value * 1e6).round() / 1e6).to_string(),
        }
    }
}

/// The range of an axis, and its ticks.
struct AxisScale {
    low: f64,
    high: f64,
    log: bool,
    /// Number of categories, or 0 for a numeric axis.
    names: usize,
}

impl Ranged for AxisScale {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn range(&self) -> Range<f64> {
        self.low..self.high
    }

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        let project = |value: f64| if self.log { value.ln() } else { value };
        RangedCoordf64::from(project(self.low)..project(self.high)).map(&project(*value), limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        if self.names > 0 {
            return (0..self.names).map(|index| index as f64).collect();
        }
        if !self.log {
            return RangedCoordf64::from(self.range()).key_points(hint);
        }
        let first = self.low.log10().floor() as i32;
        let last = self.high.log10() as i32;
        let ticks = |factors: &[f64]| -> Vec<f64> {
            let decade = |power| factors.iter().map(move |factor| factor * 10f64.powi(power));
            (first..=last).flat_map(decade).filter(|tick| self.range().contains(tick)).collect()
        };
        let fine = ticks(&[1.0, 2.0, 5.0]);
        if fine.len() <= hint.bold_points() { fine } else { ticks(&[1.0]) }
    }
}

impl Figure {
    /// Returns the title, the legend, and the plot in two widths, of which the page's style shows
    /// one. All text is escaped.
    pub fn html(&self) -> Html {
        html! {
            div class="legend" {
                strong { (self.y.label) }
                @for series in &self.series {
                    @let (red, green, blue) = series.colour.rgb();
                    span { span style=(format!("color: rgb({red}, {green}, {blue})")) { "● " } (series.name) }
                }
            }
            div class="plot wide" { (Html::from_already_escaped(self.svg(WIDE))) }
            div class="plot narrow" { (Html::from_already_escaped(self.svg(NARROW))) }
        }
    }

    fn svg(&self, width: i32) -> String {
        let mut text = String::new();
        let backend = SVGBackend::with_string(&mut text, (width as u32, HEIGHT as u32));
        self.draw(backend.into_drawing_area(), width).expect("cannot fail in memory");
        // Without a fixed size, the chart fills the width of the page.
        text.replacen(&format!("width=\"{width}\" height=\"{HEIGHT}\" "), "", 1)
    }

    fn draw(&self, root: DrawingArea<SVGBackend<'_>, Shift>, width: i32) -> DrawResult {
        let points = self.series.iter().flat_map(|series| &series.points);
        let xs = points.clone().map(|(x, _)| *x).chain(self.events.iter().map(|event| event.x));
        let ys = points.map(|(_, y)| *y * HEADROOM);
        let mut chart = ChartBuilder::on(&root)
            .margin_top(TOP_MARGIN)
            .margin_right(RIGHT_MARGIN)
            .x_label_area_size(X_LABELS_HEIGHT)
            .y_label_area_size(Y_LABELS_WIDTH)
            .build_cartesian_2d(self.x.scale(xs), self.y.scale(ys))?;
        let plot_width = width - Y_LABELS_WIDTH - RIGHT_MARGIN;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .set_all_tick_mark_size(3 * PX)
            .bold_line_style(GREY.mix(0.25).stroke_width(3))
            .axis_style(GREY.stroke_width(3))
            .label_style(("sans-serif", FONT_SIZE))
            .x_desc(&self.x.label)
            .x_labels((plot_width / X_TICK_PITCH_MIN) as usize)
            .y_labels(Y_TICKS_MAX)
            .x_label_formatter(&|value| self.x.tick_label(*value, plot_width))
            .y_label_formatter(&|value| self.y.tick_label(*value, plot_width))
            .draw()?;
        let ys = chart.y_range();
        for event in &self.events {
            let line = [(event.x, ys.end), (event.x, ys.start)];
            let line = DashedPathElement::new(line, 4 * PX, 3 * PX, PURPLE.stroke_width(5));
            chart.plotting_area().draw(&line)?;
        }
        for series in &self.series {
            series.draw(&mut chart, &self.y)?;
        }
        let font = ("monospace", FONT_SIZE).into_font();
        let style = TextStyle::from(font).pos(Pos::new(HPos::Left, VPos::Center));
        for label in labels(&self.events, width, |x| chart.backend_coord(&(x, ys.end)).0) {
            root.draw_text(&label.text, &style, (label.span.start, TOP_MARGIN / 2))?;
        }
        root.present()
    }
}

/// The label of an event, and the part of the figure's width that it takes.
struct Label {
    text: String,
    span: Range<i32>,
}

/// Centres a label on each event, in one row that is `width` long. `position` maps an x to that
/// row. If the descriptions do not all fit, returns the numbers, without those that would overlap.
fn labels(events: &[Event], width: i32, position: impl Fn(f64) -> i32) -> Vec<Label> {
    let place = |text: fn(&Event) -> String| {
        let mut placed: Vec<Label> = Vec::new();
        for event in events {
            let text = text(event);
            let length = CHAR_WIDTH * text.chars().count() as i32;
            let start = (position(event.x) - length / 2).min(width - length);
            if start >= placed.last().map_or(0, |last| last.span.end + CHAR_WIDTH) {
                placed.push(Label { text, span: start..start + length });
            }
        }
        placed
    };
    let described = place(|event| format!("{}: {}", event.number, event.description));
    if described.len() == events.len() {
        described
    } else {
        place(|event| event.number.to_string())
    }
}

impl Series {
    fn draw(&self, chart: &mut Chart<'_, '_>, axis: &Axis) -> DrawResult {
        let line = self.colour.stroke_width(6);
        for run in self.points.split(|(_, y)| !axis.can_show(*y)) {
            let run = run.iter().copied();
            if self.style == SeriesStyle::Area {
                chart.draw_series(AreaSeries::new(run.clone(), 0.0, self.colour.mix(0.16)))?;
            }
            if self.style == SeriesStyle::LargeDots {
                chart.draw_series(run.map(|at| Circle::new(at, 26, self.colour.filled())))?;
            } else if self.style == SeriesStyle::Dots {
                chart.draw_series(run.map(|at| Circle::new(at, 12, self.colour.filled())))?;
            } else {
                chart.draw_series(LineSeries::new(run, line))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;

    use super::*;

    fn events(xs: impl IntoIterator<Item = i32>, description: &str) -> Vec<Event> {
        let event =
            |(number, x)| Event { x: f64::from(x), number, description: description.to_owned() };
        (1..).zip(xs).map(event).collect()
    }

    #[test]
    fn labels_stay_inside_and_do_not_overlap() {
        for pitch in [1, 40, 100, 600] {
            for description in ["crash", &"n".repeat(64)] {
                let events = events((Y_LABELS_WIDTH..NARROW).step_by(pitch), description);
                let labels = labels(&events, NARROW, |x| x as i32);
                assert!(labels[0].span.start >= 0 && labels.last().unwrap().span.end <= NARROW);
                assert!(labels.iter().tuple_windows().all(|(a, b)| a.span.end < b.span.start));
                assert!(pitch < 100 || labels.len() == events.len(), "{pitch}");
            }
        }
    }

    #[test]
    fn figure_without_values_is_drawn_and_its_text_is_escaped() {
        let figure = Figure {
            x: Axis::from_zero("Seconds"),
            y: Axis::logarithmic("<b>"),
            series: Vec::new(),
            events: events([1], "<b>"),
        };
        let html = figure.html().into_string();
        assert!(html.contains("1: &lt;b&gt;") && !html.contains("<b>"), "{html}");
    }

    #[test]
    fn logarithmic_axes_have_ticks_at_1_2_and_5() {
        let scale = Axis::logarithmic("").scale([0.8, 25.0].into_iter());
        assert_eq!(scale.key_points(10), [1.0, 2.0, 5.0, 10.0, 20.0]);
        let names = Axis::categorical("", vec!["crash".into(), "freeze".into()]);
        let ticks = names.scale([].into_iter()).key_points(10);
        let labels: Vec<String> =
            ticks.into_iter().map(|tick| names.tick_label(tick, WIDE)).collect();
        assert_eq!(labels, ["crash", "freeze"]);
    }
}
