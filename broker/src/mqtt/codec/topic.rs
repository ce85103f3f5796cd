//! Checks of topic names (4.7). `cluster::topics` checks filters.

pub(super) const EMPTY_NAME: &str = "the topic name is empty";
pub(super) const NOT_A_NAME: &str = "the topic name has wildcards or u+0000";

/// A topic name has at least one character, no wildcards and no U+0000. Reader and writer check that it is UTF-8 and
/// has at most 65,535 bytes.
pub(super) fn check_name(topic: &str) -> Result<(), &'static str> {
    if topic.is_empty() {
        return Err(EMPTY_NAME);
    }
    if topic.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0)) {
        return Err(NOT_A_NAME);
    }
    Ok(())
}
