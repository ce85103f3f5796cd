//! Reads times as devices send them. All results are microseconds since 1970, in UTC.

use std::ops::{Range, RangeInclusive};

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase};
use rookery_base::clock::UnixMillis;
use time::format_description::well_known::{Iso8601, Rfc2822};
use time::{Date, OffsetDateTime, PrimitiveDateTime};

const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3600 * SECOND;
/// The years 1980 to 2199. No number is in them with two units.
const PLAUSIBLE: Range<i64> = 315_532_800 * SECOND..7_258_118_400 * SECOND;
/// The years 2000 to 2099. Numbers of this size are often other things, such as an uptime.
const PLAUSIBLE_SECONDS: Range<i64> = 946_684_800 * SECOND..4_102_444_800 * SECOND;

/// What a number counts, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Seconds = 1_000_000_000,
    Millis = 1_000_000,
    Micros = 1000,
    Nanos = 1,
}

pub const UNITS: &[(&str, Unit)] = &[
    ("s", Unit::Seconds),
    ("ms", Unit::Millis),
    ("us", Unit::Micros),
    ("ns", Unit::Nanos),
    ("seconds", Unit::Seconds),
    ("milliseconds", Unit::Millis),
    ("microseconds", Unit::Micros),
    ("nanoseconds", Unit::Nanos),
];

/// What a column says about its times.
#[derive(Debug, Default)]
pub struct TimeFormat {
    pub unit: Option<Unit>,
    /// Of the times that name none. `None`: UTC.
    pub zone: Option<TimeZone>,
}

/// For where no column says anything.
pub static ANY_FORMAT: TimeFormat = TimeFormat { unit: None, zone: None };

/// Reads the times of one record for one column.
#[derive(Clone, Copy)]
pub struct Times<'a> {
    pub format: &'a TimeFormat,
    /// When the record entered the log.
    pub arrival: UnixMillis,
}

/// A time, or why a value is none.
pub type Micros = Result<i64, &'static str>;

pub const OUT_OF_RANGE: &str = "it is not within the years -9999 to 9999";
pub const NO_TIME: &str = "expected a number, or a string such as 2026-12-18T03:58:27Z";

impl Times<'_> {
    /// A count since 1970, or a day such as 20261218.
    pub fn of_number(self, whole: i64, fraction: f64) -> Micros {
        let counted = |unit: Unit| {
            let micros = (i128::from(whole) * unit as i128).div_euclid(1000);
            i64::try_from(micros + (fraction * (unit as i64 as f64) / 1000.0).round() as i128).ok()
        };
        if let Some(unit) = self.format.unit {
            return counted(unit).ok_or(OUT_OF_RANGE);
        }
        let plausible = |unit| {
            counted(unit).filter(|it| if unit == Unit::Seconds { PLAUSIBLE_SECONDS } else { PLAUSIBLE }.contains(it))
        };
        let count = [Unit::Seconds, Unit::Millis, Unit::Micros, Unit::Nanos].into_iter().find_map(plausible);
        match (count, compact(whole).filter(|_| fraction == 0.0)) {
            (Some(_), Some(day)) if self.is_within(day, 366 * 24 * HOUR) => {
                Err("it may be seconds, or a day and an hour; give the column a `unit`")
            }
            (Some(count), _) => Ok(count),
            (None, Some(local)) => self.of_local(local),
            (None, None) => Err("it is plausible in no unit; give the column a `unit`"),
        }
    }

    /// A day, or a day and a time.
    pub fn of_text(self, text: &str) -> Micros {
        if let Some((local, rest)) = separated(text) {
            if rest.is_empty() {
                return self.of_local(local);
            } else if let Some(zone) = zone(rest.trim_start()) {
                return self.in_zone(local, &zone);
            }
        }
        let (iso, format) = (text.replacen(' ', "T", 1).to_ascii_uppercase(), &Iso8601::PARSING);
        let local = match iso.split_once('T') {
            _ if iso == "EPOCH" => return Ok(0),
            None => Date::parse(&iso, format).ok().map(Date::midnight),
            Some((_, time)) if time.contains(['Z', '+', '-']) => None,
            Some(_) => PrimitiveDateTime::parse(&iso, format).ok(),
        };
        if let Some(local) = local {
            return self.of_local(micros(local.assume_utc()));
        }
        let in_mail = |_| OffsetDateTime::parse(text, &Rfc2822);
        OffsetDateTime::parse(&iso, format).or_else(in_mail).map(micros).map_err(|_| NO_TIME)
    }

    /// What clocks in the column's time zone show at this time.
    pub fn local(self, micros: i64) -> i64 {
        let offset = |zone: &TimeZone| Some(zone.to_offset(Timestamp::from_microsecond(micros).ok()?).seconds());
        micros + i64::from(self.format.zone.as_ref().and_then(offset).unwrap_or(0)) * SECOND
    }

    /// The reverse of [`Self::local`].
    pub fn of_local(self, local: i64) -> Micros {
        self.format.zone.as_ref().map_or(Ok(local), |zone| self.in_zone(local, zone))
    }

    /// The time at which clocks in `zone` show `local`.
    fn in_zone(self, local: i64, zone: &TimeZone) -> Micros {
        let utc = |offset: Offset| local - i64::from(offset.seconds()) * SECOND;
        if let Ok(offset) = zone.to_fixed_offset() {
            return Ok(utc(offset));
        }
        let shown = Offset::UTC.to_datetime(Timestamp::from_microsecond(local).map_err(|_| OUT_OF_RANGE)?);
        match zone.to_ambiguous_timestamp(shown).offset() {
            AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Gap { before: offset, .. } => Ok(utc(offset)),
            AmbiguousOffset::Fold { before, after } => {
                let recent = [before, after].map(utc).into_iter().find(|time| self.is_within(*time, HOUR / 4));
                recent.ok_or("clocks in its time zone showed it twice")
            }
        }
    }

    fn is_within(self, time: i64, span: i64) -> bool {
        (i128::from(self.arrival.0) * 1000 - i128::from(time)).abs() < span.into()
    }
}

