//! Times in the format of the API.

use rookery_base::clock::UnixMillis;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// RFC 3339 with microseconds and `Z`, such as `2022-05-11T23:13:08.383000Z`. Times are stored in milliseconds, so the
/// last three digits are 0. A time after the year 9999 is shown as the last moment of that year.
pub fn rfc3339(at: UnixMillis) -> String {
    let Ok(t) = OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.0) * 1_000_000) else {
        return "9999-12-31T23:59:59.999999Z".to_owned();
    };
    format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:06}Z",
        t.year(),
        u8::from(t.month()),
        t.day(),
        t.hour(),
        t.minute(),
        t.second(),
        t.microsecond()
    )
}

/// Parses what [`rfc3339`] writes. The text may have another time zone, and digits beyond milliseconds are ignored.
pub fn from_rfc3339(text: &str) -> Option<UnixMillis> {
    let at = OffsetDateTime::parse(text.trim(), &Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok().map(UnixMillis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_can_be_read() {
        for at in [0, 1_652_310_788_383] {
            assert_eq!(from_rfc3339(&rfc3339(UnixMillis(at))), Some(UnixMillis(at)));
        }
        assert_eq!(from_rfc3339("1970-01-01T01:00:00.001+01:00"), Some(UnixMillis(1)));
        assert_eq!(from_rfc3339("yesterday"), None);
    }

    #[test]
    fn micros_and_z() {
        assert_eq!(rfc3339(UnixMillis(1_652_310_788_383)), "2022-05-11T23:13:08.383000Z");
        assert_eq!(rfc3339(UnixMillis(0)), "1970-01-01T00:00:00.000000Z");
        assert_eq!(rfc3339(UnixMillis(u64::MAX)), "9999-12-31T23:59:59.999999Z");
    }
}
