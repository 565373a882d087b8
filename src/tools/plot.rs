//! Draws SVG charts for reports with `plotters`. A chart has panels with lines, areas and dots over
//! one x axis, and marks with labels. Begin with [`Figure`].

use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged};
use plotters::coord::types::RangedCoordf64;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
pub use plotters::style::RGBColor as Colour;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// Colours that colour-blind people can tell apart (after Okabe and Ito, "Color Universal Design",
/// 2008).
pub mod colours {
    use super::Colour;

    pub const INK: Colour = Colour(0x22, 0x26, 0x2b);
    pub const GREY: Colour = Colour(0x6b, 0x72, 0x7b);
    pub const BLUE: Colour = Colour(0x00, 0x72, 0xb2);
    pub const RED: Colour = Colour(0xd5, 0x5e, 0x00);
    pub const GREEN: Colour = Colour(0x00, 0x9e, 0x73);
    pub const PURPLE: Colour = Colour(0xb5, 0x5c, 0x91);
    pub const ORANGE: Colour = Colour(0xe6, 0x9f, 0x00);
}
use colours::{GREY, INK};

/// A chart with one or more panels, one below the other, over the same x axis.
#[derive(Debug, Clone)]
pub struct Figure {
    pub title: String,
    /// A line below the title: what was run, and the most important results.
    pub subtitle: String,
    /// A small line at the bottom: the time and the program's version.
    pub footer: String,
    pub x: Axis,
    pub panels: Vec<Panel>,
}

/// One coordinate system of a figure.
#[derive(Debug, Clone)]
pub struct Panel {
    pub y: Axis,
    /// Height in proportion to the other panels.
    pub height: f32,
    /// Drawn in this order.
    pub series: Vec<Series>,
    pub marks: Vec<Mark>,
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
    /// The axis shows at least the values `from` and `to`, and all data. `None`: only the data
    /// count.
    pub from: Option<f64>,
    pub to: Option<f64>,
}

/// A set of points that are drawn in one colour and shape.
#[derive(Debug, Clone)]
pub struct Series {
    pub name: String,
    pub colour: Colour,
    pub shape: Shape,
    /// Pairs of x and y. A y that is not finite, or not positive on a logarithmic axis, leaves a
    /// gap in the line.
    pub points: Vec<(f64, f64)>,
}

/// How a series is drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Line,
    /// A line, with the area below it lightly filled.
    Area,
    Dots,
}

/// A labelled event or limit.
#[derive(Debug, Clone)]
pub enum Mark {
    /// An event, as a vertical dashed line.
    At { x: f64, label: String, colour: Colour },
    /// A limit, as a horizontal dashed line.
    Level { y: f64, label: String, colour: Colour },
}

impl Panel {
    pub fn new(y: Axis) -> Self {
        Self { y, height: 1.0, series: Vec::new(), marks: Vec::new() }
    }
}

/// Width and height of the SVG's `viewBox`. All other lengths use the same unit.
const SIZE: (u32, u32) = (3840, 2160);
const MARGIN: i32 = 106;
/// Height of a panel's heading, which contains the label and the legend.
const HEADING: i32 = 100;
/// Height of the x axis's labels, below the last panel.
const X_LABELS: i32 = 180;
/// Width of the y axis's labels.
const Y_LABELS: i32 = 130;
/// Height above the first panel, and below the last one.
const HEAD: i32 = 270;
const FOOT: i32 = 85;
/// The y axis is longer than the largest value by this factor, to leave room for the labels of
/// events.
const AIR: f64 = 1.12;
/// The labels of events are drawn in up to this many rows, so that they do not cover each other.
const LABEL_ROWS: i32 = 8;
const LABEL_HEIGHT: i32 = 50;
const GRID: Colour = Colour(0xe3, 0xe6, 0xea);
/// Browsers show an SVG with the first of these fonts that they have.
const FONT: &str = "Roboto, 'Helvetica Neue', Arial, sans-serif";

type Drawn = Result<(), DrawingAreaErrorKind<std::io::Error>>;
type Area<'a, Coordinates = Shift> = DrawingArea<SVGBackend<'a>, Coordinates>;
type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<Ruler, Ruler>>;

