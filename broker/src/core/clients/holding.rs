//! Measures the memory that is held of what a connection has sent.

use rookery_base::ids::BrokerId;

use super::Clients;
use super::connection::Phase;
use crate::core::keys::ConnKey;
use crate::core::tenants::of_acl;
use crate::mqtt::codec::Connect;

/// What a decoded user property takes besides its texts, bytes.
const USER_PROPERTY_BYTES: usize = 112;

/// What is held of a connection's input: unfinished packets, its CONNECT, topic aliases, its last topic, and open
/// QoS 2 handshakes. While the CONNECT waits, its ACL counts too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The client's broker, once its credential is accepted.
    pub broker: Option<BrokerId>,
    /// About how many bytes.
    pub bytes: usize,
}

impl Clients {
    /// `None` if the connection is closing or gone.
    #[inline]
    pub fn holding(&self, key: ConnKey) -> Option<Holding> {
        let conn = self.conn(key)?;
        let (broker, remembered) = match &conn.phase {
            Phase::Active(client) => (Some(client.broker()), client.topic_bytes() + client.session().handshake_bytes()),
            Phase::Greeting(_) | Phase::Authenticating(_) => (None, 0),
            Phase::Queued(queued) => (Some(queued.admitted.broker), of_acl(&queued.admitted.acl)),
            Phase::Claiming(claiming) => (Some(claiming.admitted.broker), of_acl(&claiming.admitted.acl)),
            Phase::Resuming(resuming) => (Some(resuming.client().broker()), 0),
            Phase::Closing | Phase::Releasing(_) => return None,
        };
        let unread = conn.unread.as_ref().map_or(0, |unread| unread.capacity());
        Some(Holding { broker, bytes: unread + remembered + conn.connect().map_or(0, bytes_of) })
    }
}

fn bytes_of(connect: &Connect) -> usize {
    let will = connect.will.as_ref();
    let users = will.into_iter().flat_map(|will| &will.properties.user_properties);
    let users = users.chain(&connect.properties.user_properties);
    let users: usize = users.map(|(name, value)| USER_PROPERTY_BYTES + name.len() + value.len()).sum();
    users + will.map_or(0, |will| will.topic.len() + will.payload.len())
}
