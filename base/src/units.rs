//! PURE. Durations and sizes as people write them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Longest lifetime, seconds: 100 years. So a sum with a point in time cannot overflow.
pub const MAX_SECONDS: u64 = 100 * 365 * DAY;
const DAY: u64 = 24 * 3600;

/// A time that a caller asks for: `90s`, `15m`, `1d12h`, `30d`, `1w`, a number of seconds, or `-1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// `-1`: without an end.
    Never,
    /// This many seconds from now; not 0.
    Seconds(u64),
}

/// Why a text is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadDuration {
    /// It does not begin with a number, or the number is negative or has a fraction.
    #[error(
        "{0:?} is not a duration: write a whole number and a unit, such as 90s, 15m, 1d12h, 30d or 1w, or -1 for never"
    )]
    Number(String),
    /// The unit is unknown. Months and years are not allowed, because their length varies.
    #[error("{0:?} is not a unit of time: use s, m, h, d or w")]
    Unit(String),
    /// It is 0.
    #[error("a duration of 0 would expire at once: leave it out for the default, or use -1 for never")]
    Zero,
    /// It is more than 100 years.
    #[error("a duration is at most 100 years; use -1 for never")]
    TooLong,
}

impl FromStr for Lifetime {
    type Err = BadDuration;

    fn from_str(text: &str) -> Result<Self, BadDuration> {
        let text = text.trim();
        if text == "-1" {
            return Ok(Lifetime::Never);
        }
        let (mut rest, mut sum) = (text, 0_u64);
        while rest.len() == text.len() || !rest.is_empty() {
            let (number, after) = split(rest, |letter| letter.is_ascii_digit());
            let (unit, after) = split(after.trim_start(), |letter| !letter.is_ascii_digit());
            if number.is_empty() || unit.starts_with(['.', ',']) {
                return Err(BadDuration::Number(text.to_owned()));
            }
            let unit = unit.trim();
            // A number alone means seconds. In `1h30` the 30 could mean anything.
            let known = seconds_of(unit).filter(|_| !unit.is_empty() || rest.len() == text.len());
            let unit = known.ok_or_else(|| BadDuration::Unit(if unit.is_empty() { rest } else { unit }.to_owned()))?;
            // Only digits are left, so if they do not parse, the number is too large.
            let number: u64 = number.parse().map_err(|_| BadDuration::TooLong)?;
            sum = number.checked_mul(unit).and_then(|part| part.checked_add(sum)).ok_or(BadDuration::TooLong)?;
            rest = after;
        }
        match sum {
            0 => Err(BadDuration::Zero),
            1..=MAX_SECONDS => Ok(Lifetime::Seconds(sum)),
            _ => Err(BadDuration::TooLong),
        }
    }
}

impl fmt::Display for Lifetime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Seconds(seconds) = *self else { return f.write_str("-1") };
        let whole = [(DAY, 'd'), (3600, 'h'), (60, 'm')].into_iter().find(|(unit, _)| seconds.is_multiple_of(*unit));
        let (unit, letter) = whole.unwrap_or((1, 's'));
        write!(f, "{}{letter}", seconds / unit)
    }
}

/// Reads a time that may be 0 or have a fraction: `500ms`, `60s`, `1m30s`, or seconds such as `0.5`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let millis = || text.strip_suffix("ms")?.trim().parse().ok().map(Duration::from_millis);
    let seconds = || Duration::try_from_secs_f64(text.strip_suffix('s').unwrap_or(text).parse().ok()?).ok();
    let longer =
        || if let Ok(Lifetime::Seconds(seconds)) = text.parse() { Some(Duration::from_secs(seconds)) } else { None };
    millis().or_else(seconds).or_else(longer).ok_or_else(|| "write a time such as 500ms, 60s or 5m".to_owned())
}

/// As [`duration`], in seconds.
pub fn fractional_seconds(text: &str) -> Result<f64, String> {
    duration(text).map(|it| it.as_secs_f64())
}

/// The same for a field that holds no fraction.
pub fn whole_seconds<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let time = Some(duration(text)?).filter(|it| it.subsec_nanos() == 0).ok_or("it must be whole seconds")?;
    T::try_from(time.as_secs()).map_err(|_| "it is too long".to_owned())
}

