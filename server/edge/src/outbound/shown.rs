//! How much of a tenant's URL others may see.

use reqwest::Url;

/// A URL as somebody may see it who may see no secrets: `https://host/...`. A password may stand before the host, and
/// the path and the query often are a secret. It is parsed as for a request, where `\` also begins the path.
pub fn without_secrets(url: &str) -> String {
    let Ok(url) = Url::parse(url) else { return "...".to_owned() };
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    let shown = format!("{}://{}{port}", url.scheme(), url.host_str().unwrap_or_default());
    if shown == url.as_str().trim_end_matches('/') { shown } else { format!("{shown}/...") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_keeps_its_host_and_nothing_that_may_be_secret() {
        for (url, shown) in [
            ("https://hooks.example/services/T0/s3cret", "https://hooks.example/..."),
            ("https://me:s3cret@hooks.example", "https://hooks.example/..."),
            ("http://hooks.example:81?key=s3cret", "http://hooks.example:81/..."),
            ("https://hooks.example/", "https://hooks.example"),
            ("https://hooks.example", "https://hooks.example"),
        ] {
            assert_eq!(without_secrets(url), shown);
        }
    }
}
