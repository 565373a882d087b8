//! Draws SVG charts for reports with `plotters`. See [`Figure`].

use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged};
use plotters::coord::types::RangedCoordf64;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
pub use plotters::style::RGBColor as Colour;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// A colour-blind safe palette, based on Okabe and Ito, "Color Universal Design", 2008.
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

/// A chart of vertically stacked panels that share one x axis.
#[derive(Debug, Clone)]
pub struct Figure {
    pub title: String,
    /// A line below the title: what was run, and the most important results.
    pub subtitle: String,
    pub x: Axis,
    pub panels: Vec<Panel>,
}

/// One subplot of a figure.
#[derive(Debug, Clone)]
pub struct Panel {
    pub y: Axis,
    /// Drawn in this order.
    pub series: Vec<Series>,
    pub annotations: Vec<Annotation>,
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
    pub name: String,
    pub colour: Colour,
    pub style: SeriesStyle,
    /// Pairs of x and y. A y that is not finite, or not positive on a logarithmic axis, leaves a
    /// gap in the line.
    pub points: Vec<(f64, f64)>,
}

/// How a series is drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeriesStyle {
    Line,
    /// A line, with the area below it lightly filled.
    Area,
    Dots,
    /// Larger dots, for a few points that must stand out.
    LargeDots,
}

/// A labelled event or limit.
#[derive(Debug, Clone)]
pub enum Annotation {
    /// An event, as a vertical dashed line.
    Vertical { x: f64, label: String, colour: Colour },
    /// A limit, as a horizontal dashed line.
    Horizontal { y: f64, label: String, colour: Colour },
}

impl Panel {
    /// Creates an empty panel.
    pub fn new(y: Axis) -> Self {
        Self { y, series: Vec::new(), annotations: Vec::new() }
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
/// Height above the first panel.
const HEADER: i32 = 270;
const AXIS_TITLE_HEIGHT: i32 = 85;
/// Factor by which the y axis exceeds the largest value, to leave space for annotations.
const HEADROOM: f64 = 1.12;
/// Maximum number of rows over which annotation labels are staggered to avoid overlap.
const LABEL_ROWS: i32 = 8;
const LABEL_HEIGHT: i32 = 50;
const GRID: Colour = Colour(0xe3, 0xe6, 0xea);
/// The CSS font stack.
const FONT: &str = "Roboto, 'Helvetica Neue', Arial, sans-serif";

type DrawResult = Result<(), DrawingAreaErrorKind<std::io::Error>>;
type Area<'a, Coordinates = Shift> = DrawingArea<SVGBackend<'a>, Coordinates>;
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

    fn tick_label(&self, value: f64) -> String {
        match self.names.get(value as usize) {
            Some(name) => name.clone(),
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
        let factors: &[f64] = if last - first < 5 { &[1.0, 2.0, 5.0] } else { &[1.0] };
        let decade = |power| factors.iter().map(move |factor| factor * 10f64.powi(power));
        (first..=last).flat_map(decade).filter(|tick| self.range().contains(tick)).collect()
    }
}

impl Figure {
    /// Renders the figure as an `<svg>` element. Fonts are not embedded.
    pub fn svg(&self) -> String {
        let mut text = String::new();
        self.draw(SVGBackend::with_string(&mut text, SIZE)).expect("cannot fail in memory");
        // Without a fixed size, the chart fills the width of the page.
        text.replacen(&format!("width=\"{}\" height=\"{}\" ", SIZE.0, SIZE.1), "", 1)
    }

    fn draw(&self, backend: SVGBackend<'_>) -> DrawResult {
        let root = backend.into_drawing_area();
        root.fill(&WHITE)?;
        draw_text(&root, (MARGIN, 110), HPos::Left, &bold(98, INK), &self.title)?;
        draw_text(&root, (MARGIN, 205), HPos::Left, &regular(58, GREY), &self.subtitle)?;

        let mut below = root.margin(HEADER, AXIS_TITLE_HEIGHT, MARGIN, MARGIN);
        let height = below.dim_in_pixel().1 as i32 - X_LABELS;
        for (index, panel) in self.panels.iter().enumerate() {
            let labels = if index + 1 == self.panels.len() { X_LABELS } else { 0 };
            let (area, rest) = below.split_vertically(height / self.panels.len() as i32 + labels);
            self.draw_panel(panel, &area, labels)?;
            below = rest;
        }
        root.present()
    }

    /// Draws a panel. `x_labels` is the height of the x axis's labels; 0 hides them.
    fn draw_panel(&self, panel: &Panel, area: &Area<'_>, x_labels: i32) -> DrawResult {
        let line = HEADING / 2;
        draw_text(area, (0, line), HPos::Left, &bold(54, INK), &panel.y.label)?;
        let mut right = area.dim_in_pixel().0 as i32;
        let legend = regular(49, INK);
        for series in panel.series.iter().rev() {
            // The width is only an estimate, so anchor the name at its dot.
            right -= area.estimate_text_size(&series.name, &legend)?.0 as i32 + 36;
            draw_text(area, (right + 36, line), HPos::Left, &legend, &series.name)?;
            area.draw(&Circle::new((right, line), 15, series.colour.filled()))?;
            right -= 80;
        }

        let all = self.panels.iter().flat_map(|panel| &panel.series);
        let xs = all.flat_map(|series| &series.points).map(|(x, _)| *x);
        let ys = panel.series.iter().flat_map(|series| &series.points).map(|(_, y)| *y * HEADROOM);
        let levels = panel.annotations.iter().filter_map(|annotation| match annotation {
            Annotation::Horizontal { y, .. } => Some(*y),
            Annotation::Vertical { .. } => None,
        });
        let mut chart = ChartBuilder::on(area)
            .margin_top(HEADING)
            .x_label_area_size(x_labels)
            .y_label_area_size(Y_LABELS)
            .build_cartesian_2d(self.x.scale(xs), panel.y.scale(ys.chain(levels)))?;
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
            .x_label_formatter(&|value| self.x.tick_label(*value))
            .y_label_formatter(&|value| panel.y.tick_label(*value))
            .draw()?;
        for series in &panel.series {
            series.draw(&mut chart, &panel.y)?;
        }
        let mut labels = Vec::new();
        for annotation in &panel.annotations {
            annotation.draw(chart.plotting_area(), &mut labels)?;
        }
        Ok(())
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
            } else if self.style == SeriesStyle::Dots || run.len() == 1 {
                chart.draw_series(run.map(|at| Circle::new(at, 12, self.colour.filled())))?;
            } else {
                chart.draw_series(LineSeries::new(run, line))?;
            }
        }
        Ok(())
    }
}

