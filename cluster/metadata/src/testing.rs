//! For tests, also those of other crates: a metadata group that fails on demand.
#![expect(clippy::unwrap_used, reason = "only tests run this")]

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rookery_base::clock::{Clock, Moment, UnixMillis};
use rookery_base::consensus::{Applied, BoxFuture, Consensus, GroupStatus, ProposeError, Replicated};
use rookery_base::ids::{GroupId, LogIndex, NodeId};

use crate::{Metadata, MetadataMachine, machine};

/// A group with one replica, which first fails in the given ways.
pub struct Fake {
    pub machine: Mutex<(MetadataMachine, u64)>,
    pub faults: Mutex<Vec<Fault>>,
    pub seen: Mutex<Vec<Bytes>>,
}

#[derive(Clone, Copy)]
pub enum Fault {
    Unavailable,
    /// The command is applied, but the answer is lost.
    LostAnswer,
    Stopped,
}

impl Consensus for Fake {
    fn propose(&self, group: GroupId, command: Bytes) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        assert_eq!(group, GroupId::METADATA);
        self.seen.lock().unwrap().push(command.clone());
        let fault = self.faults.lock().unwrap().pop();
        let answer = match fault {
            Some(Fault::Unavailable) => Err(ProposeError::Unavailable),
            Some(Fault::Stopped) => Err(ProposeError::Stopped("damaged".into())),
            other => {
                let (machine, index) = &mut *self.machine.lock().unwrap();
                *index += 1;
                let outcome = machine.apply(LogIndex(*index), &command).unwrap();
                machine.applied(LogIndex(*index));
                let applied = Applied { index: LogIndex(*index), outcome };
                other.map_or(Ok(applied), |_| Err(ProposeError::Unknown))
            }
        };
        Box::pin(async move { answer })
    }

    fn linearize(&self, _: GroupId) -> BoxFuture<'_, Result<LogIndex, ProposeError>> {
        let answer = match self.faults.lock().unwrap().pop() {
            Some(_) => Err(ProposeError::Unavailable),
            None => Ok(LogIndex(self.machine.lock().unwrap().1)),
        };
        Box::pin(async move { answer })
    }

    fn confirm_leadership(&self, _: GroupId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Ok(()) })
    }
    fn status(&self, _: GroupId) -> GroupStatus {
        GroupStatus::default()
    }
    fn changed(&self, _: GroupId, _: GroupStatus) -> BoxFuture<'_, GroupStatus> {
        Box::pin(std::future::pending())
    }
    fn change_membership(&self, _: GroupId, _: Vec<NodeId>, _: Vec<NodeId>) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Ok(()) })
    }
    fn transfer_leader(&self, _: GroupId, _: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Ok(()) })
    }
}

pub struct NoTime;

impl Clock for NoTime {
    fn now(&self) -> Moment {
        Moment::default()
    }
    fn wall(&self) -> UnixMillis {
        UnixMillis(77)
    }
}

pub fn metadata(mut faults: Vec<Fault>) -> (Metadata, Arc<Fake>) {
    faults.reverse();
    let (machine, view) = machine();
    let (machine, faults, seen) = (Mutex::new((machine, 0)), Mutex::new(faults), Mutex::default());
    let fake = Arc::new(Fake { machine, faults, seen });
    let metadata = Metadata::new(fake.clone(), view, Arc::new(NoTime), Arc::new(rookery_base::rng::SystemRng));
    (metadata.impatient(), fake)
}
