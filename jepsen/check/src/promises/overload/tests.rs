use super::*;
use crate::Promise::P16;
use crate::history::Conn;
use crate::testing::Script;

const NOTHING: [&str; 0] = [];

/// A history in the middle of an overload fault, in which the quiet tenant has got 100 PUBACKs at once.
struct Overloaded {
    script: Script,
    fault: u64,
    quiet: Conn,
}

impl Overloaded {
    fn new() -> Self {
        let mut script = Script::new();
        let quiet = script.connect("quiet-publisher-0", 1);
        let fault = script.fault("overload-queued", &[1, 2, 3, 4, 5], Effect::Unreliable);
        for _ in 0..100 {
            script.publish(quiet, "quiet/0", 1, false);
        }
        Self { script, fault, quiet }
    }

    fn found_with(mut self, measurements: impl IntoIterator<Item = Measurement>) -> Vec<&'static str> {
        for measurement in measurements {
            self.script.add(Event::Measured { fault: self.fault, measurement });
        }
        self.script.found(P16)
    }

    fn answer_after(&mut self, seconds: u64, code: u8) {
        let message = self.script.send(self.quiet, "quiet/0", 1, false);
        self.script.wait(seconds).add(Event::Puback { conn: self.quiet, message, code });
    }
}

fn levels(useful: [f64; 3]) -> [Measurement; 3] {
    useful.map(|useful| Measurement::Level(Level { offered: 1000.0, begun: 1000.0, useful }))
}

#[test]
fn useful_work_at_the_last_level_is_compared_with_the_peak() {
    assert_eq!(Overloaded::new().found_with(levels([50.0, 100.0, 80.0])), NOTHING);
    assert_eq!(Overloaded::new().found_with(levels([50.0, 100.0, 79.0])), ["collapse"]);
    assert_eq!(Overloaded::new().found_with(levels([0.0; 3])), ["collapse"]);
    assert_eq!(Overloaded::new().found_with(levels([250.0, 500.0, 100.0])), NOTHING, "only twice the capacity");
}

#[test]
fn a_repetition_corrects_only_the_best_level_and_lowers_it_by_at_most_a_fifth() {
    let found = |first, best, repeated| {
        let [first, best, highest] = levels([first, best, 80.0]);
        let repeated = Measurement::Repeated(Level { offered: 1000.0, begun: 1000.0, useful: repeated });
        Overloaded::new().found_with([first, best, repeated, highest])
    };
    assert_eq!(found(50.0, 120.0, 100.0), NOTHING);
    assert_eq!(found(50.0, 120.0, 101.0), ["collapse"]);
    assert_eq!(found(101.0, 120.0, 90.0), ["collapse"]);
    assert_eq!(found(50.0, 130.0, 80.0), ["collapse"], "the broker has not recovered for the repetition");
}

#[test]
fn a_whole_fleet_must_return_in_time() {
    let found = |served, seconds| {
        let fleet = Measurement::Return { devices: 100, served, took: seconds * SECOND, patient: 20 * SECOND };
        Overloaded::new().found_with([fleet])
    };
    assert_eq!(found(100, 30), NOTHING);
    assert_eq!(found(100, 31), ["slow-return"]);
    assert_eq!(found(99, 10), ["slow-return"]);
}

#[test]
fn the_clients_of_another_broker_must_get_in() {
    let found = |seconds| Overloaded::new().found_with([Measurement::QuietConnect(seconds * SECOND)]);
    assert_eq!(found(5), NOTHING);
    assert_eq!(found(6), ["quiet-locked-out"]);
}

#[test]
fn another_broker_must_be_served_over_http() {
    let found = |seconds| Overloaded::new().found_with([Measurement::QuietRequest(seconds * SECOND)]);
    assert_eq!(found(1), NOTHING);
    assert_eq!(found(2), ["quiet-slow-http"]);
}

#[test]
fn the_bottleneck_must_be_named() {
    let found = |named| Overloaded::new().found_with([Measurement::Bottleneck(named)]);
    assert_eq!(found(Some("disk".to_owned())), NOTHING);
    assert_eq!(found(None), ["bottleneck-unnamed"]);
}

#[test]
fn an_administrator_must_be_answered() {
    let found = |seconds| Overloaded::new().found_with([Measurement::Administration(seconds * SECOND)]);
    assert_eq!(found(5), NOTHING);
    assert_eq!(found(6), ["slow-administration"]);
}

#[test]
fn one_in_a_hundred_of_the_quiet_tenants_pubacks_may_be_late_or_a_refusal() {
    for (seconds, code) in [(2, 0), (0, 0x97)] {
        let mut run = Overloaded::new();
        run.answer_after(seconds, code);
        assert_eq!(run.script.found(P16), NOTHING);
        run.answer_after(seconds, code);
        assert_eq!(run.script.found(P16), ["quiet-slow"]);
    }
}

#[test]
fn a_run_without_a_quiet_tenant_does_not_pass() {
    let mut script = Script::new();
    script.fault("overload-cpu", &[1], Effect::Unreliable);
    assert_eq!(script.wait(10).found(P16), ["quiet-slow"]);
}

#[test]
fn only_the_quiet_tenant_must_stay_connected() {
    let Overloaded { mut script, fault, quiet } = Overloaded::new();
    let other = script.connect("queue-device-0", 1);
    assert_eq!(script.close(other).found(P16), NOTHING);
    assert_eq!(script.clone().close(quiet).found(P16), ["quiet-disconnected"]);
    assert_eq!(script.add(Event::Healed { fault }).close(quiet).found(P16), NOTHING);
}

#[test]
fn latency_must_be_as_usual_after_five_seconds() {
    let found = |took, gave_up| Overloaded::new().found_with([Measurement::Recovery { took, gave_up }]);
    assert_eq!(found(5 * SECOND, false), NOTHING);
    assert_eq!(found(6 * SECOND, false), ["slow-recovery"]);
    assert_eq!(found(SECOND, true), ["slow-recovery"]);
}

#[test]
fn another_fault_excuses_a_lost_lease_but_no_exit_and_no_lost_message() {
    let losses =
        |count| [Measurement::LeasesLost(count as u64), Measurement::Audit { acknowledged: 9, missing: count }];
    let with_exit = || {
        let mut run = Overloaded::new();
        run.script.add(Event::Exited { node: 2, status: "signal: 9".to_owned() });
        run
    };
    assert_eq!(Overloaded::new().found_with(losses(0)), NOTHING);
    assert_eq!(with_exit().found_with(losses(1)), ["lease", "exit", "missing"]);
    let mut mixed = with_exit();
    mixed.script.fault("partition-one", &[1], Effect::CutOff);
    assert_eq!(mixed.found_with(losses(1)), ["exit", "missing"]);
}

#[test]
fn usage_may_rise_at_first_and_go_up_and_down_but_not_keep_growing() {
    let found = |values: [u64; 6]| {
        let samples = values.map(|it| Measurement::Usage(Usage { memory_mib: it, files: it, disk_mib: it }));
        Overloaded::new().found_with(samples)
    };
    assert_eq!(found([10, 200, 500, 300, 310, 520]), NOTHING);
    assert_eq!(found([100, 200, 300, 400, 500, 600]), ["memory-grows", "files-grow", "disk-grows"]);
}
