//! What releases have written. Users have these bytes on their disks, so only `added` changes when a record gets a
//! field. `tests/released.rs` compares them with the bytes of 0.1.0.

mod added;
mod layouts;
mod snapshot;
#[cfg(test)]
mod tests;

use self::added::ADDED;
pub(super) use self::layouts::members;
pub(super) use self::snapshot::{read_snapshot, write_snapshot};
use super::encoding::Release;

/// The first release that knows a field or variant which [`members`] does not list.
pub(super) fn since((of, variant): (&str, &str), member: &str) -> Release {
    let wanted = if variant.is_empty() { of } else { &format!("{of}::{variant}") };
    let has_member = |(name, added): &(&str, &str)| *name == wanted && added.split(' ').any(|it| it == member);
    let listed = ADDED.iter().find(|(_, types)| types.iter().any(has_member));
    listed.map_or_else(Release::own, |(release, _)| *release)
}

/// The one struct that has versions. Version 0 is the first 21 limits. A later version begins with a zero, which no
/// `packet_bytes` is, and with its number.
pub(super) const LIMITS: &str = "BrokerLimits";
/// The number of limits in each version.
const LIMIT_COUNTS: [usize; 5] = [21, 29, 30, 32, 33];
/// The values of the limits that the versions 1 to 4 have added, in a record of an earlier version.
const MISSING_LIMITS: [&[u8]; 4] = [&[2, 1, 1, 1, 1, 1, 1, 0], &[0], &[0, 0], &[0]];

/// Turns all limits, which `out` has from `start` on, into the lowest version that has the same meaning.
pub(super) fn shorten_limits(out: &mut Vec<u8>, start: usize) {
    let (mut version, lowest) = (MISSING_LIMITS.len(), usize::from(out[start] == 0));
    while version > lowest && out.ends_with(MISSING_LIMITS[version - 1]) {
        version -= 1;
        out.truncate(out.len() - MISSING_LIMITS[version].len());
    }
    if version > 0 {
        out.splice(start..start, [0, version as u8]);
    }
}

/// Takes the version of limits from `input`. Returns how many limits follow, and the values of the next ones. All
/// further ones are zero.
pub(super) fn open_limits(input: &mut &[u8]) -> Result<(usize, &'static [u8]), &'static str> {
    match *input {
        [0, version @ 1..=4, rest @ ..] => {
            *input = rest;
            Ok((LIMIT_COUNTS[usize::from(*version)], &[]))
        }
        [0, ..] => Err("limits of an unknown version"),
        _ => Ok((LIMIT_COUNTS[0], MISSING_LIMITS[0])),
    }
}
