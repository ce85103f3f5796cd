//! Leaders that have handed their group over. openraft cannot take a transfer back: such a leader neither writes nor
//! sends heartbeats. If only its own log can win an election, it must step down and stand again.

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;

use super::{Group, Pulse};

impl Pulse {
    /// The leadership goes to another node. If that one does not take it, the group has to elect somebody.
    pub(crate) fn hand_over(&mut self, group: GroupId, term: u64, now: Moment) {
        let group = self.groups.get_mut(&group);
        group.into_iter().for_each(|group| group.hand_over(term, now));
    }
}

impl Group {
    /// A repetition in the same term does not put off the step down.
    pub(super) fn hand_over(&mut self, term: u64, now: Moment) {
        if self.handed_over.is_none_or(|(earlier, _)| earlier < term) {
            self.handed_over = Some((term, now));
        }
    }

    /// When the leadership of the current term was handed over.
    pub(super) fn handed_over_at(&self) -> Option<Moment> {
        self.handed_over.filter(|(term, _)| *term == self.standing.term).map(|(_, at)| at)
    }
}
