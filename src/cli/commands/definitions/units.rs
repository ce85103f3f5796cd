//! Times and sizes with units. The name of a setting says what its number counts.

use rookery_admin::resources::definitions::{Field, Kind};
use rookery_base::units::{MAX_SECONDS, duration, size, whole_seconds};

#[derive(Clone, Copy)]
pub enum Unit {
    Seconds,
    Milliseconds,
    Bytes,
}

impl Unit {
    pub fn of(field: &Field) -> Option<Self> {
        match field.kind {
            Kind::Seconds => Some(Self::Seconds),
            Kind::Number { .. } => Self::of_name(field.name),
            _ => None,
        }
    }

    pub fn of_name(name: &str) -> Option<Self> {
        if name.contains("bytes") {
            Some(Self::Bytes)
        } else if name.ends_with("_ms") {
            Some(Self::Milliseconds)
        } else {
            (name.ends_with("_s") && !name.ends_with("_per_s")).then_some(Self::Seconds)
        }
    }

    /// Reads a text that ends with a unit.
    pub fn parse(self, text: &str) -> Result<u64, String> {
        match self {
            Self::Seconds => whole_seconds(text),
            Self::Milliseconds => duration(text).map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)),
            Self::Bytes => size(text),
        }
    }

    /// Formats `number` in the largest unit that divides it evenly, such as `2h` for 7200 seconds. `None` if no unit does.
    pub fn format(self, number: u64) -> Option<String> {
        let units: &[(u64, &str)] = match self {
            Self::Seconds if number > MAX_SECONDS => &[],
            Self::Seconds => &[(86_400, "d"), (3600, "h"), (60, "m")],
            Self::Milliseconds => &[(60_000, "m"), (1000, "s")],
            Self::Bytes => &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")],
        };
        let (factor, unit) = units.iter().find(|(factor, _)| number > 0 && number.is_multiple_of(*factor))?;
        Some(format!("{}{unit}", number / factor))
    }
}
