//! What holds for the queues of a shard after every command. Tests check it; a node does not, because it takes a pass
//! over all queues.

use crate::ShardState;

impl ShardState {
    /// Checks the queues, and that everything derived from them is what a snapshot would give.
    ///
    /// # Panics
    /// An invariant is broken.
    pub fn assert_invariants(&self) {
        for (id, queue) in &self.queues.by_id {
            assert!(queue.is_sound(), "queue {id} has messages behind its end");
            assert_eq!(queue.size().messages, queue.waiting().count(), "the size of queue {id}");
            assert!(queue.size().messages > 0 || queue.size().bytes == 0, "the empty queue {id} has bytes");
            let mut attempted = queue.extras().into_iter().flat_map(|extras| extras.attempts.keys());
            assert!(attempted.all(|position| queue.waiting().contains(*position)), "queue {id} counts a finished job");
        }
        for (key, shared) in &self.queues.shared {
            let queue = self.queue(shared.id).unwrap_or_else(|| panic!("{key:?} has no queue"));
            let mut positions = Vec::from_iter(shared.assigned.values().map(|assignment| assignment.position));
            assert!(positions.iter().all(|it| queue.waiting().contains(*it)), "{key:?} has assigned a finished job");
            positions.sort_unstable();
            assert!(positions.is_sorted_by(|one, next| one < next), "{key:?} has assigned a job twice");
        }
        for id in self.queues.refusing.values().flat_map(|(_, queues)| queues) {
            assert!(self.queue(*id).is_some(), "the ended queue {id} is announced as full");
        }
        let restored = Self::restore(&self.snapshot()).expect("the shard reads its own snapshot");
        assert_eq!(restored.queues, self.queues, "the queues after a snapshot");
        assert_eq!(restored.filter_counts, self.filter_counts, "the filters after a snapshot");
        assert_eq!(restored.tallies, self.tallies, "the tallies after a snapshot");
    }
}
