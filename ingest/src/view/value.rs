//! The values of a view, and how one type becomes another.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, PrimitiveDateTime};

const MICROS_A_DAY: i64 = 86_400_000_000;
/// Characters of a value that an error shows.
const SHOWN: usize = 64;

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in SQL")]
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
}

impl<'a> Value<'a> {
    /// What a word without quotes means in YAML. `None`: it is a text.
    pub(super) fn unquoted(word: &str) -> Option<Value<'static>> {
        let double = || word.parse().ok().filter(|number: &f64| number.is_finite()).map(Value::Double);
        match word {
            "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
            "true" | "True" | "TRUE" => Some(Value::Boolean(true)),
            "false" | "False" | "FALSE" => Some(Value::Boolean(false)),
            _ => word.parse().ok().map(Value::Integer).or_else(double),
        }
    }

    /// The same value as one of type `to`, or why it is none. Null stays null.
    pub(super) fn cast(self, to: Type) -> Result<Self, String> {
        let cast = match to {
            _ if self == Self::Null => return Ok(self),
            Type::Varchar => return Ok(self.into_text().map_or(Self::Null, Self::Text)),
            Type::Boolean => self.boolean().map(Self::Boolean),
            Type::Integer => self.integer().filter(|number| i32::try_from(*number).is_ok()).map(Self::Integer),
            Type::Bigint => self.integer().map(Self::Integer),
            Type::Double => self.double().map(Self::Double),
            Type::Date => self.micros().map(|micros| Self::Date(micros.div_euclid(MICROS_A_DAY) as i32)),
            Type::Timestamp => self.micros().map(Self::Timestamp),
        };
        cast.ok_or_else(|| format!("{} is no {}", self.shown(), to.name()))
    }

    /// `None` for null.
    pub(super) fn into_text(self) -> Option<Cow<'a, str>> {
        match self {
            Self::Null => None,
            Self::Text(text) => Some(text),
            other => Some(other.to_string().into()),
        }
    }

    /// Compares two values that are not null. A text is first converted to the type of the other value.
    pub(super) fn compare(&self, other: &Self) -> Result<Ordering, String> {
        let order = match (self, other) {
            (Self::Text(a), Self::Text(b)) => Some(a.cmp(b)),
            (Self::Date(_) | Self::Timestamp(_), _) | (_, Self::Date(_) | Self::Timestamp(_)) => {
                self.micros().zip(other.micros()).map(|(a, b)| a.cmp(&b))
            }
            (Self::Boolean(_), _) | (_, Self::Boolean(_)) => {
                self.boolean().zip(other.boolean()).map(|(a, b)| a.cmp(&b))
            }
            _ => match self.integer().zip(other.integer()) {
                Some((a, b)) => Some(a.cmp(&b)),
                // As in SQL, NaN is above all numbers.
                None => (self.double().zip(other.double()))
                    .map(|(a, b)| a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))),
            },
        };
        order.ok_or_else(|| format!("{} cannot be compared with {}", self.shown(), other.shown()))
    }

    fn shown(&self) -> String {
        let Self::Text(text) = self else { return self.to_string() };
        let end = text.char_indices().nth(SHOWN).map_or(text.len(), |(at, _)| at);
        format!("{:?}{}", &text[..end], if end < text.len() { "..." } else { "" })
    }

    fn boolean(&self) -> Option<bool> {
        let is_among = |text: &str, words: [&str; 5]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
        match self {
            Self::Boolean(truth) => Some(*truth),
            Self::Integer(number @ (0 | 1)) => Some(*number == 1),
            Self::Text(text) if is_among(text, ["true", "t", "yes", "y", "1"]) => Some(true),
            Self::Text(text) if is_among(text, ["false", "f", "no", "n", "0"]) => Some(false),
            _ => None,
        }
    }

    fn integer(&self) -> Option<i64> {
        // From 2^53 on, a double may have lost digits of what was sent.
        let whole = || self.double().filter(|it| it.fract() == 0.0 && it.abs() < 2_f64.powi(53)).map(|it| it as i64);
        match self {
            Self::Integer(number) => Some(*number),
            Self::Text(text) => text.trim().parse().ok().or_else(whole),
            _ => whole(),
        }
    }

    fn double(&self) -> Option<f64> {
        match self {
            Self::Integer(number) => Some(*number as f64),
            Self::Double(number) => Some(*number),
            Self::Text(text) => text.trim().parse().ok(),
            _ => None,
        }
    }

    /// Microseconds since 1970, within the years -9999 to 9999. A number counts milliseconds.
    fn micros(&self) -> Option<i64> {
        let of_millis = || match self.integer() {
            Some(millis) => millis.checked_mul(1000),
            None => self.double().filter(|millis| millis.is_finite()).map(|millis| (millis * 1000.0).round() as i64),
        };
        let micros = match self {
            Self::Timestamp(micros) => Some(*micros),
            Self::Date(days) => Some(i64::from(*days) * MICROS_A_DAY),
            Self::Text(text) => of_millis().or_else(|| iso_8601(text.trim())),
            _ => of_millis(),
        };
        micros.filter(|micros| moment(*micros).is_some())
    }
}

/// Reads a day, or a day and a time. Without an offset, it is UTC.
fn iso_8601(text: &str) -> Option<i64> {
    let text = text.replacen(' ', "T", 1).to_ascii_uppercase();
    let format = &Iso8601::PARSING;
    let moment = match text.split_once('T') {
        None => Date::parse(&text, format).ok()?.midnight().assume_utc(),
        Some((_, time)) if time.contains(['Z', '+', '-']) => OffsetDateTime::parse(&text, format).ok()?,
        Some(_) => PrimitiveDateTime::parse(&text, format).ok()?.assume_utc(),
    };
    i64::try_from(moment.unix_timestamp_nanos().div_euclid(1000)).ok()
}

fn moment(micros: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1000).ok()
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let utc = |micros| moment(micros).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Text(text) => f.write_str(text),
            Self::Boolean(truth) => write!(f, "{truth}"),
            Self::Integer(number) => write!(f, "{number}"),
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
