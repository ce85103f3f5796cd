//! Daily totals count no message twice, never decrease, and lack only what a crashed node had not recorded.

use super::Finding;
use crate::facts::Facts;
use crate::faults::{Span, family};
use crate::history::{Effect, Event, Node, Request, SECOND, Time};

/// The topic of the counted messages.
const COUNTED: &str = "usage";
/// A node records its traffic once a minute. The rest is time for a restart or an election.
pub const USAGE_RECORDED_WITHIN: Time = 80 * SECOND;

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let is_counted = |event: &Event| matches!(event, Event::Publish { topic, .. } if topic == COUNTED);
    let sent = Vec::from_iter(facts.events().filter(|(_, event)| is_counted(event)).map(|(position, _)| position));
    let acknowledged = facts.acknowledged().filter(|(_, message, _)| message.topic == COUNTED);
    let deadlines = Vec::from_iter(
        acknowledged
            .filter_map(|(_, it, at)| recorded_by(facts, facts.connections.get(&it.conn)?.node, facts.time(at))),
    );
    // One client reads, so the reads do not overlap.
    let mut previous = None;
    for read in facts.calls.values().filter(|call| *call.request == Request::ReadUsage) {
        let Some((answered, total)) = read.value() else { continue };
        finding.checked += 1;
        let most = sent.partition_point(|position| *position < answered) as u64;
        if total > most {
            finding.broken(
                "counted-twice",
                [answered],
                format!("the total is {total}, but only {most} messages were sent"),
            );
        }
        let least = deadlines.iter().filter(|deadline| **deadline <= facts.time(read.asked)).count() as u64;
        if total < least {
            finding.broken(
                "uncounted",
                [answered],
                format!("the total is {total}, but {least} messages must be in it"),
            );
        }
        if let Some((earlier, higher)) = previous.replace((answered, total))
            && higher > total
        {
            finding.broken("decreased", [earlier, answered], format!("the total fell from {higher} to {total}"));
        }
    }
}

/// When a node must have recorded a message that it acknowledged `at`. `None` if it may have crashed before.
fn recorded_by(facts: &Facts<'_>, node: Node, at: Time) -> Option<Time> {
    let mut deadline = at + USAGE_RECORDED_WITHIN;
    for period in facts.faults.periods.iter().filter(|period| period.until >= at && period.members.contains(&node)) {
        // A home may serve while it is cut off from the metadata.
        let can_record = period.must_serve(node) && !period.affected(|it| it != Effect::None).contains(&node);
        if period.from < deadline && !can_record {
            deadline = period.until + USAGE_RECORDED_WITHIN;
        }
    }
    let has_crashed = facts.faults.between(at, deadline).any(|fault| fault.nodes.contains(&node) && may_crash(fault));
    (!has_crashed).then_some(deadline)
}

fn may_crash(fault: &Span<'_>) -> bool {
    // The watchdog ends a node that is paused for long.
    matches!(family(fault.kind), "kill" | "power" | "pause" | "disk" | "external")
        || matches!(fault.kind, "partition-vanish" | "members-replace" | "members-die")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Promise;
    use crate::history::Reply;
    use crate::testing::Script;

    /// Node 1 takes two messages, and has the fault so many seconds later. Long after it, these totals are read.
    fn found((kind, node, after): (&str, Node, u64), totals: &[u64]) -> Vec<&'static str> {
        let mut s = Script::new();
        let conn = s.connect("publisher", 1);
        s.publish(conn, COUNTED, 1, false);
        s.publish(conn, COUNTED, 1, false);
        s.call(2, Request::ReadUsage, Reply::Value(0));
        let fault = s.wait(after).fault(kind, &[node], Effect::Down);
        s.wait(5).add(Event::Healed { fault }).wait(100);
        for total in totals {
            s.call(2, Request::ReadUsage, Reply::Value(*total));
        }
        s.found(Promise::Usage)
    }

    #[test]
    fn only_a_crash_may_lose_usage_and_only_the_recent_usage_of_its_node() {
        let crash = ("kill-one", 1, 30);
        assert!(found(crash, &[0, 2]).is_empty());
        assert_eq!(found(crash, &[3]), ["counted-twice"]);
        assert_eq!(found(crash, &[2, 1]), ["decreased"]);
        for fault in [("stop-one", 1, 30), ("kill-one", 2, 30), ("kill-one", 1, 90)] {
            assert_eq!(found(fault, &[1, 2]), ["uncounted"], "{fault:?}");
        }
    }
}
