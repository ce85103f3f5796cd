//! Finds sessions that are kept here although they have ended. The shards are asked about all kept sessions, in rounds.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_shard::worker_api::KeptSession;

use super::{Core, Effect};

/// Time between two requests.
const ASK_EVERY: Duration = Duration::from_secs(10);
/// Sessions in one request. The next request continues after them.
const AT_ONCE: usize = 10_000;

/// The progress of a round.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// When the next request is due, if any session is kept.
    next: Option<Moment>,
    /// The last session of the last request, unless the round is complete.
    after: Option<(BrokerId, ClientId)>,
}

impl Core {
    pub(in crate::core) fn find_ended(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let rounds = &mut self.moves.rounds;
        if self.clients.parked() == 0 {
            *rounds = Rounds::default();
            return;
        }
        if now < *rounds.next.get_or_insert(now + ASK_EVERY) {
            return;
        }
        rounds.next = Some(now + ASK_EVERY);
        let after = rounds.after.take();
        let some: Vec<_> = self.clients.kept_after(after.as_ref()).take(AT_ONCE).collect();
        rounds.after = some.get(AT_ONCE - 1).map(|(owner, ..)| (*owner).clone());
        let kept: Vec<KeptSession> = some.iter().filter_map(|(_, _, client)| client.kept_session()).collect();
        if !kept.is_empty() {
            out.push(Effect::FindEnded(kept));
        }
    }
}