impl Annotation {
    /// Draws the annotation. `labels` collects the x range and y position of each label, in pixels,
    /// to avoid overlaps.
    fn draw(
        &self,
        area: &Area<'_, Cartesian2d<AxisScale, AxisScale>>,
        labels: &mut Vec<(Range<i32>, i32)>,
    ) -> DrawResult {
        let xs = area.get_x_range();
        let ys = area.get_y_range();
        let (line, label, colour) = match self {
            Self::Vertical { x, label, colour } => ([(*x, ys.end), (*x, ys.start)], label, colour),
            Self::Horizontal { y, label, colour } => {
                ([(xs.end, *y), (xs.start, *y)], label, colour)
            }
        };
        area.draw(&DashedPathElement::new(line, 14, 12, colour.stroke_width(4)))?;
        let style = bold(46, *colour);
        let width = area.estimate_text_size(label, &style)?.0 as i32 + 16;
        let (left, top) = area.get_base_pixel();
        let (x, y) = area.map_coordinate(&line[0]);
        let x = x - left;
        let right = area.dim_in_pixel().0 as i32;
        // Draw the label to the right of `x` if it fits.
        let (range, text_x, anchor) = if x + width > right {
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
            Self::Horizontal { .. } => y - top - 30,
            Self::Vertical { .. } => {
                let mut rows = (0..LABEL_ROWS).map(|row| 30 + row * LABEL_HEIGHT);
                rows.find(is_free).unwrap_or(30)
            }
        };
        labels.push((range, y));
        draw_text(&area.strip_coord_spec(), (text_x, y), anchor, &style, label)
    }
}

fn draw_text(
    area: &Area<'_>,
    at: (i32, i32),
    anchor: HPos,
    style: &TextStyle<'_>,
    text: &str,
) -> DrawResult {
    // plotters draws capital letters a little too high, so move the text down.
    area.draw_text(text, &style.pos(Pos::new(anchor, VPos::Center)), (at.0, at.1 + 8))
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
        let series = |name: &str, style, value: fn(f64) -> f64| Series {
            name: name.into(),
            colour: colours::BLUE,
            style,
            points: (0..30).map(|t| (f64::from(t), value(f64::from(t)))).collect(),
        };
        let annotation = |x, label: &str| Annotation::Vertical {
            x,
            label: label.into(),
            colour: colours::PURPLE,
        };
        let mut throughput = Panel::new(Axis::from_zero("Requests a second"));
        throughput.series = vec![series("succeeded", SeriesStyle::Area, |t| 1000.0 + t)];
        throughput.annotations = vec![
            annotation(12.4, "n2 leads"),
            annotation(12.9, "n3 leads"),
            annotation(13.3, "n1 leads"),
        ];
        let mut latency = Panel::new(Axis::logarithmic("Latency, ms"));
        let with_gaps = |t: f64| if t == 12.0 { f64::NAN } else { t };
        latency.series = vec![series("p99", SeriesStyle::Line, with_gaps)];
        let (y, label, colour) = (25.0, "target".into(), colours::RED);
        latency.annotations = vec![Annotation::Horizontal { y, label, colour }];
        Figure {
            title: "Mostly <embeds> & co".into(),
            subtitle: String::new(),
            x: Axis { label: "Seconds".into(), ..Axis::default() },
            panels: vec![throughput, latency],
        }
    }

    #[test]
    fn text_is_escaped_and_labels_do_not_overlap() {
        let svg = figure().svg();
        assert!(svg.contains("Mostly &lt;embeds&gt; &amp; co"));
        let height = |text: &str| {
            let before = &svg[..svg.find(text).unwrap()];
            let y = before.rsplit(" y=\"").next().unwrap().split('"').next().unwrap();
            y.parse::<i32>().unwrap()
        };
        let lower = |text: &str| height(text) - height("n2 leads");
        assert_eq!((lower("n3 leads"), lower("n1 leads")), (50, 100));
    }

    #[test]
    fn figure_without_values_is_drawn() {
        let mut figure = figure();
        for panel in &mut figure.panels {
            panel.series.iter_mut().for_each(|series| series.points.clear());
            panel.annotations.clear();
        }
        assert!(figure.svg().contains("succeeded"));
        figure.panels.clear();
        assert!(figure.svg().contains("Mostly"));
    }

    #[test]
    fn logarithmic_axes_have_ticks_at_1_2_and_5() {
        let scale = Axis::logarithmic("").scale([0.8, 25.0].into_iter());
        assert_eq!(scale.key_points(10), [1.0, 2.0, 5.0, 10.0, 20.0]);
        let names = Axis::categorical("", vec!["crash".into(), "freeze".into()]);
        let ticks = names.scale([].into_iter()).key_points(10);
        let labels: Vec<String> = ticks.into_iter().map(|tick| names.tick_label(tick)).collect();
        assert_eq!(labels, ["crash", "freeze"]);
    }
}
