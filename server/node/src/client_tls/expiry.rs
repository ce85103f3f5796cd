//! When certificates expire, as metrics and as warnings.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

use rookery_admin::api::rfc3339;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_metadata::State;
use rookery_net::pki::{Validity, validities_in};
use rookery_query::certificates::CertificateWarning;
use rookery_telemetry::Page;

const DAY_MS: u64 = 86_400_000;
/// Maximum number of tenants' certificates in the metrics. Each namespace's earliest goes before any namespace's second.
const MAX_OF_TENANTS: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    ClusterCa,
    Node,
    File,
    ClientCa,
    Bridge,
    Push,
}

impl Kind {
    fn label(self) -> &'static str {
        match self {
            Self::ClusterCa => "cluster_ca",
            Self::Node => "node",
            Self::File => "file",
            Self::ClientCa => "client_ca",
            Self::Bridge => "bridge",
            Self::Push => "push",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expiry {
    pub kind: Kind,
    pub name: String,
    pub validity: Validity,
}

impl Expiry {
    /// ACME clients and nodes renew when a third of the lifetime is left, so at a sixth the renewal has failed. A CA gets
    /// more notice, because its successor must reach every device.
    fn is_near(&self, now: UnixMillis) -> bool {
        let max_days = if matches!(self.kind, Kind::ClusterCa | Kind::ClientCa) { 180 } else { 30 };
        let Validity { from, until } = self.validity;
        until.0.saturating_sub(now.0) <= (until.0.saturating_sub(from.0) / 6).clamp(DAY_MS, max_days * DAY_MS)
    }

    pub fn warning(&self, now: UnixMillis) -> Option<CertificateWarning> {
        let format = |time| rfc3339(time).replace(".000000", "");
        if self.kind == Kind::File && now < self.validity.from {
            let time = format(self.validity.from);
            let text = format!("the certificate in {} is not valid before {time}: check the clock", self.name);
            return Some(CertificateWarning { text, is_local: true });
        }
        if !self.is_near(now) {
            return None;
        }
        let name = &self.name;
        let (subject, advice) = match self.kind {
            Kind::ClusterCa => ("of the cluster's CA".to_owned(), "rotate it with `rookery cluster ca`"),
            Kind::Node => (format!("in {name}"), "the node's log says why it was not renewed"),
            Kind::File => (format!("in {name}"), "renew it"),
            Kind::ClientCa => (format!("of a client CA of broker {name}"), "replace it with `rookery broker update`"),
            Kind::Bridge => (format!("of bridge {name}"), "replace it with `rookery link update`"),
            Kind::Push => (format!("of push subscription {name}"), "replace it with `rookery push update`"),
        };
        let verb = if self.validity.until < now { "expired" } else { "expires" };
        let time = format(self.validity.until);
        Some(CertificateWarning {
            text: format!("the certificate {subject} {verb} at {time}: {advice}"),
            is_local: matches!(self.kind, Kind::Node | Kind::File),
        })
    }
}

/// The dates of the certificates in the metadata, by a hash of their PEM. Parsing all for each scrape would take too long.
#[derive(Default)]
pub(super) struct StoredExpiries {
    hasher: RandomState,
    parsed: BTreeMap<u64, Option<Validity>>,
}

impl StoredExpiries {
    pub fn list(&mut self, state: &State) -> Vec<Expiry> {
        let known = std::mem::take(&mut self.parsed);
        let mut expiry = |kind, name, pem: &str| {
            let hash = self.hasher.hash_one(pem);
            let validity = known.get(&hash).copied().unwrap_or_else(|| validities_in(pem).min_by_key(|it| it.until));
            self.parsed.insert(hash, validity);
            Some(Expiry { kind, name, validity: validity? })
        };
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
        let mut add = |kind, broker: BrokerId, suffix: &str, pem: &str| {
            if let Some(broker) = state.broker(broker)
                && let Some(namespace) = state.namespace(broker.namespace)
            {
                let name = format!("{}/{}{suffix}", namespace.name, broker.name);
                by_namespace.entry(namespace.id).or_default().extend(expiry(kind, name, pem));
            }
        };
        for broker in state.brokers() {
            if let Some(auth) = &broker.settings.client_auth
                && auth.auth_type.has_certificate()
                && let Some(authority) = &auth.authority
            {
                add(Kind::ClientCa, broker.id, "", &authority.certificates);
            }
        }
        for link in state.links() {
            if let Some(server) = link.server() {
                add(Kind::Bridge, link.broker, &format!("/{}", link.name), &server.certificate);
            }
        }
        for push in state.pushes() {
            add(Kind::Push, push.broker, &format!("/{}", push.name), &push.target.destination.certificate);
        }
        let mut all = earliest_of_each(by_namespace.into_values());
        all.extend(state.cluster().and_then(|it| expiry(Kind::ClusterCa, "pki/ca.crt".to_owned(), &it.ca_pem)));
        all
    }
}

/// Selects up to [`MAX_OF_TENANTS`].
fn earliest_of_each(namespaces: impl Iterator<Item = Vec<Expiry>>) -> Vec<Expiry> {
    let mut ranked = Vec::new();
    for mut expiries in namespaces {
        expiries.sort_by_key(|it| it.validity.until);
        ranked.extend(expiries.into_iter().enumerate());
    }
    ranked.sort_by_key(|(rank, it)| (*rank, it.validity.until));
    ranked.into_iter().take(MAX_OF_TENANTS).map(|(_, it)| it).collect()
}

pub(super) fn metrics(all: &[Expiry], now: UnixMillis, page: &mut Page) {
    let labels = |it: &Expiry| [("kind", it.kind.label().to_owned()), ("name", it.name.clone())];
    page.gauges(
        "rookery_certificate_expiry_timestamp_seconds",
        "When a certificate expires.",
        all.iter().map(|it| (labels(it), it.validity.until.seconds())),
    );
    page.gauges(
        "rookery_certificate_expiring",
        "Whether a certificate has expired, or should have been renewed by now.",
        all.iter().map(|it| (labels(it), u8::from(it.is_near(now)))),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lasting(kind: Kind, days: u64) -> Expiry {
        Expiry { kind, name: "x".into(), validity: Validity { from: UnixMillis(0), until: UnixMillis(days * DAY_MS) } }
    }

    #[test]
    fn a_file_that_is_not_valid_yet_has_a_warning() {
        let mut file = lasting(Kind::File, 90);
        file.validity.from = UnixMillis(DAY_MS);
        assert!(file.warning(UnixMillis(0)).unwrap().text.contains("is not valid before 1970-01-02"));
        assert!(file.warning(UnixMillis(DAY_MS)).is_none());
    }

    #[test]
    fn the_notice_depends_on_the_lifetime() {
        for (kind, days, notice) in
            [(Kind::File, 3, 1), (Kind::File, 90, 15), (Kind::File, 365, 30), (Kind::ClusterCa, 3650, 180)]
        {
            let warning = |now| lasting(kind, days).warning(UnixMillis(now)).map(|it| it.text);
            assert_eq!(warning((days - notice) * DAY_MS - 1), None);
            assert!(warning((days - notice) * DAY_MS).unwrap().contains("expires at"));
            assert!(warning(days * DAY_MS + 1).unwrap().contains("expired at"));
        }
    }

    #[test]
    fn one_namespace_cannot_hide_the_certificate_of_another() {
        let other = lasting(Kind::ClientCa, 2);
        let listed = earliest_of_each([vec![lasting(Kind::Bridge, 1); 500], vec![other.clone()]].into_iter());
        assert_eq!(listed.len(), MAX_OF_TENANTS);
        assert!(listed.contains(&other));
    }
}
