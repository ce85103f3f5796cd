//! Chooses the host name that stands for a connection's broker.

use std::sync::Arc;

use super::Workers;

/// The names that are known of a connection so far, in lower case.
pub(super) struct Names {
    /// From the client's TLS handshake or its Host header.
    pub own: Option<Arc<str>>,
    /// From a PROXY header.
    pub proxied: Option<Arc<str>>,
    /// That of the listener's default broker: `BROKER.NAMESPACE.DOMAIN`.
    pub default: Option<Arc<str>>,
    /// They know the custom domains.
    pub workers: Arc<dyn Workers>,
}

impl Names {
    pub fn asked(&self) -> Option<&Arc<str>> {
        self.proxied.as_ref().or(self.own.as_ref())
    }

    /// Whether the default broker applies: the client has asked for no name inside the domain, and for no custom domain.
    pub fn is_default(&self) -> bool {
        let Some(domain) = self.default.as_deref().and_then(|name| name.splitn(3, '.').last()) else { return false };
        let inside = self.asked().and_then(|name| name.trim_end_matches('.').strip_suffix(domain));
        !inside.is_some_and(|labels| labels.ends_with('.'))
            && !self.asked().is_some_and(|name| self.workers.is_custom_domain(name))
    }

    pub fn chosen(&self) -> Option<Arc<str>> {
        if self.is_default() { self.default.clone() } else { self.asked().cloned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_for_names_outside_the_domain() {
        let default = "a.b.mq.example";
        for (own, proxied, chosen) in [
            (None, None, default),
            (Some("mq.example"), None, default),
            (Some("c.d.oldmq.example"), None, default),
            (None, Some("c.d.mq.example"), "c.d.mq.example"),
            (Some("e.f.mq.example"), None, "e.f.mq.example"),
            (Some("10.0.0.5"), Some("c.d.mq.example"), "c.d.mq.example"),
        ] {
            let names = Names {
                own: own.map(Arc::from),
                proxied: proxied.map(Arc::from),
                default: Some(default.into()),
                workers: Arc::new(Vec::new()),
            };
            assert_eq!((names.chosen(), names.is_default()), (Some(chosen.into()), chosen == default));
        }
    }
}
