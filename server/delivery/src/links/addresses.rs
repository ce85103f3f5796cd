//! Chooses among the URLs of a link's server. PURE.

use std::borrow::Cow;
use std::time::Duration;

use rookery_edge::outbound::without_secrets;
use rookery_metadata::{Link, Remote};

/// How often a link at a further URL tries the first one.
const TRY_FIRST_EVERY: Duration = Duration::from_secs(5);
/// That interval doubles so often while the first URL accepts the link and soon fails again.
const MAX_DOUBLINGS: u32 = 6;

/// When a link cannot connect, it tries the next URL. Without round robin, it returns to the first one when that works.
#[derive(Debug)]
pub struct Addresses<'a> {
    link: &'a Link,
    /// 0 is the first URL.
    current: usize,
    /// The URL of the last connection. `None`: another node or another version of the link has made it.
    connected: Option<usize>,
    /// How often the link has returned to the first URL since that last worked for a while.
    returns: u32,
}

impl<'a> Addresses<'a> {
    /// `is_new`: the link has never been connected.
    pub fn new(link: &'a Link, is_new: bool) -> Self {
        Self { link, current: 0, connected: is_new.then_some(0), returns: 0 }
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

    /// The pause before each attempt at the first URL. `None` if the link stays where it is.
    pub fn return_pause(&self) -> Option<Duration> {
        let returns = self.current > 0 && self.link.server().is_some_and(|server| !server.is_round_robin);
        returns.then(|| TRY_FIRST_EVERY * (1 << self.returns.min(MAX_DOUBLINGS)))
    }

    /// The first URL has accepted the link again.
    pub fn on_return(&mut self) {
        self.current = 0;
        self.returns = self.returns.saturating_add(1);
    }

    /// The connection at the current URL has lasted.
    pub fn on_steady(&mut self) {
        if self.current == 0 {
            self.returns = 0;
        }
    }

    /// Returns whether the last connection may have led to another server, which has other packet identifiers in use.
    pub fn on_connected(&mut self) -> bool {
        self.connected.replace(self.current) != Some(self.current) && !self.further().is_empty()
    }

    pub fn warning(&self) -> Option<String> {
        self.further_url().map(|url| format!("the first URL has failed; the bridge uses {}", without_secrets(url)))
    }
}
