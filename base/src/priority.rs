//! Gives the control plane's threads a higher priority than those that serve clients (R18).
//!
//! The kernel divides a CPU quota evenly among busy threads, and an even share of a small quota is too little for leases.
//! Without privileges, a thread can lower its priority but not raise it again. So the control plane keeps the priority of
//! the process, and the other threads lower theirs when they start.

use std::cell::Cell;
use std::sync::OnceLock;
use std::{io, panic, thread};

use rustix::process::{getpriority_process, setpriority_process};
use tokio::runtime::Handle;

use crate::panics;

/// The difference in nice values. It gives the control plane nine times the weight of another thread.
const STEP: i32 = 10;
const HIGHEST_NICE: i32 = 19;

/// The nice value of the threads outside the control plane, if it differs from that of the process.
static LOW: OnceLock<i32> = OnceLock::new();

thread_local! {
    static IS_LOW: Cell<bool> = const { Cell::new(false) };
}

/// Lowers the priority of threads that start later, unless they would lose CPU time to other processes. `has_own_share`
/// is whether the kernel gives this process its CPU time as a whole. Returns the nice value of those threads.
pub fn favor_control_plane(has_own_share: bool) -> Option<i32> {
    let low = low_nice(getpriority_process(None).ok()?, has_own_share)?;
    Some(*LOW.get_or_init(|| low))
}

/// Without a share of its own, a process competes thread by thread, and none may fall below the default priority.
fn low_nice(own: i32, has_own_share: bool) -> Option<i32> {
    let low = (own + STEP).min(if has_own_share { HIGHEST_NICE } else { 0 });
    (low > own).then_some(low)
}

/// Lowers the priority of the calling thread, and of the threads that it starts.
pub(crate) fn lower() {
    IS_LOW.set(true);
    let Some(&low) = LOW.get() else { return };
    // On Linux, this changes one thread.
    if let Err(error) = setpriority_process(None, low) {
        tracing::warn!(%error, "cannot lower the priority of a thread; under overload, it can delay this node's lease");
    }
}

/// Whether the calling thread has the low priority, or would have it if priorities were in use.
pub(crate) fn is_low() -> bool {
    IS_LOW.get()
}

/// Runs `work` at the low priority, and waits for it. A thread of the control plane starts another one for it, or
/// does the work itself if no thread can be started.
pub(crate) fn run_low<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let mut work = Some(work);
    let mut run = || work.take().map(|work| work());
    let elsewhere = if LOW.get().is_some() && !is_low() { on_low_thread(&mut run).ok().flatten() } else { None };
    match elsewhere.or_else(run) {
        Some(result) => result,
        None => unreachable!("the work has run here or on the other thread"),
    }
}

fn on_low_thread<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let (runtime, is_catching) = (Handle::try_current().ok(), panics::is_catching());
    let run = || {
        lower();
        let _entered = runtime.as_ref().map(Handle::enter);
        if is_catching { panics::catch(work) } else { Ok(work()) }
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("background".into()).spawn_scoped(scope, run)?;
        Ok(thread.join().flatten().unwrap_or_else(|payload| panic::resume_unwind(payload)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blocking::{run_blocking, spawn_blocking};
    use crate::threads::{self, Threads};

    fn nice() -> i32 {
        getpriority_process(None).unwrap()
    }

    #[test]
    fn no_thread_falls_behind_other_processes() {
        assert_eq!([0, 5].map(|own| low_nice(own, false)), [None, None]);
        assert_eq!([-3, -10, -15].map(|own| low_nice(own, false)), [Some(0), Some(0), Some(-5)]);
    }

    #[test]
    fn a_process_with_its_own_share_uses_the_whole_range() {
        assert_eq!([-10, 0, 15, 19].map(|own| low_nice(own, true)), [Some(0), Some(10), Some(19), None]);
    }

    #[test]
    fn only_the_tasks_of_the_control_plane_keep_their_priority() {
        let (high, low) = (nice(), (nice() + STEP).min(HIGHEST_NICE));
        favor_control_plane(true);
        let control = threads::control_plane(1).unwrap();
        let checks = control.spawn(async move {
            assert_eq!(threads::spawn("disk", nice).unwrap().join().unwrap(), low);
            let pool = Threads::start("data", 1).unwrap();
            assert_eq!(pool.handle().spawn(async { nice() }).await.unwrap(), low);
            assert_eq!(spawn_blocking(|| (nice(), Handle::try_current().is_ok())).await.unwrap(), (low, true));
            assert!(spawn_blocking(|| panic!("on purpose")).await.unwrap_err().is_panic());
            assert!(!run_blocking(panics::is_catching));
            assert!(panics::catch(|| run_blocking(panics::is_catching)).unwrap());
            assert!(panics::catch(|| run_blocking(|| panic!("on purpose"))).is_err());
            // Another thread takes over the runtime meanwhile.
            let (tell, told) = std::sync::mpsc::sync_channel(1);
            Handle::current().spawn(async move { tell.send(nice()) });
            assert_eq!(run_blocking(move || (nice(), told.recv().unwrap())), (low, high));
            assert_eq!(nice(), high);
        });
        control.block_on(checks).unwrap();
    }
}
