//! The report of a run: one page of HTML that needs no other file.

use rookery_check::history::{Entry, SECOND};
use rookery_check::{AFTERMATH, Outcome, Promise, spans};

use super::escaped;
use super::plots::Plots;
use super::summary::{Group, Row, Summary};
use crate::recorder::HISTORY;

/// The most characters of an entry that the page shows.
const ENTRY_CHARS: usize = 400;

pub fn page(entries: &[Entry], summary: &Summary) -> String {
    let plots = Plots::of(entries);
    let charts =
        [plots.timeline(summary), plots.members(), plots.latency(), plots.rate(), plots.shards(), plots.memory()]
            .concat();
    let class = match summary.outcome {
        Outcome::Ok => "good",
        Outcome::Failed => "bad",
        Outcome::Unknown | Outcome::HarnessFailure => "warn",
    };
    let Summary { outcome, seconds, setup, .. } = summary;
    let (program, command, style) = (escaped(&setup.program), escaped(&setup.command), include_str!("page.css"));
    let reasons: String = summary.reasons.iter().map(|reason| format!("<li>{}</li>", escaped(reason))).collect();
    let (tested, untested): (Vec<&Row>, Vec<&Row>) =
        summary.results.iter().partition(|row| row.state() != "not tested");
    let rows: String = tested.into_iter().map(row).collect();
    let untested: Vec<String> = untested.iter().map(|row| row.promise.to_string()).collect();
    let untested =
        if untested.is_empty() { String::new() } else { format!("<p>Not tested: {}.</p>", untested.join(", ")) };
    let examples: String = summary.groups().map(|(promise, group)| example(entries, promise, group)).collect();
    let examples =
        if examples.is_empty() { examples } else { format!("<h2>The smallest case of each violation</h2>{examples}") };
    let overload = super::overload::section(&setup.program, &summary.overload);
    let (faults, count) = (spans(entries).len(), entries.len());
    format!(
        r#"<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Chaos run: {outcome}</title><style>{style}</style>
<h1>Chaos run <b class="{class}">{outcome}</b></h1>
<p>{program}: {faults} faults in {seconds} s, {count} entries in {HISTORY}. To repeat it:</p>
<pre>{command}</pre><ul>{reasons}</ul>
<h2>Promises</h2>
<table><tr><th>promise<th><th>verdict<th class="number">checks<th>violations{rows}</table>{untested}{overload}
<h2>What happened</h2>{charts}{examples}
</html>
"#
    )
}

fn anchor(promise: Promise, group: &Group) -> String {
    escaped(&format!("{promise}-{}-{}", group.kind, group.known.as_deref().unwrap_or("new")))
}

fn row(row: &Row) -> String {
    let Row { promise, checked, .. } = row;
    let link = |group: &Group| {
        format!(r##"<a href="#{}">{} × {}</a> "##, anchor(*promise, group), group.count, escaped(&group.kind))
    };
    let (title, state, links) =
        (escaped(promise.title()), row.state(), row.violations.iter().map(link).collect::<String>());
    let class = match state {
        "held" => "good",
        "BROKEN" => "bad",
        _ => "warn",
    };
    format!(r#"<tr><td>{promise}<td>{title}<td><b class="{class}">{state}</b><td class="number">{checked}<td>{links}"#)
}

/// The entries that show a violation, with the faults that began between them.
fn example(entries: &[Entry], promise: Promise, group: &Group) -> String {
    let (first, last) = (group.lines.first().copied().unwrap_or(1), group.lines.last().copied().unwrap_or(1));
    let (from, until) = (entries[first - 1].at, entries[last - 1].at);
    let faults = spans(entries).into_iter().filter(|fault| group.during.contains(fault.kind) && fault.from <= until);
    let faults = faults.filter(|fault| fault.until + AFTERMATH >= from).map(|fault| fault.position + 1).take(5);
    let lines: std::collections::BTreeSet<usize> = group.lines.iter().copied().chain(faults).collect();
    let line = |line: usize| {
        let Entry { at, event } = &entries[line - 1];
        let text: String = serde_json::to_string(event).unwrap_or_default().chars().take(ENTRY_CHARS).collect();
        let seconds = *at as f64 / SECOND as f64;
        format!(r#"<tr><td class="number">{line}<td class="number">{seconds:.3} s<td><code>{}</code>"#, escaped(&text))
    };
    let known = group.known.as_ref().map(|name| format!(" (known: {})", escaped(name))).unwrap_or_default();
    format!(
        r#"<h3 id="{}">{promise}: {}{known}</h3><table><tr><th class="number">line<th class="number">time<th>entry{}</table>"#,
        anchor(promise, group),
        escaped(&group.example),
        lines.into_iter().map(line).collect::<String>(),
    )
}

#[cfg(test)]
mod tests {
    use rookery_check::Verdict;
    use rookery_check::history::{Effect, Event, Setup};

    use super::*;

    #[test]
    fn what_nodes_and_users_say_stays_text() {
        let text = || "<script>\"".to_owned();
        let events = [
            Event::Begin(Box::new(Setup {
                command: text(),
                program: text(),
                skipped: vec![(text(), text())],
                ..Setup::default()
            })),
            Event::Fault { fault: 1, kind: text(), nodes: vec![1], effect: Effect::Down, detail: text() },
            Event::Ready { node: 1, ready: false, said: text() },
            Event::Panicked { node: 1, line: text() },
        ];
        let entries: Vec<Entry> = (0..).zip(events).map(|(at, event)| Entry { at, event }).collect();
        let page = page(&entries, &Summary::of(&entries, &Verdict::of(&entries, &[])));
        assert!(page.contains("Operation: node 1: &lt;script&gt;&quot;") && !page.contains("<script"), "{page}");
    }
}
