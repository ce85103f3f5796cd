//! Hubs, as callers see them.

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::metadata::HubHandler;

use crate::api::page::Listed;
use crate::features::hubs::Refusal;
use crate::outbound::without_secrets;

/// The answer to an action on hubs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubReply {
    One(Box<HubView>),
    All(Listed<HubView>),
    Token(HubToken),
    /// With the names of the nodes that did not answer.
    Refusals(Vec<RefusalView>, Vec<String>),
}

/// A hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubView {
    pub name: String,
    pub namespace: String,
    /// The name of its broker.
    pub broker: String,
    pub endpoint: String,
    pub anonymous: bool,
    pub client_certificates: bool,
    pub handlers: Vec<HubHandler>,
    pub created_on: UnixMillis,
    /// With the primary key and with the secondary one, if the caller has asked for keys.
    pub connection_strings: [Option<String>; 2],
}

/// A client's token, and where the client connects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubToken {
    pub token: String,
    pub base_url: String,
}

/// A refused connection, with the name of its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalView {
    pub refusal: Refusal,
    pub node: String,
}

impl HubToken {
    /// The Client Access URL.
    pub fn url(&self) -> String {
        format!("{}?access_token={}", self.base_url, self.token)
    }
}

impl HubReply {
    /// Leaves out what may be a secret in the URLs of handlers, and in their answers.
    pub(super) fn hide(&mut self) {
        let views = match self {
            Self::One(view) => std::slice::from_mut(view.as_mut()),
            Self::All(views) => &mut views.rows,
            Self::Refusals(views, _) => return views.iter_mut().for_each(|view| view.refusal.hide_answer()),
            Self::Token(_) => &mut [],
        };
        let handlers = views.iter_mut().flat_map(|view| &mut view.handlers);
        handlers.for_each(|handler| handler.url = without_secrets(&handler.url));
    }
}