/// As [`size`], for a smaller field.
pub fn small_size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    T::try_from(size(text)?).map_err(|_| "it is too large".to_owned())
}

/// Reads `512KB`, `8MiB`, or bytes. A KB has 1,024 bytes.
pub fn size(text: &str) -> Result<u64, String> {
    let (number, unit) = split(text, |letter| letter.is_ascii_digit());
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "k" | "kb" | "kib" => Some(1 << 10),
        "m" | "mb" | "mib" => Some(1 << 20),
        "g" | "gb" | "gib" => Some(1 << 30),
        _ => None,
    };
    let bytes = number.parse::<u64>().ok().zip(unit).map(|(number, unit)| number.saturating_mul(unit));
    bytes.ok_or_else(|| "write a size such as 512KB or 8MB".to_owned())
}

/// Splits `text` before the first letter for which `belongs` is false.
fn split(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|letter| !belongs(letter)).unwrap_or(text.len()))
}

fn seconds_of(unit: &str) -> Option<u64> {
    Some(match unit.to_ascii_lowercase().as_str() {
        "" | "s" | "sec" | "secs" | "second" | "seconds" => 1,
        "m" | "min" | "mins" | "minute" | "minutes" => 60,
        "h" | "hour" | "hours" => 3600,
        "d" | "day" | "days" => DAY,
        "w" | "week" | "weeks" => 7 * DAY,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_people_write() {
        let seconds = |text: &str| match text.parse() {
            Ok(Lifetime::Seconds(seconds)) => seconds,
            other => panic!("{text}: {other:?}"),
        };
        let written = ["48h", "30d", "90s", "1w", "3600", "15m", "2 days", "1D", "36500d"];
        let meant = [172_800, 2_592_000, 90, 604_800, 3600, 900, 172_800, 86_400, MAX_SECONDS];
        assert_eq!(["1d12h", "1h30m", " 1 day 2 hours 3s\n"].map(seconds), [129_600, 5400, 93_603]);
        assert_eq!(written.map(seconds), meant);
        assert_eq!("-1".parse(), Ok(Lifetime::Never));
    }

    #[test]
    fn short_times_and_sizes() {
        let times = ["500ms", "500 ms", "0.5", "0.5s", "0", "60s", "1m30s"].map(|text| duration(text).unwrap());
        assert_eq!(times.map(|time| time.as_millis()), [500, 500, 500, 500, 0, 60_000, 90_000]);
        let sizes = ["7", "7b", "512KB", "512 k", "8MiB", "8mb", "1G"].map(|text| size(text).unwrap());
        assert_eq!(sizes, [7, 7, 512 << 10, 512 << 10, 8 << 20, 8 << 20, 1 << 30]);
        for bad in ["", "-1", "1.5m", "1e400", "1tb"] {
            assert!(duration(bad).is_err() && size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn what_they_should_not() {
        let error = |text: &str| text.parse::<Lifetime>().unwrap_err();
        assert_eq!(error(""), BadDuration::Number(String::new()));
        assert_eq!(error("h"), BadDuration::Number("h".into()));
        assert_eq!(error("-2"), BadDuration::Number("-2".into()));
        assert_eq!(error("1.5h"), BadDuration::Number("1.5h".into()));
        assert_eq!(error("1mo"), BadDuration::Unit("mo".into()));
        assert_eq!(error("1h30mo"), BadDuration::Unit("mo".into()));
        assert_eq!(error("1h30"), BadDuration::Unit("30".into()));
        assert_eq!(error("1h 0.5m"), BadDuration::Number("1h 0.5m".into()));
        assert_eq!(error("1h-5m"), BadDuration::Unit("h-".into()));
        assert_eq!(error("5ms"), BadDuration::Unit("ms".into()));
        assert_eq!(error("0"), BadDuration::Zero);
        assert_eq!(error("0d"), BadDuration::Zero);
        assert_eq!(error("36501d"), BadDuration::TooLong);
        assert_eq!(error("99999999999999999999w"), BadDuration::TooLong);
        assert_eq!(error("18446744073709551615w"), BadDuration::TooLong);
    }
}