impl Axis {
    /// Returns a linear axis that begins at 0.
    pub fn from_zero(label: impl Into<String>) -> Self {
        Self { label: label.into(), from: Some(0.0), ..Self::default() }
    }

    pub fn logarithmic(label: impl Into<String>) -> Self {
        Self { label: label.into(), log: true, ..Self::default() }
    }

    /// Returns an axis with names at x = 0, 1, 2, ...
    pub fn of_names(label: impl Into<String>, names: Vec<String>) -> Self {
        let (from, to) = (Some(-0.6), Some(names.len().max(1) as f64 - 0.4));
        Self { label: label.into(), names, from, to, ..Self::default() }
    }

    fn can_show(&self, value: f64) -> bool {
        value.is_finite() && (!self.log || value > 0.0)
    }

    /// Returns a ruler that includes all `values`.
    fn ruler(&self, values: impl Iterator<Item = f64>) -> Ruler {
        let (mut low, mut high) = (f64::INFINITY, f64::NEG_INFINITY);
        for value in values.chain(self.from).chain(self.to).filter(|value| self.can_show(*value)) {
            (low, high) = (low.min(value), high.max(value));
        }
        if low > high {
            (low, high) = (1.0, 2.0);
        }
        if self.log {
            // Leave some space, and show at least one decade.
            (low, high) = (low / 1.3, (high * 1.3).max(low * 10.0));
        } else if low == high {
            high += 1.0;
        }
        Ruler { low, high, log: self.log, names: self.names.len() }
    }

    fn tick_label(&self, value: f64) -> String {
        match self.names.get(value as usize) {
            Some(name) => name.clone(),
            // Ticks are round numbers. Rounding to six decimals removes small calculation errors.
            None => ((value * 1e6).round() / 1e6).to_string(),
        }
    }
}

/// The range of an axis, and its ticks.
struct Ruler {
    low: f64,
    high: f64,
    log: bool,
    /// The number of names along the axis, if it has names.
    names: usize,
}

impl Ranged for Ruler {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn range(&self) -> Range<f64> {
        self.low..self.high
    }

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        let place = |value: f64| if self.log { value.ln() } else { value };
        RangedCoordf64::from(place(self.low)..place(self.high)).map(&place(*value), limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        if self.names > 0 {
            return (0..self.names).map(|number| number as f64).collect();
        }
        if !self.log {
            return RangedCoordf64::from(self.range()).key_points(hint);
        }
        let (first, last) = (self.low.log10().floor() as i32, self.high.log10() as i32);
        let factors: &[f64] = if last - first < 5 { &[1.0, 2.0, 5.0] } else { &[1.0] };
        let decade = |power| factors.iter().map(move |factor| factor * 10f64.powi(power));
        (first..=last).flat_map(decade).filter(|tick| self.range().contains(tick)).collect()
    }
}

impl Figure {
    /// Returns an `<svg>` element for a file or a web page. The element names its fonts but does
    /// not contain them.
    pub fn svg(&self) -> String {
        let mut text = String::new();
        self.draw(SVGBackend::with_string(&mut text, SIZE)).expect("memory can be drawn on");
        // Without a fixed size, the chart fills the width of the page.
        text.replacen(&format!("width=\"{}\" height=\"{}\" ", SIZE.0, SIZE.1), "", 1)
    }

    fn draw(&self, backend: SVGBackend<'_>) -> Drawn {
        let root = backend.into_drawing_area();
        root.fill(&WHITE)?;
        let (right, bottom) = (SIZE.0 as i32 - MARGIN, SIZE.1 as i32 - 55);
        write(&root, (MARGIN, 110), HPos::Left, &bold(98, INK), &self.title)?;
        write(&root, (MARGIN, 205), HPos::Left, &regular(58, GREY), &self.subtitle)?;
        write(&root, (right, bottom), HPos::Right, &regular(43, GREY), &self.footer)?;

        let shares: f32 = self.panels.iter().map(|panel| panel.height).sum();
        let mut below = root.margin(HEAD, FOOT, MARGIN, MARGIN);
        let height = (below.dim_in_pixel().1 as i32 - X_LABELS) as f32;
        for (number, panel) in self.panels.iter().enumerate() {
            let labels = if number + 1 == self.panels.len() { X_LABELS } else { 0 };
            let (area, rest) =
                below.split_vertically((height * panel.height / shares) as i32 + labels);
            self.panel(panel, &area, labels)?;
            below = rest;
        }
        root.present()
    }

