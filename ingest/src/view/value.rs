//! The values of a view, and how one type becomes another.

use std::borrow::Cow;
use std::fmt;

use time::OffsetDateTime;

use super::times::{Micros, NO_TIME, OUT_OF_RANGE, Times};

const MICROS_A_DAY: i64 = 86_400_000_000;
/// The years -9999 to 9999, in microseconds since 1970.
const YEARS: std::ops::Range<i64> = -377_705_116_800_000_000..253_402_300_800_000_000;
/// Characters of a value that an error shows.
const SHOWN: usize = 64;

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    Varchar,
    Boolean,
    Integer,
    Bigint,
    Double,
    Date,
    Timestamp,
}

impl Type {
    pub(super) const ALL: [Self; 7] =
        [Self::Varchar, Self::Boolean, Self::Integer, Self::Bigint, Self::Double, Self::Date, Self::Timestamp];

    /// Their names in other tools.
    pub(super) const ALIASES: &[(&str, Self)] = &[
        ("string", Self::Varchar),
        ("text", Self::Varchar),
        ("bool", Self::Boolean),
        ("int", Self::Integer),
        ("int32", Self::Integer),
        ("long", Self::Bigint),
        ("int64", Self::Bigint),
        ("float", Self::Double),
        ("float64", Self::Double),
        ("real", Self::Double),
        ("datetime", Self::Timestamp),
    ];

    /// Its name in a definition.
    pub fn name(self) -> &'static str {
        match self {
            Self::Varchar => "varchar",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Bigint => "bigint",
            Self::Double => "double",
            Self::Date => "date",
            Self::Timestamp => "timestamp",
        }
    }
}

