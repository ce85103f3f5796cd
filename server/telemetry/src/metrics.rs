//! Metrics in the Prometheus text format, version 0.0.4.

use std::fmt::{Display, Write};
use std::time::Duration;

/// A page of metrics.
#[derive(Debug, Default)]
pub struct Page {
    /// The name of each family, and its lines.
    families: Vec<(String, String)>,
    /// See [`Page::labelled`].
    label: Option<(&'static str, String)>,
}

impl Page {
    /// Gives the counters and gauges that `write` adds one more label. Their families may be on the page already.
    pub fn labelled(&mut self, label: (&'static str, String), write: impl FnOnce(&mut Self)) {
        self.label = Some(label);
        write(self);
        self.label = None;
    }

    /// A family of counters. Their values only rise while the process runs.
    pub fn counters<L: AsRef<[(&'static str, String)]>>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) {
        self.family(name, help, "counter", values);
    }

    /// A family of gauges.
    pub fn gauges<L: AsRef<[(&'static str, String)]>, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) {
        self.family(name, help, "gauge", values);
    }

    /// One counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.counters(name, help, [([], value)]);
    }

    /// One gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.gauges(name, help, [([], value)]);
    }

    /// A histogram of durations. `buckets`: their upper ends in seconds, each with the number of values up to it.
    pub fn histogram(&mut self, name: &str, help: &str, buckets: &[(f64, u64)], count: u64, sum: Duration) {
        let lines = self.lines_of(name, help, "histogram");
        for (end, values) in buckets {
            let _ = writeln!(lines, "{name}_bucket{{le=\"{end}\"}} {values}");
        }
        let _ = writeln!(lines, "{name}_bucket{{le=\"+Inf\"}} {count}");
        let _ = write!(lines, "{name}_sum {}\n{name}_count {count}\n", sum.as_secs_f64());
    }

    fn family<L: AsRef<[(&'static str, String)]>, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        kind: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) {
        let (common, lines) = (self.label.clone(), self.lines_of(name, help, kind));
        for (labels, value) in values {
            let labels: Vec<String> = labels
                .as_ref()
                .iter()
                .chain(&common)
                .map(|(key, value)| format!("{key}=\"{}\"", escaped(value)))
                .collect();
            // Writing to a String does not fail.
            let _ = match labels.is_empty() {
                true => writeln!(lines, "{name} {value}"),
                false => writeln!(lines, "{name}{{{}}} {value}", labels.join(",")),
            };
        }
    }

    fn lines_of(&mut self, name: &str, help: &str, kind: &str) -> &mut String {
        let at = self.families.iter().position(|(known, _)| known == name).unwrap_or_else(|| {
            self.families.push((name.to_owned(), format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")));
            self.families.len() - 1
        });
        &mut self.families[at].1
    }

    /// The text of the page.
    pub fn into_text(self) -> String {
        self.families.into_iter().map(|(_, lines)| lines).collect()
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_that_is_added_again_with_a_label_stays_together() {
        let mut page = Page::default();
        page.gauge("a", "A.", 1);
        page.gauge("b", "B.", 2);
        page.labelled(("home", "eu".to_owned()), |page| page.gauge("a", "A.", 3));
        assert_eq!(
            page.into_text(),
            "# HELP a A.\n# TYPE a gauge\na 1\na{home=\"eu\"} 3\n# HELP b B.\n# TYPE b gauge\nb 2\n"
        );
    }

    #[test]
    fn a_page_has_help_type_labels_and_escapes() {
        let mut page = Page::default();
        page.counter("a_total", "All of a.", 3);
        page.gauges("b", "Some b.", [([("reason", "x\"y".to_owned())], 1.5)]);
        assert_eq!(
            page.into_text(),
            "# HELP a_total All of a.\n# TYPE a_total counter\na_total 3\n\
             # HELP b Some b.\n# TYPE b gauge\nb{reason=\"x\\\"y\"} 1.5\n"
        );
        let mut page = Page::default();
        page.histogram("c", "Times.", &[(0.25, 1), (10.0, 2)], 3, Duration::from_millis(12_500));
        assert_eq!(
            page.into_text(),
            "# HELP c Times.\n# TYPE c histogram\nc_bucket{le=\"0.25\"} 1\nc_bucket{le=\"10\"} 2\n\
             c_bucket{le=\"+Inf\"} 3\nc_sum 12.5\nc_count 3\n"
        );
    }
}
