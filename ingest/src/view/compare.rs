//! Compares values, also of different types.

use std::cmp::Ordering;

use super::Value;
use super::times::Times;

/// A side of a comparison.
pub struct Operand<'a> {
    /// Not null.
    pub value: Value<'a>,
    /// Whether a path has found it. Such a value may have another type in each record.
    pub is_field: bool,
}

/// Whether two values are equal.
pub fn equal(a: &Operand<'_>, b: &Operand<'_>, times: Times<'_>) -> Result<bool, String> {
    let converted = || order(&a.value, &b.value, times).map(Ordering::is_eq);
    let (text, other) = match (&a.value, &b.value) {
        (Value::Text(a), Value::Text(b)) => return Ok(a == b),
        (Value::Text(text), _) => (text, b),
        (_, Value::Text(text)) => (text, a),
        _ => return converted(),
    };
    match &other.value {
        // `007`, `12e3` and numbers of 20 digits are IDs.
        Value::Numeral(digits) if !digits.contains('.') => Ok(digits == text),
        Value::Integer(number) if other.is_field && whole_digits(text).is_some() => Ok(number.to_string() == *text),
        // The field `5` is not `"ok"`, and that is no reason for a dead letter.
        _ if other.is_field => Ok(converted() == Ok(true)),
        _ => converted(),
    }
}

/// The order of two values that are not null. A text is first converted to the type of the other value.
pub fn order(a: &Value<'_>, b: &Value<'_>, times: Times<'_>) -> Result<Ordering, String> {
    let as_times = || Some(a.micros(times).ok()?.cmp(&b.micros(times).ok()?));
    let order = match (a, b) {
        (Value::Text(a), Value::Text(b)) if begins_with_year(a) || begins_with_year(b) => as_times().or(Some(a.cmp(b))),
        (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
        (Value::Millis(_), _) | (_, Value::Millis(_)) => as_times().or_else(|| as_numbers(a, b)),
        (Value::Date(_) | Value::Timestamp(_), _) | (_, Value::Date(_) | Value::Timestamp(_)) => as_times(),
        (Value::Boolean(_), _) | (_, Value::Boolean(_)) => a.boolean().zip(b.boolean()).map(|(a, b)| a.cmp(&b)),
        _ => as_numbers(a, b).or_else(as_times),
    };
    order.ok_or_else(|| format!("{} cannot be compared with {}", a.shown(), b.shown()))
}

fn begins_with_year(text: &str) -> bool {
    matches!(text.as_bytes(), [b'1' | b'2', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-' | b'/', ..])
}

fn as_numbers(a: &Value<'_>, b: &Value<'_>) -> Option<Ordering> {
    if let Some((a, b)) = a.integer().zip(b.integer()) {
        return Some(a.cmp(&b));
    }
    let (x, y) = a.double().zip(b.double())?;
    // Large whole numbers that differ may be the same double. They have the same sign then.
    let by_digits = || {
        let (a, b) = (a.to_string(), b.to_string());
        let (a, b) = whole_digits(&a).zip(whole_digits(&b))?;
        let order = (a.len(), a).cmp(&(b.len(), b));
        Some(if x < 0.0 { order.reverse() } else { order })
    };
    // As in SQL, NaN is above all numbers.
    let order = x.partial_cmp(&y).unwrap_or_else(|| x.is_nan().cmp(&y.is_nan()));
    Some(order.then_with(|| by_digits().unwrap_or(Ordering::Equal)))
}

/// The digits of a whole number, without its sign and its leading zeros.
fn whole_digits(text: &str) -> Option<&str> {
    Some(text.trim().trim_start_matches(['+', '-', '0'])).filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()))
}