/// A value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// No value.
    Null,
    /// A `varchar`.
    Text(Cow<'a, str>),
    /// A `boolean`.
    Boolean(bool),
    /// An `integer` or a `bigint`.
    Integer(i64),
    /// A `double`.
    Double(f64),
    /// Days since 1970.
    Date(i32),
    /// Microseconds since 1970, in UTC.
    Timestamp(i64),
    /// A number that keeps its spelling, such as `007`, `1.10`, `NaN` or one beyond 64 bits. No column has it.
    Numeral(Cow<'a, str>),
    /// A number that is known to count milliseconds since 1970. No column has it.
    Millis(i64),
}

impl<'a> Value<'a> {
    /// What a word without quotes means in YAML. `None`: it is a text.
    pub(crate) fn unquoted(word: &str) -> Option<Value<'static>> {
        match word {
            "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
            "true" | "True" | "TRUE" => Some(Value::Boolean(true)),
            "false" | "False" | "FALSE" => Some(Value::Boolean(false)),
            _ => Value::number(word.to_owned().into()),
        }
    }

    /// The finite number in `text`. As a text, it is `text` again.
    pub(super) fn number(text: Cow<'a, str>) -> Option<Self> {
        let double = || text.parse().ok().filter(|number: &f64| number.is_finite()).map(Self::Double);
        let number = text.parse().ok().map(Self::Integer).or_else(double)?;
        Some(if number.to_string() == text { number } else { Self::Numeral(text) })
    }

    /// The same value as one of type `to`, or why it is none. Null stays null.
    pub(super) fn cast(self, to: Type, times: Times<'_>) -> Result<Self, String> {
        let no = || format!("{} is no {}", self.shown(), to.name());
        let micros = || self.micros(times).map_err(|why| format!("{}: {why}", no()));
        let cast = match to {
            _ if self == Self::Null => return Ok(self),
            Type::Varchar => return Ok(self.into_text().map_or(Self::Null, Self::Text)),
            Type::Boolean => self.boolean().map(Self::Boolean),
            Type::Integer => self.integer().filter(|number| i32::try_from(*number).is_ok()).map(Self::Integer),
            Type::Bigint => self.integer().map(Self::Integer),
            Type::Double => self.double().map(Self::Double),
            Type::Date if matches!(self, Self::Date(_)) => return Ok(self),
            Type::Date => Some(Self::Date(times.local(micros()?).div_euclid(MICROS_A_DAY) as i32)),
            Type::Timestamp => Some(Self::Timestamp(micros()?)),
        };
        cast.ok_or_else(no)
    }

    /// `None` for null.
    pub(super) fn into_text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Null => None,
            Self::Text(text) | Self::Numeral(text) => Some(text),
            other => Some(other.to_string().into()),
        }
    }

    /// For an error.
    pub(super) fn shown(&self) -> String {
        let (Self::Text(text) | Self::Numeral(text)) = self else { return self.to_string() };
        let (start, rest) = text.split_at(text.char_indices().nth(SHOWN).map_or(text.len(), |(at, _)| at));
        let dots = if rest.is_empty() { "" } else { "..." };
        if matches!(self, Self::Text(_)) { format!("{start:?}{dots}") } else { format!("{start}{dots}") }
    }

    pub(super) fn boolean(&self) -> Option<bool> {
        let is_among = |text: &str, words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
        match self {
            Self::Boolean(truth) => Some(*truth),
            Self::Integer(number @ (0 | 1)) => Some(*number == 1),
            Self::Text(text) if is_among(text, ["true", "t", "yes", "y", "on", "1"]) => Some(true),
            Self::Text(text) if is_among(text, ["false", "f", "no", "n", "off", "0"]) => Some(false),
            _ => None,
        }
    }

    pub(super) fn integer(&self) -> Option<i64> {
        // From 2^53 on, a double may have lost digits of what was sent.
        let whole = || self.double().filter(|it| it.fract() == 0.0 && it.abs() < 2_f64.powi(53)).map(|it| it as i64);
        match self {
            Self::Integer(number) | Self::Millis(number) => Some(*number),
            Self::Text(text) | Self::Numeral(text) => text.trim().parse().ok().or_else(whole),
            _ => whole(),
        }
    }

    pub(super) fn double(&self) -> Option<f64> {
        match self {
            Self::Integer(number) | Self::Millis(number) => Some(*number as f64),
            Self::Double(number) => Some(*number),
            // `1e999` is too large, and not infinite.
            Self::Text(text) | Self::Numeral(text) => {
                text.trim().parse().ok().filter(|it: &f64| it.is_finite() || !text.contains(char::is_numeric))
            }
            _ => None,
        }
    }

    /// Microseconds since 1970, within the years -9999 to 9999.
    pub(super) fn micros(&self, times: Times<'_>) -> Micros {
        let micros = match (self, self.integer(), self.double()) {
            (Self::Timestamp(micros), ..) => *micros,
            (Self::Date(days), ..) => times.of_local(i64::from(*days) * MICROS_A_DAY)?,
            (Self::Millis(millis), ..) => millis.saturating_mul(1000),
            (_, Some(whole), _) => times.of_number(whole, 0.0)?,
            (.., Some(number)) if number.abs() < 2_f64.powi(63) => times.of_number(number as i64, number.fract())?,
            (.., Some(_)) => return Err(OUT_OF_RANGE),
            (Self::Text(text), ..) => times.of_text(text.trim())?,
            _ => return Err(NO_TIME),
        };
        if YEARS.contains(&micros) { Ok(micros) } else { Err(OUT_OF_RANGE) }
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let utc = |micros: i64| {
            OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1000).unwrap_or(OffsetDateTime::UNIX_EPOCH)
        };
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Text(text) | Self::Numeral(text) => f.write_str(text),
            Self::Boolean(truth) => write!(f, "{truth}"),
            Self::Integer(number) | Self::Millis(number) => write!(f, "{number}"),
            Self::Double(number) => write!(f, "{number:?}"),
            Self::Date(days) => write!(f, "{}", utc(i64::from(*days).saturating_mul(MICROS_A_DAY)).date()),
            Self::Timestamp(micros) => {
                let (date, (hour, minute, second, micros)) = (utc(*micros).date(), utc(*micros).to_hms_micro());
                let fraction = format!(".{micros:06}");
                write!(f, "{date} {hour:02}:{minute:02}:{second:02}{}", fraction.trim_end_matches(['0', '.']))
            }
        }
    }
}
