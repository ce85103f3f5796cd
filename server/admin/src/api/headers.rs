//! Parses the headers that a tenant wants in the requests to its servers. No error repeats one, because they are secrets.

use rookery_base::ids::BrokerId;
use rookery_edge::auth::{Headers, seal_headers};
use rookery_edge::outbound::{check_headers, is_same_origin};
use rookery_metadata::SecretHeaders;

use super::{ApiError, ApiResult, Caller};

const MAX_HEADERS: usize = 16;
/// Most bytes of all of them.
const MAX_BYTES: usize = 8 << 10;
/// Stands for no headers.
const NONE: &str = "none";
/// What the field for them says in the REST API.
pub const HEADERS_DOC: &str =
    "Further headers, each as `Name: value`. They replace the earlier ones; `none` removes those.";

/// The change that `lines` ask for: `Some(None)` removes the headers.
pub fn headers_change(caller: &Caller, broker: BrokerId, lines: &[String]) -> ApiResult<Option<Option<SecretHeaders>>> {
    if lines.is_empty() {
        return Ok(None);
    }
    let headers = (lines != [NONE]).then(|| parse(lines)).transpose().map_err(ApiError::invalid)?;
    Ok(Some(headers.map(|it| seal_headers(broker, it, &caller.sealer_for(&caller.state), caller.rng.as_ref()))))
}

/// The change of the headers if only the URL changes. They never follow it to another server, where whoever may change the
/// URL could read them. That holds also for headers that somebody sets at this moment.
pub fn headers_after_move(
    kept: Option<&SecretHeaders>,
    old_url: &str,
    new_url: &str,
) -> ApiResult<Option<Option<SecretHeaders>>> {
    match kept {
        _ if is_same_origin(old_url, new_url) => Ok(None),
        None => Ok(Some(None)),
        Some(_) => Err(ApiError::precondition("the URL leads to another server: give the headers again, or `none`")),
    }
}

/// What callers may see of headers.
pub fn header_names(stored: Option<&SecretHeaders>) -> Vec<String> {
    stored.map(|it| it.names.clone()).unwrap_or_default()
}

fn parse(lines: &[String]) -> Result<Headers, String> {
    if lines.len() > MAX_HEADERS || lines.iter().map(String::len).sum::<usize>() > MAX_BYTES {
        return Err(format!("there can be {MAX_HEADERS} headers with {MAX_BYTES} bytes together"));
    }
    let header = |(line, number): (&String, usize)| {
        let parts = line.split_once(':').filter(|(_, value)| !value.trim().is_empty());
        let (name, value) = parts.ok_or(format!("header {number} must have the form `Name: value`"))?;
        let header = (name.trim().to_ascii_lowercase(), value.trim().to_owned());
        if ["accept", "content-type"].contains(&&*header.0)
            || header.0.starts_with("x-signature-")
            || check_headers(std::slice::from_ref(&header)).is_err()
        {
            return Err(format!(
                "header {number} has a character that HTTP forbids, or is one that the node sets itself"
            ));
        }
        Ok(header)
    };
    lines.iter().zip(1..).map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_one_header_of_the_tenant() {
        assert_eq!(parse(&["X-Key : a:b ".into()]), Ok(vec![("x-key".into(), "a:b".into())]));
        for line in ["secret", "a: secret\r\nb: c", "secret x: y", "Host: secret", "X-Signature-Ed25519: secret", "a:"]
        {
            assert!(!parse(&[line.into()]).unwrap_err().contains("secret"));
        }
    }
}
