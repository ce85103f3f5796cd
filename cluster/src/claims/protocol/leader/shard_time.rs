//! When the leader of shards advances their time.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;
use rookery_base::limits::CLAIM_RESEND;

use super::LedShards;

/// Time between two ticks of a shard that wants ticks.
const TICK_EVERY: Duration = Duration::from_millis(1000);
/// Longest time between two ticks while anything in the shard is due at some time. Each change of the leader may lose
/// as much.
const LONGEST_TICK: Duration = Duration::from_secs(10);

/// The last ticks of the shards that this node leads.
#[derive(Debug, Default)]
pub struct ShardTime {
    /// The last moment at which all shards that want ticks got one.
    last: Moment,
    by_group: BTreeMap<GroupId, Moment>,
}

impl ShardTime {
    /// The shards that need a tick now.
    pub fn due(&mut self, now: Moment, led: &LedShards) -> Vec<GroupId> {
        // The leader checks its shards every `CLAIM_RESEND`, sometimes a little early.
        let early = CLAIM_RESEND / 4;
        let tick = now.since(self.last) + early >= TICK_EVERY;
        if tick {
            self.last = now;
        }
        let mut due = Vec::new();
        for (group, view) in led {
            let since = now.since(*self.by_group.entry(*group).or_default());
            if (tick && view.wants_ticks) || view.next_due.is_some_and(|due| since + early >= tick_within(due)) {
                self.by_group.insert(*group, now);
                due.push(*group);
            }
        }
        due
    }
}

/// The time between two ticks if something is due in `millis` of shard time. Half of that time: so a distant deadline
/// costs few commands, and a close one is met within a quarter of a second.
fn tick_within(millis: u64) -> Duration {
    Duration::from_millis(millis / 2).clamp(CLAIM_RESEND, LONGEST_TICK)
}
