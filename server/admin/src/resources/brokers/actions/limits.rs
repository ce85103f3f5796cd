//! Parses limits as callers write them: by name, as a number or a word.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use rookery_base::limits::{
    MAX_PACKET_BYTES, RETAINED_BYTES, RETAINED_MESSAGES, USUAL_SESSION_FILTER_BYTES, USUAL_SESSIONS,
};
use rookery_base::units::{size, whole_seconds};
use rookery_metadata::{BrokerLimits, LimitEntry, MAX_CLIENT_ID_BYTES, MIN_PACKET_BYTES, Preset, Scope};

use crate::api::{ApiError, ApiResult, Caller};

/// Limits by name, in the order in which they are set.
pub type Limits = Vec<(String, u64)>;

/// Parses single limits.
///
/// # Errors
/// A name is unknown, or a value does not fit its limit.
pub fn parse(texts: &HashMap<String, String>) -> ApiResult<Limits> {
    static KNOWN: LazyLock<BTreeMap<&str, LimitEntry>> =
        LazyLock::new(|| BrokerLimits::default().entries().into_iter().map(|l| (l.key, l)).collect());
    let mut limits = Vec::new();
    for (key, text) in texts {
        let Some(limit) = KNOWN.get(canonical_name(key).as_str()) else {
            let names: Vec<_> = KNOWN.keys().copied().collect();
            return Err(ApiError::invalid(format!("there is no limit {key:?}, only {}", names.join(", "))));
        };
        limits.push((limit.key.to_owned(), value(limit, text.trim())?));
    }
    limits.sort();
    if let Some(twice) = limits.windows(2).find(|two| two[0].0 == two[1].0) {
        return Err(ApiError::invalid(format!("the limit {} occurs twice", twice[0].0)));
    }
    Ok(limits)
}

/// Callers may write names in upper case, and with `-`.
pub fn canonical_name(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('-', "_")
}

/// The values that nodes can enforce of a limit that is a number. The metadata checks less, because it must apply the
/// commands of earlier releases as they did.
fn range(key: &str) -> RangeInclusive<u64> {
    match key {
        "packet_bytes" => MIN_PACKET_BYTES.into()..=MAX_PACKET_BYTES as u64,
        "client_id_bytes" => 1..=MAX_CLIENT_ID_BYTES.into(),
        "topic_bytes" | "receive_maximum" | "inflight_maximum" => 1..=u16::MAX.into(),
        "username_bytes" | "topic_slashes" | "topic_alias_maximum" | "keep_alive_min_s" | "keep_alive_max_s" => {
            0..=u16::MAX.into()
        }
        "retained_messages" => 0..=RETAINED_MESSAGES as u64,
        "retained_bytes" => 0..=RETAINED_BYTES as u64,
        "session_filter_bytes" | "queue_bytes" | "queued_messages" | "queued_bytes" => 0..=i64::MAX as u64,
        "max_qos" => 0..=2,
        _ => 0..=u32::MAX.into(),
    }
}

/// Parses the value of a limit that is a number. Sizes and times may have units.
pub fn number(key: &str, text: &str) -> ApiResult<u64> {
    let range = range(key);
    let with_unit = || match key {
        key if key.contains("bytes") => size(text).ok(),
        key if key.ends_with("_s") && !key.ends_with("_per_s") => whole_seconds(text).ok(),
        _ => None,
    };
    let has_unit = text.ends_with(char::is_alphabetic);
    let number = if has_unit { with_unit() } else { without_separators(text).parse().ok() };
    number.filter(|value| range.contains(value)).ok_or_else(|| {
        let (least, most) = range.into_inner();
        ApiError::invalid(format!("{key} must be a whole number from {least} to {most}, not {text:?}"))
    })
}

fn value(limit: &LimitEntry, text: &str) -> ApiResult<u64> {
    if limit.words.is_empty() {
        return number(limit.key, text);
    }
    let known = limit.words.iter().position(|word| word.eq_ignore_ascii_case(&text.replace('-', "_")));
    let unknown = || ApiError::invalid(format!("{} must be {}, not {text:?}", limit.key, limit.words.join(" or ")));
    known.map(|at| at as u64).ok_or_else(unknown)
}