    /// Draws a panel. `x_labels` is the height of the x axis's labels; 0 hides them.
    fn panel(&self, panel: &Panel, area: &Area<'_>, x_labels: i32) -> Drawn {
        let line = HEADING / 2;
        write(area, (0, line), HPos::Left, &bold(54, INK), &panel.y.label)?;
        let (mut right, legend) = (area.dim_in_pixel().0 as i32, regular(49, INK));
        for series in panel.series.iter().rev() {
            write(area, (right, line), HPos::Right, &legend, &series.name)?;
            right -= area.estimate_text_size(&series.name, &legend)?.0 as i32 + 36;
            area.draw(&Circle::new((right, line), 15, series.colour.filled()))?;
            right -= 80;
        }

        let all = self.panels.iter().flat_map(|panel| &panel.series);
        let xs = all.flat_map(|series| &series.points).map(|(x, _)| *x);
        let ys = panel.series.iter().flat_map(|series| &series.points).map(|(_, y)| *y * AIR);
        let levels = panel.marks.iter().filter_map(|mark| match mark {
            Mark::Level { y, .. } => Some(*y),
            Mark::At { .. } => None,
        });
        let mut chart = ChartBuilder::on(area)
            .margin_top(HEADING)
            .x_label_area_size(x_labels)
            .y_label_area_size(Y_LABELS)
            .build_cartesian_2d(self.x.ruler(xs), panel.y.ruler(ys.chain(levels)))?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .set_all_tick_mark_size(14)
            .bold_line_style(GRID.stroke_width(3))
            .axis_style(GREY.stroke_width(3))
            .label_style(regular(49, GREY))
            .axis_desc_style(regular(54, INK))
            .x_desc(&self.x.label)
            .x_label_formatter(&|place| self.x.tick_label(*place))
            .y_label_formatter(&|place| panel.y.tick_label(*place))
            .draw()?;
        for series in &panel.series {
            series.draw(&mut chart, &panel.y)?;
        }
        let mut labels = Vec::new();
        for mark in &panel.marks {
            mark.draw(chart.plotting_area(), &mut labels)?;
        }
        Ok(())
    }
}

impl Series {
    fn draw(&self, chart: &mut Chart<'_, '_>, axis: &Axis) -> Drawn {
        let line = self.colour.stroke_width(6);
        for run in self.points.split(|(_, y)| !axis.can_show(*y)) {
            let run = run.iter().copied();
            if self.shape == Shape::Area {
                chart.draw_series(AreaSeries::new(run.clone(), 0.0, self.colour.mix(0.16)))?;
            }
            if self.shape == Shape::Dots || run.len() == 1 {
                chart.draw_series(run.map(|at| Circle::new(at, 12, self.colour.filled())))?;
            } else {
                chart.draw_series(LineSeries::new(run, line))?;
            }
        }
        Ok(())
    }
}

impl Mark {
    /// Draws the mark, and adds its label to `labels`: the horizontal range of each label, and its
    /// distance from the top, in pixels.
    fn draw(
        &self,
        area: &Area<'_, Cartesian2d<Ruler, Ruler>>,
        labels: &mut Vec<(Range<i32>, i32)>,
    ) -> Drawn {
        let (xs, ys) = (area.get_x_range(), area.get_y_range());
        let (line, label, colour) = match self {
            Self::At { x, label, colour } => ([(*x, ys.end), (*x, ys.start)], label, colour),
            Self::Level { y, label, colour } => ([(xs.end, *y), (xs.start, *y)], label, colour),
        };
        area.draw(&DashedPathElement::new(line, 14, 12, colour.stroke_width(4)))?;
        let style = bold(46, *colour);
        let width = area.estimate_text_size(label, &style)?.0 as i32 + 16;
        let (left, top) = area.get_base_pixel();
        let (x, y) = area.map_coordinate(&line[0]);
        let (x, right) = (x - left, area.dim_in_pixel().0 as i32);
        // Draw the label to the right of `x` if there is room.
        let (range, text_x, side) = if x + width > right {
            (x - width..x, x - 16, HPos::Right)
        } else {
            (x..x + width, x + 16, HPos::Left)
        };
        let is_free = |y: &i32| {
            labels.iter().all(|(other, other_y)| {
                other.end <= range.start
                    || range.end <= other.start
                    || (y - other_y).abs() >= LABEL_HEIGHT
            })
        };
        let y = match self {
            Self::Level { .. } => y - top - 30,
            Self::At { .. } => {
                let mut rows = (0..LABEL_ROWS).map(|row| 30 + row * LABEL_HEIGHT);
                rows.find(is_free).unwrap_or(30)
            }
        };
        labels.push((range, y));
        write(&area.strip_coord_spec(), (text_x, y), side, &style, label)
    }
}

