//! The results of overload faults: a table of the bars, and plots of useful work against offered load.

use std::collections::BTreeSet;

use rookery_check::history::overload::Level;
use rookery_check::{Bar, Trial};

use super::escaped;

/// The size of a panel's axes, and the margin on each side of them.
const WIDTH: f64 = 250.0;
const HEIGHT: f64 = 150.0;
const MARGIN: f64 = 55.0;
const COLUMNS: usize = 3;
const COLOURS: [&str; 5] = ["#2b6fd6", "#d03333", "#1f8a55", "#e07b16", "#7a52d1"];

/// A row for each bar, and a column for each trial. Empty without trials.
pub fn table(trials: &[Trial]) -> String {
    let bars: BTreeSet<Bar> = trials.iter().flat_map(|trial| &trial.figures).map(|figure| figure.bar).collect();
    let Some(width) = bars.iter().map(|bar| bar.title().len()).max() else { return String::new() };
    let row = |title: &str, cell: &dyn Fn(&Trial) -> String| {
        let cells: String = trials.iter().map(|trial| format!("  {:22}", cell(trial))).collect();
        format!("{title:width$}{}\n", cells.trim_end())
    };
    let rows: String = bars.into_iter().map(|bar| row(bar.title(), &|trial| cell(trial, bar))).collect();
    row("! missed, ? not judged because of another fault", &|trial| trial.fault.clone()) + &rows
}

fn cell(trial: &Trial, bar: Bar) -> String {
    let Some(figure) = trial.figures.iter().find(|figure| figure.bar == bar) else { return "-".to_owned() };
    match figure.is_met {
        Some(true) => figure.value.clone(),
        Some(false) => format!("{} !", figure.value),
        None => format!("{} ?", figure.value),
    }
}

/// The part of a report's page about overload. Empty without trials.
pub fn section(program: &str, trials: &[Trial]) -> String {
    if trials.is_empty() {
        return String::new();
    }
    let curves: Vec<_> =
        trials.iter().map(|trial| Curve { load: &trial.fault, broker: program, levels: &trial.levels }).collect();
    format!(r#"<h2>Overload</h2><pre class="wide">{}</pre>{}"#, escaped(&table(trials)), plot(&curves))
}

/// What one broker did under one load.
pub struct Curve<'a> {
    pub load: &'a str,
    pub broker: &'a str,
    pub levels: &'a [Level],
}

impl Curve<'_> {
    fn peak(&self) -> f64 {
        self.levels.iter().map(|level| level.useful).fold(1.0, f64::max)
    }
}

/// An SVG with a panel for each load. Both axes are multiples of a curve's own peak, which its legend gives.
pub fn plot(curves: &[Curve<'_>]) -> String {
    let loads: BTreeSet<&str> = curves.iter().filter(|it| !it.levels.is_empty()).map(|it| it.load).collect();
    let panels: Vec<Vec<&Curve<'_>>> =
        loads.iter().map(|load| curves.iter().filter(|curve| curve.load == *load).collect()).collect();
    let Some(most) = panels.iter().map(Vec::len).max() else { return String::new() };
    let across = WIDTH + 2.0 * MARGIN;
    let down = HEIGHT + 85.0 + 16.0 * most as f64;
    let width = across * panels.len().min(COLUMNS) as f64;
    let height = down * panels.len().div_ceil(COLUMNS) as f64;
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" style="max-width:{width}px" role="img"
 font-family="sans-serif" font-size="12" fill="#5b6675"><title>Useful work against offered load</title>
<path d="M0 0H{width}V{height}H0" fill="#fff"/>
"##
    );
    for (place, curves) in panels.iter().enumerate() {
        let x = across * (place % COLUMNS) as f64 + MARGIN;
        let y = down * (place / COLUMNS) as f64 + 32.0;
        svg += &format!("<g transform=\"translate({x} {y})\">{}</g>\n", panel(curves));
    }
    svg + "</svg>\n"
}

fn panel(curves: &[&Curve<'_>]) -> String {
    let x = |multiple: f64| WIDTH * multiple / 10.0;
    let y = |share: f64| HEIGHT * (1.0 - share);
    let text = |x: f64, y: f64, anchor: &str, text: &str| {
        format!(r#"<text x="{x:.0}" y="{y:.0}" text-anchor="{anchor}">{}</text>"#, escaped(text))
    };
    let mut svg = text(0.0, -14.0, "start", &format!("{}: useful work / peak", curves[0].load));
    svg += &text(x(5.0), HEIGHT + 32.0, "middle", "offered load / peak");
    for step in (0..=10).step_by(2).map(f64::from) {
        let share = step / 10.0;
        svg += &format!(r##"<path d="M0 {:.0}H{WIDTH}" stroke="#e3e8ee"/>"##, y(share));
        svg += &text(-8.0, y(share) + 4.0, "end", &share.to_string());
        svg += &text(x(step), HEIGHT + 16.0, "middle", &step.to_string());
    }
    for (place, curve) in curves.iter().enumerate() {
        let colour = COLOURS[place % COLOURS.len()];
        let dot = |x: f64, y: f64| format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{colour}"/>"#);
        let peak = curve.peak();
        let mut path = format!("M0 {HEIGHT}");
        for level in curve.levels {
            path += &format!("L{:.1} {:.1}", x(level.offered / peak), y(level.useful / peak));
            svg += &dot(x(level.offered / peak), y(level.useful / peak));
        }
        svg += &format!(r#"<path d="{path}" fill="none" stroke="{colour}" stroke-width="1.5"/>"#);
        let line = HEIGHT + 52.0 + 16.0 * place as f64;
        svg += &dot(3.0, line - 4.0);
        let result = if curve.levels.is_empty() { "no result".to_owned() } else { format!("peak {peak:.0}/s") };
        svg += &text(12.0, line, "start", &format!("{}: {result}", curve.broker));
    }
    svg
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_is_drawn_relative_to_its_peak() {
        let levels = [(40.0, 40.0), (400.0, 20.0)].map(|(offered, useful)| Level { offered, begun: offered, useful });
        let svg = plot(&[Curve { load: "queued", broker: "<b>", levels: &levels }]);
        assert!(svg.contains("M0 150L25.0 0.0L250.0 75.0") && svg.contains("&lt;b&gt;: peak 40/s"), "{svg}");
        assert_eq!(plot(&[Curve { load: "storm", broker: "", levels: &[] }]), "");
    }
}
