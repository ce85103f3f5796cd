//! Counts the frames of an ingest by the user name of their senders. PURE.

use std::collections::BTreeMap;

use rookery_base::text::prefix;
use rookery_proto::ingest::UserFrames;

/// Maximum number of user names in the figures of one ingest on one node.
const MAX_USERS: usize = 100;
/// Stands for all further users.
const OTHERS: &str = "(other)";
/// Longer names are cut to so many bytes.
const NAME_BYTES: usize = 64;
/// Begins each key of an ingest. Some clients send their key as the user name too, and it must not become a label.
const KEY_PREFIX: &str = "ing_live_";

/// The frames and bytes of each user. The empty name stands for senders without one.
#[derive(Debug, Default)]
pub struct Users(BTreeMap<String, (u64, u64)>);

impl Users {
    pub fn add(&mut self, user: &str, frames: u64, bytes: u64) {
        match self.0.get_mut(user) {
            Some(sums) => *sums = (sums.0 + frames, sums.1 + bytes),
            None => _ = self.0.insert(user.to_owned(), (frames, bytes)),
        }
    }

    /// Adds the counts of a batch, within [`MAX_USERS`].
    pub fn merge(&mut self, batch: &Self) {
        for (user, &(frames, bytes)) in &batch.0 {
            let user = if user.contains(KEY_PREFIX) { "" } else { prefix(user, NAME_BYTES) };
            let named = self.0.len() - usize::from(self.0.contains_key(""));
            let has_room = user.is_empty() || named < MAX_USERS || self.0.contains_key(user);
            self.add(if has_room { user } else { OTHERS }, frames, bytes);
        }
    }

    /// Sorted by name.
    pub fn list(&self) -> Vec<UserFrames> {
        self.0.iter().map(|(user, &(frames, bytes))| UserFrames { user: user.clone(), frames, bytes }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_bounded_and_no_key_is_among_them() {
        let mut all = Users::default();
        let numbers = (0..MAX_USERS + 4).map(|number| number.to_string());
        for user in ["x".repeat(1000)].into_iter().chain(numbers).chain(["0".into(), "ing_live_abc".into()]) {
            let mut batch = Users::default();
            batch.add(&user, 1, 10);
            all.merge(&batch);
        }
        assert_eq!(all.list().len(), MAX_USERS + 2);
        assert_eq!(["0", OTHERS, "", &"x".repeat(64)].map(|user| all.0[user]), [(2, 20), (5, 50), (1, 10), (1, 10)]);
    }
}
