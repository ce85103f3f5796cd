//! A simulated machine: its clocks, its disk, and the process of its node. The process is a tokio runtime whose time
//! is paused, and which runs only when the world lets it.

pub mod calls;
pub mod clock;
mod database;
pub mod host;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Clock, Moment};
use rookery_base::disk::MemDisk;
use rookery_check::history::Node;
use rookery_config::Config;
use rookery_node::node::{Administration, Stores};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, oneshot};
use tokio::task::LocalSet;
use tonic::service::Routes;

use self::clock::MachineClock;
use self::host::{Parts, RunningWorker};
use crate::rng::Rng;
use crate::time::ms;

/// A process runs at least this often, so a timer in it is up to this late. tokio does not tell when its next timer is
/// due.
const TICK: Duration = ms(8);

/// What writes to the disk. On a real machine each has a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    Metadata,
    Shards,
    Retained,
}

impl Writer {
    pub const ALL: [Writer; 3] = [Writer::Metadata, Writer::Shards, Writer::Retained];

    /// Writes and syncs one batch. False if there was nothing to do.
    fn turn(self, stores: &Stores) -> bool {
        match self {
            Writer::Metadata => stores.metadata.turn(),
            Writer::Shards => stores.shards.turn(),
            Writer::Retained => {
                stores.retained.turn() | stores.home_retained.lock().as_ref().is_some_and(|it| it.turn())
            }
        }
    }
}

pub struct Machine {
    pub node: Node,
    pub config: Config,
    pub clock: Arc<MachineClock>,
    pub disk: MemDisk,
    /// For each [`Writer`], the longest time that a sync takes.
    pub sync_time: Cell<[Duration; 3]>,
    /// For each [`Writer`], whether its sync does not end.
    pub hangs: Cell<[bool; 3]>,
    pub process: RefCell<Option<Process>>,
}

pub struct Process {
    /// The tasks that are not `Send`. In a `LocalRuntime`, a worker's tasks would not be its own to stall and end.
    local: LocalSet,
    runtime: Runtime,
    /// Notified when no task of the runtime can go on.
    idle: Arc<Notify>,
    parts: Arc<Mutex<Parts>>,
    /// The machine's clock when the runtime last ran.
    ran: Moment,
    /// The true time at which it runs next, and at which each [`Writer`] does.
    due: Duration,
    writers_due: [Option<Duration>; 3],
    is_paused: bool,
    /// `None` once the process was told to stop.
    stop: Option<oneshot::Sender<()>>,
    outcome: Rc<Cell<Option<Result<(), String>>>>,
    /// The node's gRPC services, which take a while to make.
    routes: Option<(Administration, Routes)>,
}

/// Why a process has ended.
pub enum Ended {
    Stopped,
    PowerOut,
    Failed(String),
}

#[expect(clippy::disallowed_methods, reason = "the tasks of a process end with its runtime")]
fn spawn(task: impl Future<Output = ()> + 'static) {
    tokio::task::spawn_local(task);
}

impl Machine {
    /// Starts a process. `main` gets the signal to stop.
    pub fn start<F>(&self, now: Duration, parts: Arc<Mutex<Parts>>, main: impl FnOnce(oneshot::Receiver<()>) -> F)
    where
        F: Future<Output = Result<(), String>> + 'static,
    {
        let idle = Arc::new(Notify::new());
        let (parked, mut builder) = (idle.clone(), Builder::new_current_thread());
        builder.enable_time().start_paused(true).on_thread_park(move || parked.notify_waiters());
        let (local, runtime) = (LocalSet::new(), builder.build().expect("a runtime without I/O"));
        let ((stop, stopped), outcome) = (oneshot::channel(), Rc::new(Cell::new(None)));
        let (main, result) = (main(stopped), outcome.clone());
        local.spawn_local(async move { result.set(Some(main.await)) });
        let (ran, stop, writers_due) = (self.clock.now(), Some(stop), [None; 3]);
        let process = Process {
            local,
            runtime,
            idle,
            parts,
            ran,
            due: now,
            writers_due,
            is_paused: false,
            stop,
            outcome,
            routes: None,
        };
        assert!(self.process.replace(Some(process)).is_none(), "node {} runs already", self.node);
    }

    pub fn runs(&self) -> bool {
        self.process.borrow().is_some()
    }

    /// Asks the process to stop, as SIGTERM does.
    pub fn stop(&self) {
        self.process.borrow_mut().iter_mut().for_each(|process| drop(process.stop.take()));
    }