/// Removes thousands separators: `64,000` and `64_000` become `64000`. Other texts stay as they are.
fn without_separators(text: &str) -> String {
    let mut groups = text.split([',', '_']);
    let first = groups.next().is_some_and(|group| (1..=3).contains(&group.len()));
    if first && groups.all(|group| group.len() == 3) { text.replace([',', '_'], "") } else { text.to_owned() }
}

/// The limits of a preset as texts.
pub fn preset_limits(name: &str) -> Option<BTreeMap<&'static str, String>> {
    Preset::named(name).map(|preset| texts(&BrokerLimits::of(preset)))
}

/// All limits of a broker as texts. For a stored value above the maximum, the maximum is in force and is shown.
pub fn texts(limits: &BrokerLimits) -> BTreeMap<&'static str, String> {
    let text = |limit: LimitEntry| {
        let word = usize::try_from(limit.value).ok().and_then(|at| limit.words.get(at));
        word.map_or_else(|| limit.value.min(*range(limit.key).end()).to_string(), |word| (*word).to_owned())
    };
    limits.entries().into_iter().map(|limit| (limit.key, text(limit))).collect()
}

/// Only the operator sets limits at which a broker burdens other tenants. Each large packet delays their messages between
/// two nodes, and sessions take the memory of the nodes.
pub fn check_large(caller: &Caller, limits: &Limits) -> ApiResult<()> {
    for (key, value) in limits {
        let allows_large_packets = BrokerLimits::allows_large_packets(key, *value);
        let what = match key.as_str() {
            "sessions" if *value > USUAL_SESSIONS.into() => "sessions above 1,000,000",
            "session_filter_bytes" if *value > USUAL_SESSION_FILTER_BYTES => "session_filter_bytes above 1 GiB",
            _ if allows_large_packets => "packet_bytes above 1 MiB",
            _ => continue,
        };
        if caller.own_scope != Scope::All || caller.grant.namespace.is_some() {
            return Err(ApiError::forbidden(format!("{what} needs an API token that covers the whole cluster")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::parse::preset;

    fn parsed(pairs: &[(&str, &str)]) -> ApiResult<Limits> {
        parse(&pairs.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect())
    }

    #[test]
    fn as_callers_write_them() {
        let expected = [("packets_per_s".to_owned(), 10), ("retain".to_owned(), 0), ("wills".to_owned(), 1)];
        assert_eq!(parsed(&[("retain", "off"), ("wills", "on"), ("packets_per_s", "10")]), Ok(expected.to_vec()));
        assert_eq!(parsed(&[("shared_strategy", "hash_client")]), Ok(vec![("shared_strategy".to_owned(), 2)]));
        let typed =
            [("max-qos", " 1"), ("Retain", "OFF"), ("packet_bytes", "64,000"), ("shared_strategy", "round-robin")];
        let meant = [("max_qos", 1), ("packet_bytes", 64_000), ("retain", 0), ("shared_strategy", 1)];
        assert_eq!(parsed(&typed), Ok(meant.map(|(key, value)| (key.to_owned(), value)).to_vec()));
        assert!(parsed(&[("max-qos", "1"), ("max_qos", "1")]).is_err());
        for bad in [
            ("packet_bytes", "64,5"),
            ("shared_strategy", "2"),
            ("shared_strategy", "on"),
            ("retain", "1"),
            ("retain", ""),
            ("packets_per_s", "-1"),
            ("max_qos", "on"),
            ("no_such", "1"),
        ] {
            assert!(parsed(&[bad]).is_err(), "{bad:?}");
        }
        assert!(parsed(&[("topic_bytes", "65536")]).is_err());
        assert_eq!(preset("beta"), Ok(Some(Preset::Beta)));
        assert_eq!(preset(""), Ok(None));
        assert_eq!(preset("Standard "), Ok(Some(Preset::Standard)));
        assert!(preset("generous").is_err());
    }

    #[test]
    fn what_is_read_can_be_written() {
        let mut beta = BrokerLimits::of(Preset::Beta);
        beta.set("shared_strategy", 1).unwrap();
        let texts: HashMap<String, String> =
            texts(&beta).into_iter().map(|(key, text)| (key.to_owned(), text)).collect();
        assert_eq!(BrokerLimits::default().with(&parse(&texts).unwrap()), Ok(beta));
    }
}