/// A time zone such as `Z`, `+01:00`, `UTC+1` or `Europe/Berlin`.
pub fn zone(text: &str) -> Option<TimeZone> {
    let after = |name: &str| text.split_at_checked(name.len()).filter(|(it, _)| it.eq_ignore_ascii_case(name));
    let offset = ["UTC", "GMT", "Z"].into_iter().find_map(after).map_or(text, |(_, offset)| offset);
    let Some(rest) = offset.strip_prefix(['+', '-']) else {
        let named = || TimeZoneDatabase::bundled().get(text).ok().filter(|zone| !zone.is_unknown());
        return if offset.is_empty() && !text.is_empty() { Some(TimeZone::UTC) } else { named() };
    };
    let mut rest = Cursor(rest);
    let mut seconds = rest.number(1..=2)? * 3600;
    for unit in [60, 1] {
        if rest.skip(&[':']).is_some() || !rest.0.is_empty() {
            seconds += rest.number(2..=2).filter(|it| *it < 60)? * unit;
        }
    }
    let seconds = if offset.starts_with('-') { -seconds } else { seconds };
    Offset::from_seconds(seconds as i32).ok().filter(|_| rest.0.is_empty()).map(TimeZone::fixed)
}

/// Reads the spellings of SQL, such as `2026/12/18 3:58:27.25`, as if they were UTC. Returns the rest of `text` too.
/// The year has four digits, because `18-12-26` has several meanings.
fn separated(text: &str) -> Option<(i64, &str)> {
    let mut rest = Cursor(text);
    let (year, separator, month) = (rest.number(4..=4)?, rest.skip(&['-', '/', '\\', ' ', '.'])?, rest.number(1..=2)?);
    let (_, day) = (rest.skip(&[separator])?, rest.number(1..=2)?);
    let (mut clock, mut fraction) = ([0; 3], 0);
    if !rest.0.is_empty() {
        rest.skip(&['T', 't', ' '])?;
        rest.0 = rest.0.trim_start();
        (clock[0], _, clock[1]) = (rest.number(1..=2)?, rest.skip(&[':'])?, rest.number(0..=2)?);
        if rest.skip(&[':']).is_some() {
            clock[2] = rest.number(0..=2)?;
            fraction = rest.skip(&['.', ',']).map_or(0, |_| rest.fraction());
        }
    }
    Some((civil([year, month, day], clock)? + fraction, rest.0))
}

/// Reads 20261218, which the hour, the minute and the second may follow, as if it were UTC.
fn compact(number: i64) -> Option<i64> {
    let digits = number.checked_ilog10().map(|it| it + 1).filter(|it| matches!(it, 8 | 10 | 12 | 14))?;
    let full = number * 10_i64.pow(14 - digits);
    let (pair, year) = (|from_end: u32| full / 100_i64.pow(from_end) % 100, full / 100_i64.pow(5));
    civil([year, pair(4), pair(3)], [2, 1, 0].map(pair)).filter(|_| (1900..2200).contains(&year))
}

/// The year has at most four digits, and all others two.
fn civil([year, month, day]: [i64; 3], [hour, minute, second]: [i64; 3]) -> Option<i64> {
    let day = Date::from_calendar_date(year as i32, (month as u8).try_into().ok()?, day as u8).ok()?;
    let of_day = hour * HOUR + (minute * 60 + second) * SECOND;
    (minute < 60 && second < 60 && of_day <= 24 * HOUR).then(|| micros(day.midnight().assume_utc()) + of_day)
}

fn micros(moment: OffsetDateTime) -> i64 {
    moment.unix_timestamp() * SECOND + i64::from(moment.microsecond())
}

/// What is left of a text.
struct Cursor<'a>(&'a str);

impl<'a> Cursor<'a> {
    fn skip(&mut self, any_of: &[char]) -> Option<char> {
        let first = self.0.chars().next()?;
        self.0 = self.0.strip_prefix(any_of)?;
        Some(first)
    }

    fn digits(&mut self, most: usize) -> &'a str {
        let digits;
        (digits, self.0) = self.0.split_at(self.0.bytes().take(most).take_while(u8::is_ascii_digit).count());
        digits
    }

    /// A number with so many digits. Without any, it is 0.
    fn number(&mut self, count: RangeInclusive<usize>) -> Option<i64> {
        let digits = self.digits(*count.end());
        count.contains(&digits.len()).then(|| digits.parse().unwrap_or(0))
    }

    /// The digits after a decimal point, as millionths.
    fn fraction(&mut self) -> i64 {
        let digits = self.digits(usize::MAX).bytes().chain([b'0'; 6]).take(6);
        digits.fold(0, |number, digit| number * 10 + i64::from(digit - b'0'))
    }
}