fn write(area: &Area<'_>, at: (i32, i32), side: HPos, style: &TextStyle<'_>, words: &str) -> Drawn {
    // plotters draws capital letters a little too high, so move the text down.
    area.draw_text(words, &style.pos(Pos::new(side, VPos::Center)), (at.0, at.1 + 8))
}

fn regular(size: u32, colour: Colour) -> TextStyle<'static> {
    (FONT, size).into_font().color(&colour)
}

fn bold(size: u32, colour: Colour) -> TextStyle<'static> {
    (FONT, size, FontStyle::Bold).into_font().color(&colour)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure() -> Figure {
        let series = |name: &str, shape, value: fn(f64) -> f64| Series {
            name: name.into(),
            colour: colours::BLUE,
            shape,
            points: (0..30).map(|t| (f64::from(t), value(f64::from(t)))).collect(),
        };
        let mark = |x, label: &str| Mark::At { x, label: label.into(), colour: colours::PURPLE };
        let mut throughput = Panel::new(Axis::from_zero("Requests a second"));
        throughput.series = vec![series("succeeded", Shape::Area, |t| 1000.0 + t)];
        throughput.marks =
            vec![mark(12.4, "n2 leads"), mark(12.9, "n3 leads"), mark(13.3, "n1 leads")];
        let mut latency = Panel::new(Axis::logarithmic("Latency, ms"));
        let with_holes = |t: f64| if t == 12.0 { f64::NAN } else { t };
        latency.series = vec![series("p99", Shape::Line, with_holes)];
        let (y, label, colour) = (25.0, "target".into(), colours::RED);
        latency.marks = vec![Mark::Level { y, label, colour }];
        Figure {
            title: "Mostly <embeds> & co".into(),
            subtitle: String::new(),
            footer: String::new(),
            x: Axis { label: "Seconds".into(), ..Axis::default() },
            panels: vec![throughput, latency],
        }
    }

    #[test]
    fn svg_has_every_text_and_labels_do_not_cover_each_other() {
        let svg = figure().svg();
        assert!(svg.contains("Mostly &lt;embeds&gt; &amp; co"));
        let height = |words: &str| {
            let before = &svg[..svg.find(words).unwrap()];
            let y = before.rsplit(" y=\"").next().unwrap().split('"').next().unwrap();
            y.parse::<i32>().unwrap()
        };
        let lower = |words: &str| height(words) - height("n2 leads");
        assert_eq!((lower("n3 leads"), lower("n1 leads")), (50, 100));
    }

    #[test]
    fn figure_without_values_is_drawn() {
        let mut figure = figure();
        for panel in &mut figure.panels {
            panel.series.iter_mut().for_each(|series| series.points.clear());
            panel.marks.clear();
        }
        assert!(figure.svg().contains("succeeded"));
        figure.panels.clear();
        assert!(figure.svg().contains("Mostly"));
    }

    #[test]
    fn logarithmic_axes_have_ticks_at_1_2_and_5() {
        let ruler = Axis::logarithmic("").ruler([0.8, 25.0].into_iter());
        assert_eq!(ruler.key_points(10), [1.0, 2.0, 5.0, 10.0, 20.0]);
        let names = Axis::of_names("", vec!["crash".into(), "freeze".into()]);
        let ticks = names.ruler([].into_iter()).key_points(10);
        let labels: Vec<String> = ticks.into_iter().map(|tick| names.tick_label(tick)).collect();
        assert_eq!(labels, ["crash", "freeze"]);
    }
}
