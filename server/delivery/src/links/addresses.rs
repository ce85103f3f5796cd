//! Chooses among the URLs of a link's server. PURE.

use std::borrow::Cow;

use rookery_edge::outbound::without_secrets;
use rookery_metadata::{Link, Remote};

/// A link stays at one URL until it cannot connect there, and then tries the next one.
#[derive(Debug)]
pub struct Addresses<'a> {
    link: &'a Link,
    /// 0 is the first URL.
    current: usize,
    /// The URL of the last connection. `None`: another node or another version of the link has made it.
    connected: Option<usize>,
}

impl<'a> Addresses<'a> {
    /// `is_new`: the link has never been connected.
    pub fn new(link: &'a Link, is_new: bool) -> Self {
        Self { link, current: 0, connected: is_new.then_some(0) }
    }

    fn further(&self) -> &'a [String] {
        self.link.server().map_or(&[], |server| &server.further_urls)
    }

    fn further_url(&self) -> Option<&'a String> {
        self.further().get(self.current.checked_sub(1)?)
    }

    /// The link, with the URL whose turn it is.
    pub fn link(&self) -> Cow<'a, Link> {
        let Some(url) = self.further_url() else { return Cow::Borrowed(self.link) };
        let mut link = self.link.clone();
        if let Remote::Server(server) = &mut link.remote {
            server.url.clone_from(url);
        }
        Cow::Owned(link)
    }

    pub fn on_failure(&mut self) {
        self.current = (self.current + 1) % (self.further().len() + 1);
    }

    /// Returns whether the last connection may have led to another server, which has other packet identifiers in use.
    pub fn on_connected(&mut self) -> bool {
        self.connected.replace(self.current) != Some(self.current) && !self.further().is_empty()
    }

    pub fn warning(&self) -> Option<String> {
        self.further_url().map(|url| format!("the first URL has failed; the bridge uses {}", without_secrets(url)))
    }
}