    pub fn is_paused(&self) -> bool {
        self.process.borrow().as_ref().is_some_and(|process| process.is_paused)
    }

    pub fn pause(&self, is_paused: bool) {
        self.process.borrow_mut().iter_mut().for_each(|process| process.is_paused = is_paused);
    }

    /// Ends the process at once. Without power, the disk loses and tears what was not synced.
    pub fn end_process(&self, has_power: bool) {
        // A store that is dropped would write its queue.
        self.disk.power_fails_in(0);
        if let Some(process) = self.process.take() {
            let parts = std::mem::take(&mut *process.parts.lock());
            let runtime = process.runtime.handle().clone();
            let _inside = runtime.enter();
            drop((process, parts));
        }
        if has_power { self.disk.end_process() } else { self.disk.crash() }
    }

    /// Something has arrived for the process, so it runs by `at`.
    pub fn wake(&self, at: Duration) {
        self.process.borrow_mut().iter_mut().for_each(|process| process.due = process.due.min(at));
    }

    /// When the process or its disk does something next.
    pub fn next_due(&self) -> Option<Duration> {
        let process = self.process.borrow();
        let process = process.as_ref().filter(|process| !process.is_paused)?;
        let mut due = process.due;
        for writer in process.writers_due {
            due = due.min(writer.unwrap_or(due));
        }
        Some(due)
    }

    /// Does what is due. Returns whether the process has run, or why it must end.
    pub fn step(&self, now: Duration, rng: &mut Rng) -> Result<bool, Ended> {
        let mut process = self.process.borrow_mut();
        let Some(process) = process.as_mut() else { return Ok(false) };
        for writer in Writer::ALL {
            if process.writers_due[writer as usize].take_if(|due| *due <= now).is_some()
                && !self.hangs.get()[writer as usize]
            {
                let stores = process.parts.lock().stores.clone();
                if stores.is_some_and(|stores| writer.turn(&stores)) {
                    process.due = now;
                    self.check(process)?;
                }
            }
        }
        if process.due > now {
            return Ok(false);
        }
        process.run(self.clock.now());
        process.due = now + TICK;
        for (due, most) in process.writers_due.iter_mut().zip(self.sync_time.get()) {
            due.get_or_insert_with(|| now + rng.micros(most.as_micros() as u64 / 4, most.as_micros() as u64));
        }
        self.check(process).map(|()| true)
    }

    fn check(&self, process: &Process) -> Result<(), Ended> {
        if self.disk.is_power_out() {
            return Err(Ended::PowerOut);
        }
        match process.parts.lock().fatal.take().map(Err).or(process.outcome.take()) {
            Some(Ok(())) => Err(Ended::Stopped),
            Some(Err(why)) => Err(Ended::Failed(why)),
            None => Ok(()),
        }
    }

    /// Looks at the parts of the running node.
    pub fn look<T>(&self, at: impl FnOnce(&Parts) -> Option<T>) -> Option<T> {
        at(&self.process.borrow().as_ref()?.parts.lock())
    }

    pub fn administration(&self) -> Option<Administration> {
        self.look(|parts| parts.administration.clone())
    }

    pub fn workers(&self) -> Vec<RunningWorker> {
        self.look(|parts| Some(parts.workers.clone())).unwrap_or_default()
    }

    /// The node's gRPC services, once it has started.
    pub fn routes(&self) -> Option<Routes> {
        let current = self.administration()?;
        let mut process = self.process.borrow_mut();
        let routes = &mut process.as_mut()?.routes;
        routes.take_if(|(of, _)| !Arc::ptr_eq(&of.health, &current.health));
        Some(
            routes
                .get_or_insert_with(|| (current.clone(), rookery_admin::api::grpc_routes(&current.service)))
                .1
                .clone(),
        )
    }

    /// Runs `work` in the process. The receiver gets an error if the process ends first.
    pub fn spawn<T: 'static>(&self, now: Duration, work: impl Future<Output = T> + 'static) -> oneshot::Receiver<T> {
        let (answer, answered) = oneshot::channel();
        if let Some(process) = self.process.borrow().as_ref() {
            process.local.spawn_local(async move { drop(answer.send(work.await)) });
        }
        self.wake(now);
        answered
    }
}

impl Process {
    /// Brings the runtime's time up to `now`, and runs its tasks until all of them wait.
    fn run(&mut self, now: Moment) {
        let passed = now.since(std::mem::replace(&mut self.ran, now));
        self.local.block_on(&self.runtime, async {
            tokio::time::advance(passed).await;
            self.idle.notified().await;
        });
    }
}
