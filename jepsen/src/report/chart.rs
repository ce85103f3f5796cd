//! A chart in SVG whose horizontal axis is the time of a run, with the faults as bands behind it.

use std::fmt::Write;

use rookery_check::Span;
use rookery_check::history::{SECOND, Time};

use super::{escaped, nodes};

const WIDTH: f64 = 1100.0;
/// The room for the labels of the axes.
const LEFT: f64 = 130.0;
const BOTTOM: f64 = 20.0;
const TOP: f64 = 8.0;

pub struct Chart {
    end: Time,
    height: f64,
    svg: String,
}

impl Chart {
    pub fn new(end: Time, height: f64, faults: &[Span<'_>]) -> Self {
        let mut chart = Self { end: end.max(SECOND), height, svg: String::new() };
        for fault in faults {
            chart.bar(fault.from, fault.until, 0.0, height, "band", &describe(fault));
        }
        let step = [1, 2, 5, 10, 20, 30, 60, 120, 300].into_iter().find(|step| end / SECOND / step < 16).unwrap_or(600);
        for second in (0..=end / SECOND).step_by(step as usize) {
            let (x, y) = (chart.x(second * SECOND), height + 15.0);
            chart.add(format_args!(r#"<text x="{x:.1}" y="{y}" text-anchor="middle">{second} s</text>"#));
        }
        chart
    }

    fn add(&mut self, element: std::fmt::Arguments<'_>) {
        let _ = self.svg.write_fmt(element);
    }

    pub fn x(&self, at: Time) -> f64 {
        LEFT + (WIDTH - LEFT - 20.0) * at as f64 / self.end as f64
    }

    /// The height of a value from 0, the bottom, to 1, the top.
    pub fn y(&self, share: f64) -> f64 {
        self.height * (1.0 - share.clamp(0.0, 1.0))
    }

    pub fn label(&mut self, y: f64, text: &str) {
        self.add(format_args!(
            r#"<text x="{}" y="{:.1}" text-anchor="end">{}</text>"#,
            LEFT - 8.0,
            y + 4.0,
            escaped(text)
        ));
    }

    /// A line across the chart, with a label.
    pub fn grid(&mut self, share: f64, text: &str) {
        let y = self.y(share);
        self.add(format_args!(r#"<path class="grid" d="M{LEFT} {y:.1}H{:.1}"/>"#, self.x(self.end)));
        self.label(y, text);
    }

    pub fn bar(&mut self, from: Time, until: Time, y: f64, height: f64, class: &str, title: &str) {
        let (x, width, title) = (self.x(from), (self.x(until) - self.x(from)).max(1.0), escaped(title));
        self.add(format_args!(
            r#"<rect class="{class}" x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}"><title>{title}</title></rect>"#
        ));
    }

    pub fn text(&mut self, at: Time, y: f64, text: &str) {
        self.add(format_args!(
            r#"<text class="inside" x="{:.1}" y="{:.1}">{}</text>"#,
            self.x(at) + 3.0,
            y + 4.0,
            escaped(text)
        ));
    }

    pub fn line(&mut self, class: &str, points: impl IntoIterator<Item = (Time, f64)>) {
        let points: String =
            points.into_iter().map(|(at, share)| format!("{:.1},{:.1} ", self.x(at), self.y(share))).collect();
        self.add(format_args!(r#"<polyline class="line {class}" points="{points}"/>"#));
    }

    /// Draws only one of the dots that fall on the same place, so that the page stays small.
    pub fn dots(&mut self, class: &str, points: impl IntoIterator<Item = (Time, f64)>) {
        let place = |(at, share)| (self.x(at) as u32 / 2 * 2, self.y(share) as u32 / 2 * 2);
        let places: std::collections::BTreeSet<_> = points.into_iter().map(place).collect();
        let path: String = places.into_iter().map(|(x, y)| format!("M{x} {y}h0")).collect();
        self.add(format_args!(r#"<path class="dots {class}" d="{path}"/>"#));
    }

    /// The chart with its heading, and a legend of classes and their names.
    pub fn finish(self, heading: &str, legend: &[(&str, &str)]) -> String {
        let keys: String =
            legend.iter().map(|(class, name)| format!(r#"<span><i class="{class}"></i>{name}</span>"#)).collect();
        let view = format!("0 -{TOP} {WIDTH} {}", self.height + BOTTOM + TOP);
        format!(
            r#"<h3>{heading} {keys}</h3><svg viewBox="{view}" role="img" aria-label="{heading}">{}</svg>"#,
            self.svg
        )
    }
}

pub fn describe(fault: &Span<'_>) -> String {
    [fault.kind, &nodes(fault.nodes), fault.detail]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join(", ")
}
