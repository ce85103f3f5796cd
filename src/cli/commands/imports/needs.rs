//! The settings that nodes need to replace a mosquitto. An import cannot change them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rookery_edge::client::ServerUrl;
use rookery_edge::outbound::is_public;

use super::conf::Listener;
use super::limits::number;
use super::plan::Plan;

impl Plan {
    pub(super) fn add_listener_needs(&mut self, listeners: &[&Listener]) -> Result<(), String> {
        let mut settings = BTreeMap::<&str, Vec<String>>::new();
        let mut others = Vec::new();
        for listener in listeners {
            let Some((setting, address)) = listener.on_node() else {
                self.note("socket files: their clients must connect with TCP".to_owned());
                continue;
            };
            let options = &listener.options;
            if options.value("enable_proxy_protocol").is_some() {
                settings.entry("listeners.proxy").or_default().push(address.clone());
                others.push("listeners.proxy_from, with the networks of the proxies".to_owned());
            }
            if let Some((certificate, key)) = options.value("certfile").zip(options.value("keyfile")) {
                others.push(format!("listeners.tls_cert = {certificate:?} and listeners.tls_key = {key:?}"));
            }
            settings.entry(setting).or_default().push(address.clone());
            self.addresses.push(address);
        }
        self.needs.extend(settings.iter().map(|(setting, addresses)| format!("{setting} = {addresses:?}")));
        if let Some(seconds @ 1..) = number(&listeners[0].options, &["sys_interval"])? {
            others.push(format!("limits.sys_interval = {seconds}"));
        }
        others.sort();
        others.dedup();
        self.needs.extend(others);
        Ok(())
    }

    pub(super) fn add_link_needs(&mut self) -> Result<(), String> {
        for url in self.links.iter().flat_map(|link| std::iter::once(&link.url).chain(&link.further_urls)) {
            let url = url.parse::<ServerUrl>().map_err(|why| why.to_string())?;
            let is_tls = url.scheme.is_tls();
            let host = &url.host;
            let need = match host.parse::<IpAddr>() {
                Ok(address) if is_tls && is_public(address) => continue,
                Ok(IpAddr::V4(_)) => format!("outbound.allow with {host}/32, for a bridge"),
                Ok(IpAddr::V6(_)) => format!("outbound.allow with {host}/128, for a bridge"),
                Err(_) if is_tls => format!("outbound.allow with the address of {host}, unless that is a public one"),
                Err(_) => format!("outbound.allow with the address of {host}, because its bridge has no TLS"),
            };
            if !self.needs.contains(&need) {
                self.needs.push(need);
            }
        }
        Ok(())
    }
}
