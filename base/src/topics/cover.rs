//! Whether one filter includes another.

use super::grammar::ParsedFilter;

/// Whether `outer` matches every topic name that `inner` matches. Both are valid filters. `inner` may have a prefix
/// `$share/name/`, which is ignored; `outer` has none. A leading wildcard of `outer` never covers a filter that begins
/// with `$` (MQTT-4.7.2-1). Allocates nothing.
pub fn covers(outer: &str, inner: &ParsedFilter<'_>) -> bool {
    let inner = inner.filter;
    if outer.starts_with(['+', '#']) && inner.starts_with('$') {
        return false;
    }
    // Alone, `#` matches one level or more, as every topic has one. Behind another level it matches none or more.
    if inner == "#" {
        return outer == "#" || outer == "+/#";
    }
    // The level before this `#` is empty, and the empty text is not a topic name.
    if inner == "/#" {
        return matches!(outer, "#" | "+/#" | "+/+/#" | "/#" | "/+/#");
    }
    let mut levels = inner.split('/');
    for level in outer.split('/') {
        match (level, levels.next()) {
            ("#", _) => return true,
            ("+", Some(within)) if within != "#" => {}
            // `inner` has a `+` or `#` here: only the same wildcard covers it.
            (level, Some(within)) if level == within => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

/// Whether some topic name may match both of these valid filters.
pub fn overlap(one: &str, other: &str) -> bool {
    if one.starts_with('$') != other.starts_with('$') {
        return false;
    }
    let (mut ones, mut others) = (one.split('/'), other.split('/'));
    loop {
        match (ones.next(), others.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
            _ => return false,
        }
    }
}

/// The filter for the topic names that match both of these valid filters. `None` if they do not overlap.
pub(super) fn intersection(one: &str, other: &str) -> Option<String> {
    if !overlap(one, other) {
        return None;
    }
    let mut ones = one.split('/');
    let mut others = other.split('/');
    let mut levels = Vec::new();
    loop {
        match (ones.next(), others.next()) {
            (Some("#"), level) => levels.extend(level.into_iter().chain(&mut others)),
            (level, Some("#")) => levels.extend(level.into_iter().chain(&mut ones)),
            (Some("+"), Some(level)) | (Some(level), _) => levels.push(level),
            (None, _) => return Some(levels.join("/")).filter(|filter| !filter.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topics::{matches, validate_filter};

    fn covered(outer: &str, inner: &str) -> bool {
        covers(outer, &validate_filter(inner).unwrap())
    }

    #[test]
    fn by_hand() {
        for (outer, inner, expected) in [
            ("#", "a", true),
            ("#", "+/b", true),
            ("#", "#", true),
            ("+/#", "#", true),
            ("+/+", "#", false),
            ("+", "#", false),
            ("+", "+", true),
            ("a/#", "a", true),
            ("a/#", "a/+/#", true),
            ("a/+/#", "a/#", false),
            ("a/+", "a/#", false),
            ("a/+", "a/b", true),
            ("a/b", "a/+", false),
            ("a/b", "a/b/c", false),
            ("a/b/c", "a/b", false),
            ("+/b", "a/b", true),
            ("#", "$SYS/#", false),
            ("+/#", "$SYS/x", false),
            ("$SYS/#", "$SYS/+/x", true),
            ("$SYS/#", "#", false),
            ("$SYS/+", "$SYS/x", true),
            ("#", "$share/g/a/+", true),
            ("a/#", "$share/g/b", false),
            ("#", "$share/g/$SYS/x", false),
            ("$SYS/#", "$share/g/$SYS/x", true),
            ("+", "", false),
            ("a/", "a/", true),
            ("/+/#", "/#", true),
            ("+/+/#", "/#", true),
            ("/+", "/#", false),
            ("a/+", "a/", true),
        ] {
            if !inner.is_empty() {
                assert_eq!(covered(outer, inner), expected, "{outer} {inner}");
            }
        }
    }

    /// All topic names of up to four levels. No filter contains `z`, so it stands for all other texts.
    fn topics() -> Vec<String> {
        let levels = ["a", "b", "", "z", "$s"];
        let mut all: Vec<String> = Vec::new();
        let mut last: Vec<String> = levels.iter().map(ToString::to_string).collect();
        for _ in 0..4 {
            all.extend(last.iter().filter(|topic| !topic.is_empty()).cloned());
            last = last.iter().flat_map(|head| levels.map(|level| format!("{head}/{level}"))).collect();
        }
        all
    }

    fn filters() -> impl Strategy<Value = String> {
        let level = prop::sample::select(vec!["a", "b", "", "+", "$s"]);
        (prop::collection::vec(level, 0..=3), any::<bool>())
            .prop_map(|(mut levels, all)| {
                if all || levels.is_empty() {
                    levels.push("#");
                }
                levels.join("/")
            })
            .prop_filter("not empty", |filter| !filter.is_empty())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn agrees_with_matching_every_topic(outer in filters(), inner in filters()) {
            let all = topics();
            let naive = all.iter().filter(|topic| matches(&inner, topic)).all(|topic| matches(&outer, topic));
            prop_assert_eq!(covered(&outer, &inner), naive, "{} {}", outer, inner);
            let shared = format!("$share/g/{inner}");
            prop_assert_eq!(covered(&outer, &shared), naive);
        }
    }
}
