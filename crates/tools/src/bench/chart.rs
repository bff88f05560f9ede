//! SVG charts: a grid of panels, each with one bar or line per compared system. All positions and sizes are in pixels.

use std::fmt::Write as _;

use super::stats::{Spread, format_number};

/// A panel that can be drawn as part of a chart.
pub trait Draw {
    /// Appends the panel's SVG to `out`, with its upper left corner at `origin`.
    fn draw(&self, out: &mut String, legend: &[LegendEntry], origin: (f64, f64));
}

/// A bar chart of one metric, with one bar per compared system. A whisker on each bar shows its range.
pub struct BarPanel {
    pub title: String,
    pub unit: &'static str,
    /// The caption that says which direction is better: [`LESS_IS_BETTER`] or [`MORE_IS_BETTER`].
    pub better: &'static str,
    /// Values in legend order; `None` if a value was not measured.
    pub bars: Vec<Option<Spread>>,
}

/// A line chart of one metric over an increasing load or count, with one line per compared system.
pub struct LinePanel {
    pub title: String,
    pub unit: &'static str,
    /// Whether the values are counts, so that the y axis shows only whole numbers.
    pub is_count: bool,
    /// The label below each point.
    pub x_labels: Vec<String>,
    /// Lines in legend order. A point is `None` if it was not measured.
    pub lines: Vec<Vec<Option<Spread>>>,
}

pub const LESS_IS_BETTER: &str = "less is better";
pub const MORE_IS_BETTER: &str = "more is better";

/// A set of panels with a shared title and legend.
pub struct Chart<P = BarPanel> {
    pub title: String,
    pub legend: Vec<LegendEntry>,
    pub panels: Vec<P>,
    /// Footer that states where the results were measured.
    pub source: String,
}

/// The name and colour of one compared system.
pub struct LegendEntry {
    pub name: String,
    pub colour: &'static str,
}

pub const BLUE: &str = "#2f6fb0";
pub const LIGHT_BLUE: &str = "#8ab4d8";
pub const ORANGE: &str = "#d0803a";
pub const GREY: &str = "#8a8a8a";
pub const GREEN: &str = "#3f8a5b";
pub const LIGHT_GREEN: &str = "#9ccbae";
const PANELS_PER_ROW: usize = 3;
/// Width and height of a panel.
const PANEL_SIZE: (f64, f64) = (300.0, 210.0);
/// The plot area within a panel: left, top, width and height.
const PLOT_AREA: (f64, f64, f64, f64) = (54.0, 46.0, 230.0, 130.0);
/// Legend layout: top of the first line, line height, character width and padding around a name.
const LEGEND_LAYOUT: (f64, f64, f64, f64) = (38.0, 18.0, 6.5, 40.0);
const WHISKER_CAP_WIDTH: f64 = 8.0;
const Y_AXIS_INTERVALS: u32 = 4;

impl<P: Draw> Chart<P> {
    pub fn svg(&self) -> String {
        let width = PANEL_SIZE.0 * as_f64(PANELS_PER_ROW);
        let positions = self.legend_positions(width);
        let top = positions.last().map_or(0.0, |position| position.1) + 26.0;
        let height = top + PANEL_SIZE.1 * as_f64(self.panels.len().div_ceil(PANELS_PER_ROW)) + 28.0;
        let mut out = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" height=\"{height}\" \
             font-family=\"sans-serif\" font-size=\"12\" fill=\"#222\">\n<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n"
        );
        draw_text(&mut out, 16.0, 24.0, "start", 16.0, &self.title);
        for (entry, (x, y)) in self.legend.iter().zip(positions) {
            draw_rect(&mut out, (x, y, 12.0, 12.0), entry.colour);
            draw_text(&mut out, x + 18.0, y + 10.0, "start", 12.0, &entry.name);
        }
        for (index, panel) in self.panels.iter().enumerate() {
            panel.draw(
                &mut out,
                &self.legend,
                (PANEL_SIZE.0 * as_f64(index % PANELS_PER_ROW), top + PANEL_SIZE.1 * as_f64(index / PANELS_PER_ROW)),
            );
        }
        draw_text(&mut out, 16.0, height - 12.0, "start", 10.0, &self.source);
        out.push_str("</svg>\n");
        out
    }

    /// Returns the position of each legend entry. Entries run left to right and wrap at `width`.
    fn legend_positions(&self, width: f64) -> Vec<(f64, f64)> {
        let (top, line_height, char_width, padding) = LEGEND_LAYOUT;
        let mut next = (16.0, top);
        let position = |entry: &LegendEntry| {
            let length = char_width * as_f64(entry.name.chars().count()) + padding;
            if next.0 + length > width {
                next = (16.0, next.1 + line_height);
            }
            let position = next;
            next.0 += length;
            position
        };
        self.legend.iter().map(position).collect()
    }
}

