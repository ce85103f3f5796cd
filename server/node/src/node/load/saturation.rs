//! Decides whether a node is too busy for file merges. PURE.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_cluster::join::load::Load;

/// How long a node still counts as saturated after its load has dropped. Merges then do not start in a short lull.
const LASTS: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Saturation {
    until: Option<Moment>,
}

impl Saturation {
    /// Takes a measurement, and returns whether the node counts as saturated.
    pub fn measure(&mut self, now: Moment, load: &Load) -> bool {
        if load.bottleneck().is_some() || load.overload.is_some() {
            self.until = Some(now + LASTS);
        }
        self.until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stays_saturated_through_a_short_lull() {
        let mut saturation = Saturation::default();
        let measured = [(0, 10), (2, 100), (10, 10), (12, 10)].map(|(second, cpu_percent)| {
            saturation.measure(Moment(Duration::from_secs(second)), &Load { cpu_percent, ..Load::default() })
        });
        assert_eq!(measured, [false, true, true, false]);
    }
}
