//! Links between the pages lead somewhere, and so do the numbers of promises and rules that the source cites.

use std::collections::{BTreeMap, BTreeSet};

use super::{File, files, report, root};

/// Where promises (P1, P2, ...) and rules (R1, R2, ...) are defined.
const DEFINED: &[(char, &str)] = &[('P', "docs/concepts/guarantees.md"), ('R', "docs/internals/protocol.md")];

/// The lines of a page that are no code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut code = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        code ^= fence;
        !code && !fence
    })
}

/// What a link may name after `#`: each heading as GitHub and others write it, and each `id`.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in prose(text) {
        found.extend(line.split("id=\"").skip(1).filter_map(|rest| rest.split('"').next()).map(str::to_owned));
        if let Some(heading) = line.strip_prefix('#') {
            let text = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            found.insert(kept.map(|c| if c == ' ' { '-' } else { c }).collect());
        }
    }
    found
}

/// Where the links of a page lead, but for other sites.
fn targets(text: &str) -> Vec<&str> {
    let links = prose(text).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    links.filter(|target| !target.contains("://")).collect()
}

/// `target` as written on the page `from`, from the root of the tree.
fn resolve(from: &str, target: &str) -> String {
    let mut at: Vec<&str> = from.split('/').collect();
    at.pop();
    for part in target.split('/') {
        match part {
            "." => {}
            ".." => drop(at.pop()),
            part => at.push(part),
        }
    }
    at.join("/")
}

/// Pages as they are read. Those of tests are parts of others.
fn pages() -> Vec<File> {
    files(&[".md"]).into_iter().filter(|page| !page.path.starts_with("tests/")).collect()
}

fn anchors_of(pages: &[File]) -> BTreeMap<&str, BTreeSet<String>> {
    pages.iter().map(|page| (page.path.as_str(), anchors(&page.text))).collect()
}

#[test]
fn links_lead_somewhere() {
    let pages = pages();
    let anchors = anchors_of(&pages);
    let mut broken = Vec::new();
    for page in &pages {
        for target in targets(&page.text) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let to = if file.is_empty() { page.path.clone() } else { resolve(&page.path, file) };
            let missing = |known: &BTreeSet<String>| !anchor.is_empty() && !known.contains(anchor);
            if !root().join(&to).exists() || anchors.get(to.as_str()).is_some_and(missing) {
                broken.push(format!("{}: {target}", page.path));
            }
        }
    }
    report("these links lead nowhere", &broken);
}

/// Files and folders of the tree that a page names as code, such as `cluster/src/limits.rs`.
fn named(text: &str) -> Vec<&str> {
    let code = prose(text).flat_map(|line| line.split('`').skip(1).step_by(2));
    let inside = |name: &&str| {
        ["base/", "broker/", "cluster/", "server/", "src/", "tests/"].iter().any(|folder| name.starts_with(folder))
    };
    code.filter(inside).filter(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || "/_.-".contains(c))).collect()
}

#[test]
fn pages_name_files_that_exist() {
    let mut broken = Vec::new();
    for page in pages() {
        let gone = named(&page.text).into_iter().filter(|name| !root().join(name).exists());
        broken.extend(gone.map(|name| format!("{}: {name}", page.path)));
    }
    report("pages name files that are not there", &broken);
}

/// Where a word is defined if it is the number of a promise or a rule.
fn defined_in(word: &str) -> Option<&'static str> {
    let digits = word.get(1..).filter(|rest| !rest.is_empty() && rest.bytes().all(|c| c.is_ascii_digit()));
    DEFINED.iter().find(|(letter, _)| digits.is_some() && word.starts_with(*letter)).map(|(_, page)| *page)
}

#[test]
fn promises_and_rules_are_defined() {
    let pages = pages();
    let anchors = anchors_of(&pages);
    let mut broken = BTreeSet::new();
    for file in files(&[".rs", ".md", ".proto"]) {
        for word in file.text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_')) {
            let Some(page) = defined_in(word) else { continue };
            if !anchors.get(page).is_some_and(|known| known.contains(&word.to_lowercase())) {
                broken.insert(format!("{}: {word} is not in {page}", file.path));
            }
        }
    }
    report("the source cites promises and rules that a page defines", &broken.into_iter().collect::<Vec<_>>());
}