impl Draw for BarPanel {
    fn draw(&self, out: &mut String, legend: &[LegendEntry], origin: (f64, f64)) {
        let (left, top, width, height) = (origin.0 + PLOT_AREA.0, origin.1 + PLOT_AREA.1, PLOT_AREA.2, PLOT_AREA.3);
        let better = self.better;
        let unit = if self.unit.is_empty() { better.to_owned() } else { format!("{} ({better})", self.unit) };
        let highest = self.bars.iter().flatten().map(|bar| bar.max).fold(0.0, f64::max);
        let axis_top = axis_max(highest);
        draw_axes(out, origin, (&self.title, &unit), axis_top);
        let slot_width = width / as_f64(self.bars.len());
        let y = |value: f64| top + height * (1.0 - value / axis_top);
        for (index, (bar, entry)) in self.bars.iter().zip(legend).enumerate() {
            let Some(bar) = bar else { continue };
            let x = left + slot_width * (as_f64(index) + 0.5);
            let bar_width = slot_width * 0.6;
            draw_rect(out, (x - bar_width / 2.0, y(bar.median), bar_width, y(0.0) - y(bar.median)), entry.colour);
            if bar.rounds > 1 {
                draw_whisker(out, x, y(bar.max), y(bar.min));
            }
            draw_text(out, x, y(bar.max) - 4.0, "middle", 11.0, &bar_label(bar.median));
        }
    }
}

impl Draw for LinePanel {
    fn draw(&self, out: &mut String, legend: &[LegendEntry], origin: (f64, f64)) {
        let (left, top, width, height) = (origin.0 + PLOT_AREA.0, origin.1 + PLOT_AREA.1, PLOT_AREA.2, PLOT_AREA.3);
        let highest = self.lines.iter().flatten().flatten().map(|point| point.max).fold(0.0, f64::max);
        let axis_top = if self.is_count { count_axis_max(highest) } else { axis_max(highest) };
        draw_axes(out, origin, (&self.title, self.unit), axis_top);
        let slot_width = width / as_f64(self.x_labels.len().max(1));
        let x = |index: usize| left + slot_width * (as_f64(index) + 0.5);
        let y = |value: f64| top + height * (1.0 - value / axis_top);
        for (index, name) in self.x_labels.iter().enumerate() {
            draw_text(out, x(index), top + height + 14.0, "middle", 10.0, name);
        }
        for (line, entry) in self.lines.iter().zip(legend) {
            let points: Vec<_> =
                line.iter().enumerate().filter_map(|(index, point)| point.map(|point| (x(index), point))).collect();
            let path: Vec<String> = points.iter().map(|(x, point)| format!("{x:.1},{:.1}", y(point.median))).collect();
            let colour = entry.colour;
            let _ = writeln!(
                out,
                "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>",
                path.join(" ")
            );
            for (x, Spread { median, min, max, .. }) in points {
                let (from, to) = (y(max), y(min));
                let _ = writeln!(
                    out,
                    "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{from:.1}\" y2=\"{to:.1}\" stroke=\"{colour}\"/>\
                     <circle cx=\"{x:.1}\" cy=\"{:.1}\" r=\"3\" fill=\"{colour}\"/>",
                    y(median)
                );
            }
        }
    }
}

