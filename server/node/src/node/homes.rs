//! Finds new homes for sessions without a connection, if they are on this node's disk, or if their node has ended. The
//! home is the worker that queues messages for the session. First a worker of this node adds the session's
//! subscriptions. Then the session's shard makes this worker the home, or says which worker is.

mod handover;
mod saved;

use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::WorkerId;
use rookery_broker::Mail;
use rookery_broker::core::{Admitted, Entrusted, Principal, Whereabouts};
use rookery_cluster::claims::Rehomed;
use rookery_edge::admission::settings_of;
use rookery_metadata::Level;
use rookery_shard::worker_api::{Home, KeptSession, SessionOffer, Subscription};

pub(super) use self::handover::lost::{look_after, shards_here};
use self::handover::offers::offer_to;
pub(super) use self::handover::offers::{leave, offered};
pub(super) use self::saved::{SessionSaver, open_saved, read_saved, remove_saved, take_up};
use super::services::NodeServices;

/// Most sessions that this node takes over at one time.
const AT_ONCE: usize = 256;
/// How long a session's shard may take to answer, elections included.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Pause before a shard that did not answer is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// A session that a worker of this node takes over.
struct Coming {
    session: KeptSession,
    subscriptions: Vec<Subscription>,
    state: Whereabouts,
    /// Its home until now.
    from: Option<Home>,
}

/// Whether sessions may get a new home at this level.
fn may_move(level: Level) -> bool {
    (Level::SESSION_HANDOVER..=Level::BEFORE_QUEUES).contains(&level)
}

/// Makes `worker` the home of a session if the session's shard agrees.
async fn take_in(services: &NodeServices, worker: WorkerId, coming: Coming) -> Rehomed {
    let (session, from, is_here) = (coming.session.clone(), coming.from, matches!(coming.state, Whereabouts::Here(..)));
    let outcome = tokio::time::timeout(ANSWER_WITHIN, until_answered(services, worker, coming)).await;
    let mut outcome = outcome.unwrap_or(Rehomed::Unknown);
    if let (Rehomed::Elsewhere(Some(home)), Some(from), Some(incarnation), true) =
        (outcome, from, services.incarnation(), is_here)
    {
        // Another node became the home while this node was down. The new home lacks the messages that are on this
        // node's disk.
        let at = Home { incarnation, worker };
        let offer = SessionOffer { session: session.clone(), at, from, to: Some(home.worker) };
        if offer_to(services, home.incarnation.node, vec![offer]).await {
            outcome = Rehomed::Elsewhere(None);
        }
    }
    if let Some(mailbox) = services.mailboxes().get(usize::from(worker.0)) {
        let epoch = if let Rehomed::Here(epoch) = outcome { Some(epoch) } else { None };
        mailbox.post(Mail::Home { session, epoch });
    }
    outcome
}

async fn until_answered(services: &NodeServices, worker: WorkerId, coming: Coming) -> Rehomed {
    let Coming { session, subscriptions, state, mut from } = coming;
    let (Some(incarnation), Some(admitted)) = (services.incarnation(), admitted(services, &session)) else {
        return Rehomed::NotKept;
    };
    let entrusted = Entrusted { session: session.clone(), admitted, subscriptions, state };
    while !entrust(services, worker, entrusted.clone()).await {
        tokio::time::sleep(ASK_AGAIN).await;
    }
    loop {
        match services.sessions.rehome(&session, from, Home { incarnation, worker }).await {
            Rehomed::Unknown => tokio::time::sleep(ASK_AGAIN).await,
            // The recorded home is an earlier incarnation of this node. That start was interrupted before it admitted
            // any client.
            Rehomed::Elsewhere(Some(home))
                if home.incarnation.node == incarnation.node
                    && home.incarnation < incarnation
                    && from != Some(home) =>
            {
                from = Some(home);
            }
            outcome => return outcome,
        }
    }
}

/// The worker for a session whose client is not connected here.
fn worker_for(services: &NodeServices, session: &KeptSession) -> WorkerId {
    WorkerId((session.session.0 % services.mailboxes().len().max(1) as u64) as u16)
}

/// Gives the session to the worker. Returns whether the worker has its subscriptions and every node knows of them.
async fn entrust(services: &NodeServices, worker: WorkerId, entrusted: Entrusted) -> bool {
    let Some(mailbox) = services.mailboxes().get(usize::from(worker.0)) else { return false };
    mailbox.ask(|answer| Mail::Entrust { entrusted: Box::new(entrusted), answer }).await == Ok(true)
}

/// The rights of a session that is kept without a client's token. `None` if its broker was deleted.
fn admitted(services: &NodeServices, session: &KeptSession) -> Option<Admitted> {
    let view = services.metadata.view();
    let settings = Arc::new(settings_of(&view, view.broker(session.broker)?));
    Some(Admitted::new(session.broker, session.client.clone(), Principal::Absent, settings))
}
