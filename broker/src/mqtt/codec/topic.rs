//! Checks of topic names (4.7). `cluster::topics` checks filters.

/// A topic name has at least one character, no wildcards and no U+0000. Reader and writer check that it is UTF-8 and
/// has at most 65,535 bytes.
pub(super) fn check_name(topic: &str) -> Result<(), &'static str> {
    if topic.is_empty() {
        return Err("the topic name is empty");
    }
    if topic.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0)) {
        return Err("the topic name has wildcards or u+0000");
    }
    Ok(())
}