/// Draws a panel's title and y axis, which ends at the value `axis_top`.
fn draw_axes(out: &mut String, origin: (f64, f64), (title, unit): (&str, &str), axis_top: f64) {
    let (left, top, width, height) = (origin.0 + PLOT_AREA.0, origin.1 + PLOT_AREA.1, PLOT_AREA.2, PLOT_AREA.3);
    draw_text(out, origin.0 + 16.0, origin.1 + 18.0, "start", 13.0, title);
    draw_text(out, origin.0 + 16.0, origin.1 + 34.0, "start", 10.0, unit);
    for tick in 0..=Y_AXIS_INTERVALS {
        let fraction = f64::from(tick) / f64::from(Y_AXIS_INTERVALS);
        let y = top + height * (1.0 - fraction);
        let _ = writeln!(out, "<line x1=\"{left}\" x2=\"{}\" y1=\"{y}\" y2=\"{y}\" stroke=\"#ddd\"/>", left + width);
        draw_text(out, left - 6.0, y + 4.0, "end", 10.0, &axis_label(axis_top * fraction));
    }
}

/// Returns the value at the top of the y axis: the smallest number of the form 1, 2, 4, 5 or 8 times a power of ten
/// that is at least 10 % above `highest`.
fn axis_max(highest: f64) -> f64 {
    let min_axis_top = (highest * 1.1).max(1e-6);
    let power = 10f64.powf(min_axis_top.log10().floor());
    let step = [1.0, 2.0, 4.0, 5.0, 8.0, 10.0].into_iter().find(|step| step * power >= min_axis_top);
    step.unwrap_or(10.0) * power
}

/// Like [`axis_max`], but each tick of the axis is a whole number.
fn count_axis_max(highest: f64) -> f64 {
    let intervals = f64::from(Y_AXIS_INTERVALS);
    (axis_max(highest) / intervals).ceil() * intervals
}

/// Formats a value to fit the width of a bar. Whole numbers get no decimal point.
fn bar_label(value: f64) -> String {
    match value {
        value if value >= 10_000.0 => format!("{:.0}k", value / 1000.0),
        value if value.fract() == 0.0 => format!("{value}"),
        value => format_number(value),
    }
}

/// Formats an axis tick, abbreviating thousands as "k".
fn axis_label(value: f64) -> String {
    if value >= 1000.0 { format!("{}k", value / 1000.0) } else { format!("{}", (value * 1e6).round() / 1e6) }
}

/// Draws a vertical line with a cap at each end.
fn draw_whisker(out: &mut String, x: f64, top: f64, bottom: f64) {
    let left = x - WHISKER_CAP_WIDTH / 2.0;
    let caps = format!("M{left:.1} {top:.1}h{WHISKER_CAP_WIDTH}M{left:.1} {bottom:.1}h{WHISKER_CAP_WIDTH}");
    let _ = writeln!(out, "<path d=\"M{x:.1} {top:.1}V{bottom:.1}{caps}\" stroke=\"#222\"/>");
}

fn draw_rect(out: &mut String, (x, y, width, height): (f64, f64, f64, f64), colour: &str) {
    let _ = writeln!(
        out,
        "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" fill=\"{colour}\"/>"
    );
}

fn draw_text(out: &mut String, x: f64, y: f64, anchor: &str, size: f64, content: &str) {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    let _ =
        writeln!(out, "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" font-size=\"{size}\">{content}</text>");
}

fn as_f64(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw_bar(values: &[f64]) -> String {
        let bars = vec![Spread::from_values(values)];
        let panel = BarPanel { title: String::new(), unit: "ms", better: LESS_IS_BETTER, bars };
        let mut svg = String::new();
        panel.draw(&mut svg, &[LegendEntry { name: String::new(), colour: BLUE }], (0.0, 0.0));
        svg
    }

    #[test]
    fn a_bar_shows_the_range_of_its_rounds_below_its_label() {
        // The axis runs from 0 at y = 176 to 10 at y = 46.
        let svg = draw_bar(&[2.0, 3.0, 9.0]);
        assert!(svg.contains("M169.0 59.0V150.0"), "{svg}");
        assert!(svg.contains(r#"y="55.0" text-anchor="middle" font-size="11">3</text>"#), "{svg}");
        assert!(!draw_bar(&[3.0]).contains("<path"), "one round has no range");
    }
}
